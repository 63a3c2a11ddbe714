"""What the snapshots of both clients have in common: which table is read, and which page is next."""

from collections import deque
from contextlib import suppress

from zkv.core.client.computation import Computation, running
from zkv.core.client.durations import Duration
from zkv.core.client.paging import Fetch
from zkv.core.client.steps import Steps
from zkv.core.client.transactions.open_snapshot import OpenSnapshot
from zkv.core.client.transactions.shard_calls import PAGES_AT_A_TIME
from zkv.core.client.transactions.snapshot_requests import (
    CloseRequest,
    EntryPage,
    SnapshotEntry,
    SnapshotRequest,
    TableReader,
)
from zkv.errors import InvalidRequest, ZkvError


class ViewPages[Pending]:
    """Requests the pages of several readers of a snapshot, each ahead of its use, and returns them in order.

    Without `asks`, a method sends no request. `waiting` has the unfinished readers that have none in flight.
    """

    def __init__(
        self, readers: list[TableReader], fetch: Fetch[EntryPage, Pending], timeout_s: Duration | None
    ) -> None:
        self.waiting = deque(readers)
        self._asked: deque[tuple[TableReader, Pending]] = deque()
        self._fetch = fetch
        self._timeout_s = timeout_s

    def next_page(self, *, asks: bool = True) -> Pending | None:
        """Return the future of the next page, or None after the last. Up to four readers are asked in advance."""
        while asks and self.waiting and len(self._asked) < PAGES_AT_A_TIME:
            self._ask(self.waiting.popleft())
        return self._asked[0][1] if self._asked else None

    def take(self, page: EntryPage, *, asks: bool = True) -> tuple[SnapshotEntry, ...]:
        """Accept the page that `next_page` has promised, request its reader's next one, and return its rows."""
        reader, _ = self._asked.popleft()
        reader.add_page(page)
        if asks:
            self._ask(reader)
        elif reader.next_request() is not None:
            self.waiting.appendleft(reader)
        return page.entries

    def _ask(self, reader: TableReader) -> None:
        if (request := reader.next_request()) is not None:
            self._asked.append((reader, self._fetch(request, reader.next_request, self._timeout_s)))


class ViewReading[Pending]:
    """The base of Snapshot and AsyncSnapshot: the open snapshot, and which of its tables have been read."""

    def __init__(self, tables: tuple[str, ...], fetch: Fetch[EntryPage, Pending], timeout_s: Duration | None) -> None:
        self._request = SnapshotRequest(tables)
        self._fetch = fetch
        self._timeout_s = timeout_s
        self._open: OpenSnapshot | None = None
        self._opened_in: Computation | None = None
        self._read: set[str] = set()

    @property
    def contents(self) -> OpenSnapshot:
        """The tables and shards of the snapshot. Raises InvalidRequest outside the snapshot's `with` block."""
        if self._open is None:
            raise InvalidRequest("the snapshot is not open", advice="use it inside `with client.snapshot(...) as view`")
        return self._open

    def _opening(self) -> SnapshotRequest:
        self._opened_in = running()
        return self._request

    def _next_page(self, pages: ViewPages[Pending]) -> Pending | None:
        if (computation := running()) is not None:
            computation.read_from(self._opened_in)
        return pages.next_page()

    def _begin(self, table: str, *, in_order: bool) -> ViewPages[Pending]:
        view, readers = self.contents, [TableReader(self.contents, table)]
        if table in self._read:
            what = f"table {table!r} of the snapshot was read before"
            raise InvalidRequest(what, advice="keep the rows, or take another snapshot")
        self._read.add(table)
        if not in_order:
            readers = [TableReader(view, table, shard) for shard in range(len(view.tables[table][1]))]
        return ViewPages(readers, self._fetch, self._timeout_s)

    def _close(self) -> Steps[None]:
        number, self._open = self.contents.number, None
        with suppress(ZkvError):  # the client may be closed; then the nodes drop the rows after a minute
            yield CloseRequest(number)
