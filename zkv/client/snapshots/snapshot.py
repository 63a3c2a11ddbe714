"""Consistent snapshots of the synchronous client."""

from collections import deque
from collections.abc import Callable, Iterator
from contextlib import suppress
from types import TracebackType
from typing import TYPE_CHECKING, Final

from zkv.client.iterators.prefetch import MakeRequest, Prefetch
from zkv.core.client.request import Request
from zkv.core.client.transactions.open_snapshot import OpenSnapshot
from zkv.core.client.transactions.snapshot_requests import (
    CloseRequest,
    EntryPage,
    SnapshotEntry,
    SnapshotRequest,
    TableReader,
)
from zkv.errors import InvalidRequest, ZkvError

if TYPE_CHECKING:
    from zkv.client.client import Client

_SHARDS_AT_A_TIME: Final = 4  # each with a page of up to 1 MiB
Fetch = Callable[[Request[EntryPage], MakeRequest[EntryPage], float | None], Prefetch[EntryPage]]  # ..., timeout_s


class Snapshot:
    """The rows of several tables as of one moment, inside a `with` block. Each table can be read once."""

    def __init__(
        self, client: "Client", tables: tuple[str, ...], fetch: Fetch, *, timeout_s: float | None = None
    ) -> None:
        self._client = client
        self._fetch = fetch
        self._request = SnapshotRequest(tables)
        self._timeout_s = timeout_s
        self._open: OpenSnapshot | None = None
        self._read: set[str] = set()

    @property
    def contents(self) -> OpenSnapshot:
        """The tables and shards of the snapshot. Raises InvalidRequest outside the block."""
        if self._open is None:
            raise InvalidRequest("the snapshot is not open", advice="use it inside `with client.snapshot(...) as view`")
        return self._open

    def scan(self, table: str = "default") -> Iterator[tuple[bytes, bytes]]:
        """Iterate over all rows of a table: in key order if it is a range table."""
        return ((entry.key, entry.value) for entry in self.entries(table))

    def entries(self, table: str = "default") -> Iterator[SnapshotEntry]:
        """As `scan`, with the version and the remaining time of each row."""
        reader = start_reading(self.contents, table, self._read)
        return (entry for page in self._pages(deque([reader]), 1) for entry in page)

    def pages(self, table: str = "default") -> Iterator[tuple[SnapshotEntry, ...]]:
        """As `entries`, in groups and in no order: several shards are read at the same time."""
        start_reading(self.contents, table, self._read)
        shards = len(self.contents.tables[table][1])
        waiting = deque([TableReader(self.contents, table, shard) for shard in range(shards)])
        return self._pages(waiting, _SHARDS_AT_A_TIME)

    def _pages(self, waiting: deque[TableReader], at_a_time: int) -> Iterator[tuple[SnapshotEntry, ...]]:
        asked: deque[tuple[TableReader, Prefetch[EntryPage]]] = deque()
        while waiting or asked:
            while waiting and len(asked) < at_a_time:
                self._ask(waiting.popleft(), asked)
            reader, pending = asked.popleft()
            page = pending.wait().result()
            reader.add_page(page)
            self._ask(reader, asked)
            yield page.entries

    def _ask(self, reader: TableReader, asked: deque[tuple[TableReader, Prefetch[EntryPage]]]) -> None:
        request = reader.next_request()
        if request is not None:
            asked.append((reader, self._fetch(request, reader.next_request, self._timeout_s)))

    def __enter__(self) -> "Snapshot":
        self._open = self._client.ask(self._request, timeout_s=self._timeout_s).result()
        return self

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        number, self._open = self.contents.number, None
        with suppress(ZkvError):  # the client may be closed; then the nodes drop the rows after a minute
            self._client.ask(CloseRequest(number)).result()


def start_reading(snapshot: OpenSnapshot, table: str, read: set[str]) -> TableReader:
    """Begin to read a table. `read`: the tables that were read before."""
    if table in read:
        what = f"table {table!r} of the snapshot was read before"
        raise InvalidRequest(what, advice="keep the rows, or take another snapshot")
    reader = TableReader(snapshot, table)
    read.add(table)
    return reader
