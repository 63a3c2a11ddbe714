"""Snapshots: the rows of several tables as of one moment."""

from collections.abc import AsyncIterator, Awaitable, Iterator
from types import TracebackType
from typing import Self

from zkv.client import guards
from zkv.client.iterators import Prefetch
from zkv.client.runners import Ask, AsyncAsk, run, run_async
from zkv.client.shared_methods import twin_of
from zkv.core.client.durations import Duration
from zkv.core.client.paging import Fetch
from zkv.core.client.read_views.reading import ViewPages, ViewReading
from zkv.core.client.transactions.snapshot_requests import (
    EntryPage,
    SnapshotEntry,
)


class Snapshot(ViewReading[Prefetch[EntryPage]]):
    """The rows of several tables as of one moment, inside a `with` block. `client.snapshot` returns it.

    Each table can be read once; a second read raises InvalidRequest. A read raises SnapshotGone if a node has dropped
    the snapshot's rows.
    """

    def __init__(
        self,
        ask: Ask,
        tables: tuple[str, ...],
        fetch: Fetch[EntryPage, Prefetch[EntryPage]],
        timeout_s: Duration | None,
    ) -> None:
        super().__init__(tables, fetch, timeout_s)
        self._ask = guards.in_this_process(ask)

    def scan(self, table: str = "default") -> Iterator[tuple[bytes, bytes]]:
        """Iterate over (key, value) of all rows of a table: in key order if it is a range table."""
        return ((entry.key, entry.value) for entry in self.entries(table))

    def entries(self, table: str = "default") -> Iterator[SnapshotEntry]:
        """Iterate over all rows of a table as `scan` does, with the version and the remaining TTL of each row."""
        return (entry for page in self._pages(self._begin(table, in_order=True)) for entry in page)

    def pages(self, table: str = "default") -> Iterator[tuple[SnapshotEntry, ...]]:
        """Iterate over the entries of a table in pages and in no order, reading several shards at the same time."""
        return self._pages(self._begin(table, in_order=False))

    def _pages(self, pages: ViewPages[Prefetch[EntryPage]]) -> Iterator[tuple[SnapshotEntry, ...]]:
        while (pending := self._next_page(pages)) is not None:
            yield pages.take(pending.wait().result())

    def __enter__(self) -> Self:
        self._open = self._ask(self._opening(), timeout_s=self._timeout_s).result()
        return self

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        run(self._ask, self._close())


def with_spares(view: Snapshot) -> Snapshot:
    """Make a snapshot that is not open yet pin followers too, so that a backup outlasts a restart."""
    view._request.wants_spares = True
    return view


@twin_of(Snapshot)
class AsyncSnapshot(ViewReading[Awaitable[EntryPage]]):
    """A Snapshot for asyncio: `async with client.snapshot("orders") as snap`. Its iterators are asynchronous."""

    def __init__(
        self,
        ask: AsyncAsk,
        tables: tuple[str, ...],
        fetch: Fetch[EntryPage, Awaitable[EntryPage]],
        timeout_s: Duration | None,
    ) -> None:
        super().__init__(tables, fetch, timeout_s)
        self._ask = guards.in_this_process(ask)

    def scan(self, table: str = "default") -> AsyncIterator[tuple[bytes, bytes]]:
        return ((entry.key, entry.value) async for entry in self.entries(table))

    def entries(self, table: str = "default") -> AsyncIterator[SnapshotEntry]:
        return (entry async for page in self._pages(self._begin(table, in_order=True)) for entry in page)

    def pages(self, table: str = "default") -> AsyncIterator[tuple[SnapshotEntry, ...]]:
        return self._pages(self._begin(table, in_order=False))

    async def _pages(self, pages: ViewPages[Awaitable[EntryPage]]) -> AsyncIterator[tuple[SnapshotEntry, ...]]:
        while (pending := self._next_page(pages)) is not None:
            yield pages.take(await pending)

    async def __aenter__(self) -> Self:
        self._open = await self._ask(self._opening(), timeout_s=self._timeout_s)
        return self

    async def __aexit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        await run_async(self._ask, self._close())
