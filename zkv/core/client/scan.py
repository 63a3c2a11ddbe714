"""Scans: reads the rows of a table page by page, across shards.

The position of a scan is a partition key, not a shard. The shard that owns this key when the next page is requested
continues the scan. So each row is returned once, also across splits and moves, and a cursor is valid while its table
exists.
"""

from base64 import b64decode, urlsafe_b64encode
from typing import Any, Final, NamedTuple, cast

from zkv import limits
from zkv.core.client.operations import Bytes, plain_bytes, read_level
from zkv.core.client.request import SCAN, KeyRequest, ReplyInfo
from zkv.core.client.retry_policy import is_temporary
from zkv.core.client.steps import Steps
from zkv.core.shard.commands import OPERATION_BYTES, Page
from zkv.core.shard.descriptor import ShardDescriptor
from zkv.core.shard.ttl_scan import NO_TTL, PageWithTtls
from zkv.core.shardmap.messages import Partitioner
from zkv.core.shardmap.partitioner import after_prefix, partition_key
from zkv.errors import InvalidRequest, TooLarge, ZkvError

_AHEAD_S_MIN: Final = 0.05  # a request that was sent later than this before its use was not fetched ahead

# The user key, the version and the value. The value is bytes, or a LargeValue for a request that keeps headers. It is
# not declared as bytes, because compiled code checks the whole row against that whenever it takes one.
ScanRow = tuple[bytes, int, Any]


class VersionedRow(NamedTuple):
    """A row with its version."""

    key: bytes
    value: bytes
    version: int


class ScanWindow(NamedTuple):
    """The arguments for one page. `position`: the partition key to continue from; None: start of the scan.

    `limit`: the rows that the caller gets at most. `page_size`: the rows that a node returns at most.
    """

    start: bytes
    end: bytes
    prefix: bytes
    limit: int
    reverse: bool
    position: bytes | None
    page_size: int = limits.SCAN_PAGE_ROWS_MAX
    is_count: bool = False  # see CountKeys
    only_keys: bool = False  # see ScanKeys
    enough: int = 0  # see ScanKeys
    garbage_at_ms: int = 0  # see ScanGarbage
    task_tag: bytes = b""  # see ScanJobs
    passed_max: int = 0  # `most` of TallyKeys; 0: the request is no tally
    name_part: bytes | None = None  # see TallyKeys
    wants_ttls: bool = False  # see ScanWithTtls


class ScanPage(NamedTuple):
    """Rows in scan order. `position`: where the next page starts; None: this is the last page.

    `ttls_ms` has the remaining time of each row with a TTL, by its key. It is None if the reply does not show TTLs.
    """

    rows: tuple[ScanRow, ...]
    position: bytes | None
    partitioner: Partitioner
    ttls_ms: dict[bytes, int] | None = None


def bounds(window: ScanWindow, partitioner: Partitioner) -> tuple[bytes, bytes]:
    """Return the range [low, high) of partition keys that the scan has yet to read. A `high` of b"" means no end.

    In a hash table, only the position narrows it, and not the scan's start, end or prefix.
    """
    low, high = b"", b""
    if partitioner == Partitioner.RANGE:
        low, high = window.start, window.end
        if window.prefix:
            low, high = max(low, window.prefix), _lower_end(high, after_prefix(window.prefix))
    if window.position is not None:
        if window.reverse:
            high = _lower_end(high, window.position)
        else:
            low = max(low, window.position)
    return low, high


def owner(shards: tuple[ShardDescriptor, ...], low: bytes, high: bytes, *, reverse: bool) -> ShardDescriptor | None:
    """Return the shard with the next page of a scan of [low, high), or None if the map has a gap there.

    It is the shard that owns `low`, or with `reverse` the shard just below `high`.
    """
    if reverse:
        below = [info for info in shards if not high or info.start < high]
        last = below[-1] if below else None
        return last if last is not None and (not last.end or (high and high <= last.end)) else None
    return next((info for info in shards if info.owns(low)), None)


def rows_asked(window: ScanWindow, partitioner: Partitioner) -> int:
    """The number of rows to request. It is a full page if the client filters the rows itself."""
    return window.page_size if _filters_rows(window, partitioner) else window.limit


def page_of(window: ScanWindow, page: Page, info: ShardDescriptor, partitioner: Partitioner) -> ScanPage:
    """Convert the reply of the shard `info` into a ScanPage, with the position at which the scan continues.

    In a hash table, this also drops the rows outside the scan's start and end, and those beyond its limit.
    """
    found = _rows_of(window, page, info, partitioner)
    if not isinstance(page, PageWithTtls):
        return found
    ttls_ms = {row[0]: ttl_ms for ttl_ms, row in zip(page.ttls_ms, page.rows, strict=False) if ttl_ms != NO_TTL}
    return ScanPage(found.rows, found.position, partitioner, ttls_ms)


def _rows_of(window: ScanWindow, page: Page, info: ShardDescriptor, partitioner: Partitioner) -> ScanPage:
    low, high = bounds(window, partitioner)
    rows = cast(tuple[ScanRow, ...], page.rows)  # with a LargeValue only for a request that keeps headers
    if _filters_rows(window, partitioner):
        rows = tuple([row for row in rows if window.start <= row[0] and (not window.end or row[0] < window.end)])
        if len(rows) > window.limit:
            rows = rows[: window.limit]
            return ScanPage(rows, _position_after(rows[-1], partitioner, reverse=window.reverse), partitioner)
    if page.more:
        return ScanPage(rows, page.resume, partitioner)
    if window.reverse:
        return ScanPage(rows, info.start if info.start > low else None, partitioner)
    finished = not info.end or (high and high <= info.end)
    return ScanPage(rows, None if finished else info.end, partitioner)


def must_fetch_again(error: ZkvError, ahead_s: float, left_s: float) -> bool:
    """Whether a prefetched request that has failed is sent again for the consumer of an iterator.

    It is if the error is temporary, the request was really sent in advance, and time is left. `ahead_s` is how long
    before the consumer's call the request was sent. `left_s` is the rest of that call's timeout.
    """
    return is_temporary(error) and ahead_s >= _AHEAD_S_MIN and left_s > 0


def page_request(table: str, window: ScanWindow) -> KeyRequest[ScanPage]:
    """The request for the one page of a window."""
    size = len(window.start) + len(window.end) + len(window.prefix) + OPERATION_BYTES
    return KeyRequest(SCAN, table, read_level("linearizable"), (window,), _unchanged, size)


class Scan:
    """The progress of one scan: creates the next request and consumes its page. Owned by one iterator.

    `cursor` resumes a scan with equal arguments after the last row that was returned.
    """

    def __init__(  # noqa: PLR0913  each argument bounds the same range
        self,
        table: str,
        *,
        start: Bytes | None = None,
        end: Bytes | None = None,
        prefix: Bytes | None = None,
        limit: int | None = None,
        reverse: bool = False,
        r: str = "linearizable",
        cursor: str | None = None,
        page_size: int | None = None,
        headers: bool = False,
    ) -> None:
        """Check the arguments of `client.scan`. With `headers`, the rows have a LargeValue for each large value."""
        if limit is not None and (type(limit) is not int or limit < 0):
            raise InvalidRequest(f"limit must be a number of rows, not {limit!r}")
        if page_size is not None and (type(page_size) is not int or page_size < 1):
            raise InvalidRequest(f"page_size must be a number of rows, at least 1, not {page_size!r}")
        self._table = table
        self._headers = headers
        self._level = read_level(r)
        self._bounds = (_bound(start, "start"), _bound(end, "end"), _bound(prefix, "prefix"))
        self._reverse = reverse
        self._page_size = min(page_size or limits.SCAN_PAGE_ROWS_MAX, limits.SCAN_PAGE_ROWS_MAX)
        self._unrequested = limit  # rows that no request covers yet; None: no limit
        self._position = _decode_cursor(cursor, reverse=reverse) if cursor is not None else None
        self._returned = self._position  # after the last row that the caller has
        self._finished = limit == 0
        self._exhausted = limit == 0

    @property
    def cursor(self) -> str | None:
        """Where to resume after the last returned row, or None once the caller has got the end of the range.

        A scan that has only reached its `limit` still has a cursor, unless that limit is 0.
        """
        return None if self._exhausted else encode_cursor(self._returned, reverse=self._reverse)

    def next_request(self, *, wants_ttls: bool = False) -> KeyRequest[ScanPage] | None:
        """The request for the page after the last one that arrived; None if that was the last."""
        if self._finished:
            return None
        most = self._page_size
        limit = most if self._unrequested is None else min(most, self._unrequested)
        window = ScanWindow(*self._bounds, limit, self._reverse, self._position, most, wants_ttls=wants_ttls)
        size = sum(map(len, self._bounds)) + OPERATION_BYTES
        request: KeyRequest[ScanPage] = KeyRequest(SCAN, self._table, self._level, (window,), _unchanged, size)
        request.keeps_headers = self._headers
        return request

    def pages(self) -> Steps[list[ScanPage]]:
        """Read the remaining pages of the scan one after the other, and return them as a list."""
        pages: list[ScanPage] = []
        while (request := self.next_request()) is not None:
            pages.append((yield request))
            self.add_page(pages[-1])
        return pages

    def add_page(self, page: ScanPage) -> None:
        """Move the position of the next request past this page, and count its rows against the limit.

        The cursor does not move, so the next page can be requested before the caller has the rows of this one.
        """
        self._position = page.position
        if self._unrequested is not None:
            self._unrequested -= len(page.rows)
        self._finished = page.position is None or self._unrequested == 0

    def row_returned(self, page: ScanPage, row: ScanRow) -> None:
        """Move the cursor past this row, which the caller has got."""
        self._returned = _position_after(row, page.partitioner, reverse=self._reverse)

    def page_returned(self, page: ScanPage) -> None:
        """Move the cursor past this page, whose rows the caller has all got. After the last page, it becomes None."""
        if page.position is None:
            self._exhausted = True
        else:
            self._returned = page.position


def _filters_rows(window: ScanWindow, partitioner: Partitioner) -> bool:
    """Whether the client filters rows by `start` and `end`: a hash table is not ordered by key."""
    return partitioner == Partitioner.HASH and bool(window.start or window.end)


def _position_after(row: ScanRow, partitioner: Partitioner, *, reverse: bool) -> bytes:
    """Return the partition key from which a scan in this direction continues after the row."""
    key = partition_key(partitioner, row[0])
    return key if reverse else key + b"\0"


def _unchanged(raw: object, reply: ReplyInfo) -> object:
    return raw


def _lower_end(one: bytes, other: bytes) -> bytes:
    """The lower of two range ends; b"" means no end."""
    return min(one, other) if one and other else one or other


def _bound(given: Bytes | None, what: str) -> bytes:
    bound = plain_bytes(given, what) if given is not None else b""
    if len(bound) > limits.KEY_BYTES_MAX:
        raise TooLarge(f"{what} has {len(bound)} bytes; the maximum is {limits.KEY_BYTES_MAX}")
    return bound


def start_at(position: bytes) -> bytes:
    """The `start` for a scan of a range table from this position, which can lie among the pieces of a large value."""
    return position if len(position) <= limits.KEY_BYTES_MAX else after_prefix(position[: limits.KEY_BYTES_MAX])


def encode_cursor(position: bytes | None, *, reverse: bool) -> str:
    """Encode a position as a cursor. A position can be longer than a key, so it could not be passed as `start`."""
    encoded = b"" if position is None else b"+" + position
    return ("r" if reverse else "f") + urlsafe_b64encode(encoded).decode()


def _decode_cursor(cursor: str, *, reverse: bool) -> bytes | None:
    if not isinstance(cursor, str):
        raise InvalidRequest(f"the cursor must be a str, not {type(cursor).__name__}")
    direction = "r" if reverse else "f"
    try:
        encoded = b64decode(cursor[1:], altchars=b"-_", validate=True)
    except ValueError as error:
        raise InvalidRequest("the cursor is invalid: use one that a scan returned") from error
    if cursor[:1] != direction or encoded[:1] not in (b"", b"+") or len(encoded) > limits.KEY_BYTES_MAX + 16:
        raise InvalidRequest("the cursor is invalid: use one of a scan in the same direction")
    return encoded[1:] if encoded else None
