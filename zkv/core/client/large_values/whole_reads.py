"""Completes reads that have met a large value: reads the headers, loads the pieces, and returns whole values.

Pieces never change, so the result shows the moment at which the headers were read.
"""

from collections.abc import Callable, Sequence
from contextlib import suppress
from typing import Any, Final, cast

from zkv.core.client.attempts import SubRequest
from zkv.core.client.changefeeds.changefeed import ChangePage
from zkv.core.client.large_values.reads import read_range, with_headers
from zkv.core.client.request import ANY_REPLICA, LINEARIZABLE, READ, SCAN, KeyRequest, ReplyInfo
from zkv.core.client.scan import ScanPage
from zkv.core.client.steps import Steps
from zkv.core.client.transactions.snapshot_requests import EntryPage, PageRequest
from zkv.core.shard.key_layout import FLAGS_AT, LARGE_HEADER, unpack_row_with_ttl
from zkv.core.shard.large_values.messages import LargeValue, StoredValue
from zkv.core.shard.large_values.rows import has_header, value_of
from zkv.errors import SnapshotGone, Timeout, ValueReplaced, ZkvError

_TRIES: Final = 8


class _Values:
    """The values that one read has loaded. If it begins again, it loads only those that have changed."""

    def __init__(self, table: str) -> None:
        self.r = "linearizable"
        self._table = table
        self._loaded: dict[bytes, tuple[LargeValue, bytes]] = {}

    def load(self, key: bytes, value: StoredValue) -> Steps[bytes]:
        """Return the whole value: read the pieces of a large one, unless they are loaded. Raises ValueReplaced."""
        if not isinstance(value, LargeValue):
            return value
        if key not in self._loaded or self._loaded[key][0] != value:
            self._loaded[key] = value, (yield from read_range(key, value, table=self._table, r=self.r))
        return self._loaded[key][1]


def read_part(part: SubRequest) -> Steps[list[object]]:
    """Repeat a read of keys, a scan or a poll that has met a large value, and load the pieces of such values.

    Returns the caller's result for each item of the part.
    """
    if part.request.kind == READ:
        return _until_loaded(part, _read_rows)
    return _until_loaded(part, _read_page) if part.request.kind == SCAN else _read_changes(part)


def read_snapshot_page(request: PageRequest) -> Steps[EntryPage]:
    """Read a page of a snapshot with its large values. The nodes keep their pieces while the snapshot is open."""
    page: EntryPage = yield with_headers(PageRequest(request.snapshot, request.pin, request.number, request.table))
    values, entries = _Values(request.table), []
    for entry in page.entries:
        try:
            entries.append(entry._replace(value=(yield from values.load(entry.key, entry.value))))
        except ValueReplaced as error:
            raise SnapshotGone("another leader has deleted a large value of this snapshot") from error
    return EntryPage(tuple(entries), page.more)


def _until_loaded[T](part: SubRequest, read: Callable[[SubRequest, int, _Values], Steps[T]]) -> Steps[T]:
    """Run `read`, and repeat it if a large value is replaced meanwhile. Raises Timeout after _TRIES tries.

    After the first try, only the leader is asked, because another replica may have an old header.
    """
    level, values = part.request.level, _Values(part.request.table)
    values.r = "any" if level == ANY_REPLICA else "linearizable"
    for _ in range(_TRIES):
        with suppress(ValueReplaced):
            return (yield from read(part, level, values))
        level, values.r = LINEARIZABLE if level == ANY_REPLICA else level, "linearizable"
    raise Timeout(f"a large value was replaced {_TRIES} times while it was read", advice="try again")


def _read_rows(part: SubRequest, level: int, values: _Values) -> Steps[list[object]]:
    request = part.request
    try:
        rows = yield with_headers(KeyRequest(READ, request.table, level, part.items, _each, part.size, single=False))
    except ZkvError as error:
        rows = error.results or dict.fromkeys(part.items, error)
    results: list[object] = []
    for key in cast(tuple[bytes, ...], part.items):
        if isinstance(rows[key], ZkvError):
            results.append(rows[key])
            continue
        raw, reply = rows[key]
        if has_header(raw):
            raw = yield from _whole_row(key, raw, values)
        results += (
            [request.convert(raw, reply)] if request.single else cast(list[object], request.convert([raw], reply))
        )
    return results


def _whole_row(key: bytes, raw: bytes, values: _Values) -> Steps[bytes]:
    """Load the large value whose header is in `raw`, and return the stored row with the value in its place."""
    header = unpack_row_with_ttl(raw)[0].value
    head = bytearray(raw[: -len(header)])
    head[FLAGS_AT] &= ~LARGE_HEADER
    return bytes(head) + (yield from values.load(key, value_of(raw, header)))


def _read_page(part: SubRequest, level: int, values: _Values) -> Steps[list[object]]:
    page: ScanPage
    page, reply = yield with_headers(KeyRequest(SCAN, part.request.table, level, part.items, _one, part.size))
    rows = []
    for key, version, value in page.rows:
        rows.append((key, version, (yield from values.load(key, value))))
    return [part.request.convert(page._replace(rows=tuple(rows)), reply)]


def _read_changes(part: SubRequest) -> Steps[list[object]]:
    """Read a page of changes with their large values. If the pieces are deleted already, a change keeps its header."""
    request, changes = part.request, []
    again = type(request)(request.kind, request.table, request.level, part.items, request.convert, 0, single=False)
    page: ChangePage = yield with_headers(again)
    for key, version, stored in page.changes:
        value = stored
        if isinstance(stored, LargeValue):
            with suppress(ValueReplaced):
                value = yield from read_range(key, stored, table=request.table)
        changes.append((key, version, value))
    return [page._replace(changes=tuple(changes))]


def _one(raw: object, reply: ReplyInfo) -> object:
    return raw, reply


def _each(raws: Sequence[object], reply: ReplyInfo) -> list[Any]:
    return [(raw, reply) for raw in raws]
