"""The state of one changefeed: what it has read of each range of keys, and the changes that the caller gets next."""

from collections.abc import Sequence
from dataclasses import dataclass
from typing import ClassVar, Final, NamedTuple

from zkv import limits
from zkv.core.client.changefeeds.cursor import RangePosition, decode_cursor, encode_cursor
from zkv.core.client.durations import Duration, seconds
from zkv.core.client.operations import Bytes, plain_bytes
from zkv.core.client.request import LINEARIZABLE, WATCH, AtomicRequest, ReplyInfo, Request
from zkv.core.client.scan import ScanWindow, bounds
from zkv.core.protocol.features import AWAITED_FEEDS
from zkv.core.shard.changefeed.records import position_after
from zkv.core.shard.large_values.messages import LargeValue, StoredValue, size_of
from zkv.core.shardmap.messages import Partitioner
from zkv.core.shardmap.partitioner import partition_key
from zkv.errors import InvalidRequest, TooLarge, ValueReplaced, ZkvError

KEEP_S: Final = 3_600.0
_REQUEST_BYTES: Final = 128


class Change:
    """A change of one row: its `key`, `value` and `version`.

    `cursor` continues a changefeed after this change. It is computed when it is read.
    """

    __slots__ = ("_place", "_position", "_ranges", "_table", "key", "stored", "version")

    def __init__(
        self,
        change: tuple[bytes, int, StoredValue | None],
        table: int,
        ranges: tuple[RangePosition, ...],
        place: int,
        position: bytes,
    ) -> None:
        self.key, self.version, self.stored = change
        self._table = table
        self._ranges = ranges
        self._place = place
        self._position = position

    @property
    def value(self) -> bytes | None:
        """The new value, or None if the row was deleted or has expired.

        Raises ValueReplaced for a large value that a later write has replaced or deleted.
        """
        if isinstance(self.stored, LargeValue):
            what = f"the large value of version {self.version} was replaced or deleted before the changefeed read it"
            raise ValueReplaced(what, advice="continue: a later change of the key follows")
        return self.stored

    @property
    def size(self) -> int:
        """The size of the value in bytes, even for a large value that is no longer stored."""
        return 0 if self.stored is None else size_of(self.stored)

    @property
    def cursor(self) -> str:
        """Pass it as `after` to continue after this change."""
        ranges = list(self._ranges)
        ranges[self._place] = ranges[self._place]._replace(position=self._position)
        return encode_cursor(self._table, ranges)

    def __repr__(self) -> str:
        return f"Change(key={self.key!r}, value={self.stored!r}, version={self.version})"


class ChangeBatch(NamedTuple):
    """The next changes of a feed, and the cursor after them.

    If the feed asked for causes, `causes` has one byte for each change; see CausedChanges.
    """

    changes: list[Change]
    cursor: str
    causes: bytes = b""


class ChangeWindow(NamedTuple):
    """The arguments of one request for the changes of a shard.

    `table` is the id of the table that the cursor names, or 0 for any. `is_retry` means that the last request has
    failed. The shard then replies at once, so that the old error is not reported after the shard has recovered.
    """

    start: bytes
    end: bytes
    prefix: bytes
    position: bytes
    keep_ms: int
    table: int
    is_retry: bool = False
    wants_causes: bool = False
    is_awaited: bool = False  # see Changefeed


class ChangePage(NamedTuple):
    """The reply of one shard. It covers the keys up to `end`; b"": all keys from the start of the window on."""

    changes: tuple[tuple[bytes, int, StoredValue | None], ...]
    position: bytes
    end: bytes
    table: int
    partitioner: Partitioner
    causes: bytes = b""  # see CausedChanges


@dataclass(slots=True, eq=False)
class FeedRange:
    """The state of a changefeed for one range of partition keys.

    `position` lies after the last change that the caller has got. `page` has changes that have arrived but are not
    handed out yet. `is_asked` means that a request is in flight, and `error` that the last one has failed.
    """

    start: bytes
    end: bytes
    position: bytes
    page: ChangePage | None = None
    error: ZkvError | None = None
    is_asked: bool = False

    def cut(self, at: bytes) -> "FeedRange":
        """Keep the keys below `at`. Returns the range of the others, with the same position."""
        rest = FeedRange(at, self.end, self.position)
        self.end = at
        return rest


class Changefeed:
    """The position of one consumer in the changes of a table. It has one request at a time, from `next_request`.

    `ranges` covers all partition keys in order, without gaps. The position of a range passes a change only when
    `take_batch` hands that change to the caller.

    `is_awaited` says that the caller waits for the start before it writes. Only then may the start wait for
    transactions: otherwise the feed could begin after such a write, and miss it.
    """

    def __init__(
        self,
        table: str,
        *,
        prefix: Bytes | None,
        keep_s: Duration,
        after: object,
        headers: bool = False,
        causes: bool = False,
    ) -> None:
        """Check the arguments of `watch`. `after` is a cursor, or None to begin now.

        With `headers`, large values are not loaded, and `Change.stored` has their headers. `causes` asks for
        `ChangeBatch.causes`; it implies `headers`.
        """
        self.headers = headers or causes
        self.wants_causes = causes
        self.table = table
        self.prefix = plain_bytes(prefix, "prefix") if prefix is not None else b""
        if len(self.prefix) > limits.KEY_BYTES_MAX:
            raise TooLarge(f"the prefix has {len(self.prefix)} bytes; the maximum is {limits.KEY_BYTES_MAX}")
        self.keep_ms = _keep_ms(keep_s)
        self.table_id, ranges = (0, (RangePosition(b"", b"", b""),)) if after is None else decode_cursor(after)
        self.ranges = [FeedRange(*key_range) for key_range in ranges]
        self.is_resumed = after is not None
        self.is_awaited = False
        self._only: bytes | None = None

    def start_request(self) -> "ChangesRequest":
        """Return the request that opens the feed. It ends when each shard that can have the prefix has a position."""
        return ChangesRequest(self, is_start=True)

    def next_request(self, only: bytes | None = None) -> "ChangesRequest":
        """Return the request that waits for the next changes.

        At its deadline, its result is an empty batch, or the error of a shard whose last poll has failed.
        With a partition key in `only`, it takes only the changes of that key's range. The others wait in their pages.
        """
        self._only = only
        return ChangesRequest(self, is_start=False)

    def add_page(self, place: int, page: ChangePage) -> None:
        """Record a shard's reply for the range at index `place`: keep its changes, or only advance the position.

        If the shard covers only the first keys of the range, the range is cut in two there.
        """
        key_range = self.ranges[place]
        if page.end and page.end != key_range.end:
            self.ranges.insert(place + 1, key_range.cut(page.end))
        self.table_id = page.table
        if page.changes:
            key_range.page = page
        else:
            key_range.position = page.position

    def is_wanted(self, key_range: FeedRange) -> bool:
        """Whether the last request takes the changes of this range."""
        key = self._only
        return key is None or (key_range.start <= key and (not key_range.end or key < key_range.end))

    def take_batch(self) -> ChangeBatch:
        """Remove and return the changes that have arrived, and move the feed's positions past them."""
        changes: list[Change] = []
        causes = b""
        for place, key_range in enumerate(self.ranges):
            if key_range.page is not None and self.is_wanted(key_range):
                causes += key_range.page.causes.ljust(len(key_range.page.changes), b"\0") if self.wants_causes else b""
                changes += self._changes(place, key_range.page)
                key_range.position, key_range.page = key_range.page.position, None
        return ChangeBatch(changes, encode_cursor(self.table_id, self._positions()), causes)

    def _positions(self) -> tuple[RangePosition, ...]:
        return tuple(RangePosition(key_range.start, key_range.end, key_range.position) for key_range in self.ranges)

    def _changes(self, place: int, page: ChangePage) -> Sequence[Change]:
        ranges = self._positions()
        positions = [position_after(version, partition_key(page.partitioner, key)) for key, version, _ in page.changes]
        positions[-1] = page.position
        return [
            Change(change, self.table_id, ranges, place, position)
            for change, position in zip(page.changes, positions, strict=True)
        ]


class ChangesRequest(Request[ChangeBatch]):
    """A request for the next changes of a feed, or with `is_start` for its starting position in each shard."""

    __slots__ = ("feed", "is_start")

    def __init__(self, feed: Changefeed, *, is_start: bool) -> None:
        super().__init__()
        self.feed = feed
        self.is_start = is_start


class AwaitedStart(AtomicRequest[ChangePage]):
    """The request that is sent as BeginChanges."""

    __slots__ = ()
    protocol: ClassVar[int] = AWAITED_FEEDS.since


def page_request(table: str, window: ChangeWindow) -> AtomicRequest[ChangePage]:
    """The request for the next changes of one shard."""
    kind = AwaitedStart if window.is_awaited and not window.position else AtomicRequest
    return kind(WATCH, table, LINEARIZABLE, (window,), _only, _REQUEST_BYTES, single=False)


def _only(results: Sequence[object], reply: ReplyInfo) -> object:
    return results[0]


def needed_keys(window: ChangeWindow, partitioner: Partitioner) -> tuple[bytes, bytes]:
    """Return the partition keys [low, high) of the window that can have the prefix.

    An empty `high` means no upper bound. If no key can have the prefix, `low` is not below `high`.
    """
    low, high = bounds(ScanWindow(b"", b"", window.prefix, 0, False, None), partitioner)
    return max(low, window.start), min(filter(None, (high, window.end)), default=b"")


def _keep_ms(keep_s: Duration) -> int:
    most = limits.KEEP_CHANGES_MS_MAX // 1_000
    time_s = seconds(keep_s, "keep_s")
    if isinstance(keep_s, bool) or not 1 <= time_s <= most:
        raise InvalidRequest(f"keep_s must be a number of seconds from 1 to {most}, not {keep_s!r}")
    return round(time_s * 1_000)
