"""Answers direct reads of shards that nodes of protocol 5 have pinned, during a rolling upgrade.

Such a node sends the rows only once, from the beginning of the shard. So the newest pages stay in memory.
"""

from bisect import bisect_left
from collections import deque
from typing import Final

from zkv.core.client.scan import ScanRow
from zkv.core.client.transactions.open_snapshot import OpenSnapshot
from zkv.core.client.transactions.snapshot_requests import DirectRequest, EntryPage, PinnedWindow, TableReader
from zkv.core.shard.read_views.messages import ONLY_PAGES, PinnedPage
from zkv.documents.errors import Code, DocumentError
from zkv.documents.meter import Hold, tick
from zkv.documents.store.layout import limits
from zkv.documents.store.layout.keys import INDEXES, SLASH, TABLE
from zkv.documents.store.layout.piece_headers import as_bytes
from zkv.documents.store.layout.requests import Steps

_ROW_OVERHEAD_BYTES: Final = 200  # of the Python objects


class _Shard:
    """The pages of one shard that have arrived, and the last key of each. A page that was dropped is empty."""

    def __init__(self, reader: TableReader) -> None:
        self.reader = reader
        self.last_keys: list[bytes] = []
        self.pages: list[list[ScanRow]] = []
        self.index_rows: dict[bytes, ScanRow] = {}  # never dropped, because a scan reads them again and again


class OlderPins:
    """The rows with `prefix` that have arrived from a snapshot. Calls must not overlap."""

    def __init__(self, snapshot: OpenSnapshot, prefix: bytes) -> None:
        self._snapshot = snapshot
        self._prefix = prefix
        self._shards: dict[bytes, _Shard] = {}  # by their first keys
        self._kept: deque[tuple[list[ScanRow], int]] = deque()  # pages with their sizes, the oldest first
        self._hold = Hold()

    @property
    def is_used(self) -> bool:
        """Whether `answer` was called."""
        return bool(self._shards)

    def answer(self, request: DirectRequest) -> Steps[PinnedPage]:
        """Answer as a newer node would. Raises DocumentError if that needs a page that was dropped."""
        tick()
        start, wanted = request.pin.info.start, request.wanted
        if start not in self._shards:
            place = self._snapshot.tables[TABLE][1].index(request.pin)
            self._shards[start] = _Shard(TableReader(self._snapshot, TABLE, place, headers=True))
        shard = self._shards[start]
        if not isinstance(wanted, list):
            return (yield from self._scan(shard, wanted))
        rows: list[ScanRow] = []
        for key in wanted:
            page = [shard.index_rows[key]] if key in shard.index_rows else (yield from self._page_with(shard, key))
            rows += _between(page, key, key + b"\0")
        return PinnedPage(0, tuple(rows), b"")

    def _scan(self, shard: _Shard, window: PinnedWindow) -> Steps[PinnedPage]:
        """Return the next rows of the range that one page has."""
        low, high, limit, reverse = window
        page = yield from self._page_with(shard, high if reverse else low)
        if reverse and not (page and page[0][0] < high) and (place := bisect_left(shard.last_keys, high)):
            page = yield from self._page_with(shard, shard.last_keys[place - 1])
        inside = _between(page, low, high)
        rows = (inside[::-1] if reverse else inside)[:limit]
        if not rows:
            return PinnedPage(0, (), b"")
        return PinnedPage(0, tuple(rows), rows[-1][0] if reverse else rows[-1][0] + b"\0")

    def _page_with(self, shard: _Shard, key: bytes) -> Steps[list[ScanRow]]:
        """Return the first page that has this key or a later one, or [] if there is none."""
        while not (shard.last_keys and shard.last_keys[-1] >= key) and (request := shard.reader.next_request()):
            self._add(shard, (yield request))
        place = bisect_left(shard.last_keys, key)
        if place == len(shard.pages):
            return []
        if not shard.pages[place]:
            what = f"the read needs too much memory, because {ONLY_PAGES}; upgrade all nodes"
            raise DocumentError(what, Code.ExceededMemoryLimit)
        return shard.pages[place]

    def _add(self, shard: _Shard, page: EntryPage) -> None:
        rows = [(one.key, one.version, as_bytes(one.value)) for one in page.entries if one.key >= self._prefix]
        if rows:
            size = sum([len(key) + len(value) + _ROW_OVERHEAD_BYTES for key, _, value in rows])
            while self._kept and self._hold.size + size > limits.OLDER_PINS_BYTES_MAX:
                oldest, freed = self._kept.popleft()
                oldest.clear()
                self._hold.add(-freed)
            self._hold.add(size)
            shard.last_keys.append(rows[-1][0])
            shard.pages.append(rows)
            shard.index_rows |= {row[0]: row for row in rows if row[0].endswith(SLASH + INDEXES)}
            self._kept.append((rows, size))
        shard.reader.add_page(page)  # last: after an error, the same page is read again


def _between(page: list[ScanRow], low: bytes, high: bytes) -> list[ScanRow]:
    return page[bisect_left(page, (low,)) : bisect_left(page, (high,))]
