"""The state of one changefeed: what it has read of each range of keys, and the changes that the caller gets next."""

from collections.abc import Sequence
from dataclasses import dataclass
from typing import Final, NamedTuple

from zkv import limits
from zkv.core.client.changefeeds.cursor import RangePosition, decode_cursor, encode_cursor
from zkv.core.client.changefeeds.start_rounds import ShardVersion, StartRounds
from zkv.core.client.durations import Duration, seconds
from zkv.core.client.operations import Bytes, plain_bytes
from zkv.core.client.request import LINEARIZABLE, WATCH, AtomicRequest, ReplyInfo, Request
from zkv.core.client.scan import ScanWindow, bounds
from zkv.core.formats import apps
from zkv.core.shard.changefeed.records import position_after
from zkv.core.shard.changefeed.timed_messages import Wanted
from zkv.core.shard.large_values.messages import LargeValue, StoredValue, size_of
from zkv.core.shardmap.messages import Partitioner
from zkv.core.shardmap.partitioner import partition_key
from zkv.errors import InvalidRequest, TooLarge, ValueReplaced, ZkvError

KEEP_S: Final = 3_600.0
_REQUEST_BYTES: Final = 128


class Change:
    """A change of one row: its `key`, `value` and `version`.

    `cursor` continues a changefeed after this change. It is computed when it is read.
    In a feed with times, `time` is its commit time or 0, and `last` the highest version of its batch.
    """

    __slots__ = ("_place", "_position", "_ranges", "_table", "key", "last", "stored", "time", "version")

    def __init__(
        self,
        change: tuple[bytes, int, StoredValue | None],
        table: int,
        ranges: tuple[RangePosition, ...],
        place: int,
        position: bytes,
    ) -> None:
        self.key, self.version, self.stored = change
        self.time = self.last = 0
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
    rounds: StartRounds | None = None  # of an awaited start
    wants_times: bool = False  # see ReadTimedChanges, also for the next fields
    since: int = 0
    until: int = 0
    wanted: Wanted | None = None  # see ReadSelectedChanges

    @property
    def needs_tenants(self) -> bool:
        """Whether the request is a ReadSelectedChanges."""
        return self.wants_times and (self.wanted is not None or self.prefix.startswith(b".", apps.DIGITS))


class ChangePage(NamedTuple):
    """The reply of one shard. It covers the keys up to `end`; b"": all keys from the start of the window on."""

    changes: tuple[tuple[bytes, int, StoredValue | None], ...]
    position: bytes
    end: bytes
    table: int
    partitioner: Partitioner
    causes: bytes = b""  # see CausedChanges
    is_timed: bool = False  # see TimedChanges, also for the next fields
    times: tuple[tuple[int, int], ...] = ()
    resolved: int = 0
    kept_after: int = 0
    begun_in: ShardVersion | None = None  # if the reply is ChangesBegun
    start: bytes = b""  # of the shard, in a page with times
    has_more: bool = False  # see SelectedChanges


@dataclass(slots=True, eq=False)
class FeedRange:
    """The state of a changefeed for one range of partition keys.

    `position` lies after the last change that the caller has got. `page` has changes that have arrived but are not
    handed out yet. `is_asked` means that a request is in flight, and `error` that the last one has failed.

    In a feed with times, `resolved` is the resolved time at `position`. `is_resolving` means that a second request is
    in flight, which asks for a later one. `pages` counts the replies that outdate the other request.
    """

    start: bytes
    end: bytes
    position: bytes
    page: ChangePage | None = None
    error: ZkvError | None = None
    is_asked: bool = False
    is_resolving: bool = False
    pages: int = 0
    is_needed: bool = True  # it can have keys with the prefix
    is_timed: bool = True  # until a shard replies without times
    resolved: int = 0
    kept_after: int = 0

    def cut(self, at: bytes) -> "FeedRange":
        """Keep the keys below `at`. Returns the range of the others, with the same position."""
        rest = FeedRange(at, self.end, self.position, resolved=self.resolved, kept_after=self.kept_after)
        self.end = at
        self.pages += 1
        return rest

    def pass_page(self, page: ChangePage) -> None:
        """Continue after this page."""
        self.position, self.page = page.position, None
        self.resolved = max(self.resolved, page.resolved)


class Changefeed:
    """The position of one consumer in the changes of a table. It has one request at a time, from `next_request`.

    `ranges` covers all partition keys in order, without gaps. The position of a range passes a change only when
    `take_batch` hands that change to the caller.

    `is_awaited` says that the caller sends no write before the start has ended. Only then may the start wait for
    transactions: otherwise the feed could begin after such a write, and miss it. `rounds` is set during such a start.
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
        times: bool = False,
        since: int = 0,
    ) -> None:
        """Check the arguments of `watch`. `after` is a cursor, or None to begin now.

        With `headers`, large values are not loaded, and `Change.stored` has their headers. `causes` asks for
        `ChangeBatch.causes`; it implies `headers`.
        `times` asks for commit times, and implies it too. With `since`, the feed begins before that time, if it can.
        """
        self.headers = headers or causes or times
        self.wants_times = times
        self.since = since
        self.until = 0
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
        self.rounds: StartRounds | None = None
        self._only: bytes | None = None

    @property
    def resolved(self) -> int:
        """The caller has got all changes with a time up to this one."""
        return min([key_range.resolved for key_range in self.ranges if key_range.is_needed])

    @property
    def kept_after(self) -> int:
        """A feed that was opened without a cursor has all changes with a later time."""
        return max([key_range.kept_after for key_range in self.ranges])

    @property
    def is_timed(self) -> bool:
        """Whether the last reply of each shard had times."""
        return all(key_range.is_timed for key_range in self.ranges if key_range.is_needed)

    def lags(self, key_range: FeedRange) -> bool:
        """Whether the last request waits for the resolved time of this range."""
        return key_range.is_needed and key_range.is_timed and key_range.resolved < self.until

    def start_request(self) -> "ChangesRequest":
        """Return the request that opens the feed. It ends when each shard that can have the prefix has a position."""
        return ChangesRequest(self, is_start=True)

    def next_request(self, only: bytes | None = None, *, until: int = 0) -> "ChangesRequest":
        """Return the request that waits for the next changes.

        At its deadline, its result is an empty batch, or the error of a shard whose last poll has failed.
        With a partition key in `only`, it takes only the changes of that key's range. The others wait in their pages.
        With `until`, it takes only those of ranges whose resolved time is earlier, and also ends if none is left.
        """
        self._only, self.until = only, until
        return ChangesRequest(self, is_start=False)

    def add_page(self, place: int, page: ChangePage) -> None:
        """Record a shard's reply for the range at index `place`: keep its changes, or only advance the position.

        If the shard covers only the first keys of the range, the range is cut in two there.
        """
        key_range = self.ranges[place]
        if page.end and page.end != key_range.end:
            self.ranges.insert(place + 1, key_range.cut(page.end))
        self.table_id = page.table
        if self.rounds is not None:
            assert page.begun_in is not None, "each shard answers BeginChanges with ChangesBegun"
            self.rounds.add(page.begun_in, page.position)
        key_range.is_timed, key_range.kept_after = page.is_timed, max(key_range.kept_after, page.kept_after)
        if page.changes:
            key_range.page = page
            key_range.pages += 1
        elif page.position >= key_range.position:  # the other request can have come further
            key_range.pass_page(page)

    def is_wanted(self, key_range: FeedRange) -> bool:
        """Whether the last request takes the changes of this range."""
        if 0 < self.until <= key_range.resolved:
            return False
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
                key_range.pass_page(key_range.page)
        return ChangeBatch(changes, encode_cursor(self.table_id, self._positions()), causes)

    def _positions(self) -> tuple[RangePosition, ...]:
        return tuple(RangePosition(key_range.start, key_range.end, key_range.position) for key_range in self.ranges)

    def _changes(self, place: int, page: ChangePage) -> Sequence[Change]:
        ranges = self._positions()
        positions = [position_after(version, partition_key(page.partitioner, key)) for key, version, _ in page.changes]
        positions[-1] = page.position
        changes = [
            Change(change, self.table_id, ranges, place, position)
            for change, position in zip(page.changes, positions, strict=True)
        ]
        for change, times in zip(changes, page.times, strict=False):
            change.time, change.last = times
        return changes


class ChangesRequest(Request[ChangeBatch]):
    """A request for the next changes of a feed, or with `is_start` for its starting position in each shard."""

    __slots__ = ("feed", "is_start")

    def __init__(self, feed: Changefeed, *, is_start: bool) -> None:
        super().__init__()
        self.feed = feed
        self.is_start = is_start


def page_request(table: str, window: ChangeWindow) -> AtomicRequest[ChangePage]:
    """The request for the next changes of one shard."""
    return AtomicRequest(WATCH, table, LINEARIZABLE, (window,), _only, _REQUEST_BYTES, single=False)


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
