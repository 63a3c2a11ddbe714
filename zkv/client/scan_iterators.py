"""The iterators that `scan` returns. They prefetch the next page while the caller processes the current one."""

from collections.abc import AsyncIterator, Awaitable, Callable, Iterator
from typing import Generic, TypeVar

from zkv.client.iterators.prefetch import MakeRequest, Prefetch
from zkv.core.client.request import Request
from zkv.core.client.scan import Scan, ScanPage, ScanRow, VersionedRow
from zkv.errors import ZkvError

PendingPage = TypeVar("PendingPage")  # a future or an awaitable


class _Pages(Generic[PendingPage]):
    """The state of both iterators: the current page, the last returned row, and the prefetched page.

    After an error, the next call requests the page again. StopIteration would look like the end of the table.
    """

    def __init__(self, scan: Scan, fetch: Callable[[Request[ScanPage], MakeRequest[ScanPage]], PendingPage]) -> None:
        self._scan = scan
        self._fetch = fetch
        self._page: ScanPage | None = None
        self._rows: Iterator[ScanRow] = iter(())
        self._last: ScanRow | None = None
        self._prefetched: PendingPage | None = self._request_next()

    @property
    def cursor(self) -> str | None:
        """Pass it to an equal `scan` to continue after the last returned row; None if there are no more rows."""
        if self._page is not None and self._last is not None:
            self._scan.row_returned(self._page, self._last)
        return self._scan.cursor

    def _next_in_page(self) -> ScanRow | None:
        row = next(self._rows, None)
        if row is not None:
            self._last = row
            return row
        if self._page is not None:
            self._scan.page_returned(self._page)
            self._page = self._last = None
        return None

    def _next_page(self) -> PendingPage | None:
        """The next page; None if there is none."""
        prefetched, self._prefetched = self._prefetched, None
        return self._request_next() if prefetched is None else prefetched

    def _start_page(self, page: ScanPage) -> None:
        """Return rows from this page next, and prefetch the one after it."""
        self._scan.add_page(page)
        self._page, self._rows, self._last = page, iter(page.rows), None
        self._prefetched = self._request_next()

    def _request_next(self) -> PendingPage | None:
        request = self._scan.next_request()
        return self._fetch(request, self._scan.next_request) if request is not None else None


class ScanIterator(_Pages[Prefetch[ScanPage]]):
    """Iterates over (key, value). After an error, `next` retries. `cursor` is the current position."""

    def __iter__(self) -> Iterator[tuple[bytes, bytes]]:
        return self

    def __next__(self) -> tuple[bytes, bytes]:
        key, _, value = self._next_row()
        return key, value

    def with_versions(self) -> Iterator[VersionedRow]:
        """Iterate over the remaining rows as (key, value, version)."""
        return _VersionedRows(self._next_row)

    def _next_row(self) -> ScanRow:
        while True:
            row = self._next_in_page()
            if row is not None:
                return row
            pending = self._next_page()
            if pending is None:
                raise StopIteration
            self._start_page(pending.wait().result())


class _VersionedRows(Iterator[VersionedRow]):
    """Unlike a generator, it can continue after an error."""

    def __init__(self, next_row: Callable[[], ScanRow]) -> None:
        self._next_row = next_row

    def __next__(self) -> VersionedRow:
        key, version, value = self._next_row()
        return VersionedRow(key, value, version)


class AsyncScanIterator(_Pages[Awaitable[ScanPage]]):
    """The same for asyncio. After a cancelled `anext`, the iteration can continue with the same pending page."""

    def __aiter__(self) -> AsyncIterator[tuple[bytes, bytes]]:
        return self

    async def __anext__(self) -> tuple[bytes, bytes]:
        key, _, value = await self._next_row()
        return key, value

    def with_versions(self) -> AsyncIterator[VersionedRow]:
        """Iterate over the remaining rows as (key, value, version)."""
        return _AsyncVersionedRows(self._next_row)

    async def _next_row(self) -> ScanRow:
        while True:
            row = self._next_in_page()
            if row is not None:
                return row
            pending = self._next_page()
            if pending is None:
                raise StopAsyncIteration
            self._prefetched = pending  # if the await is cancelled, the next call uses the page
            try:
                page = await pending
            except ZkvError:
                self._prefetched = None
                raise
            self._start_page(page)


class _AsyncVersionedRows(AsyncIterator[VersionedRow]):
    """The same for asyncio."""

    def __init__(self, next_row: Callable[[], Awaitable[ScanRow]]) -> None:
        self._next_row = next_row

    async def __anext__(self) -> VersionedRow:
        key, version, value = await self._next_row()
        return VersionedRow(key, value, version)
