"""The iterators that `scan` returns. They prefetch the next page while the caller processes the current one."""

from collections.abc import AsyncIterator, Awaitable, Callable, Iterator

from zkv.client.iterators import Prefetch
from zkv.client.shared_methods import twin_of
from zkv.core.client.paging import ScanPages
from zkv.core.client.scan import ScanPage, ScanRow, VersionedRow
from zkv.errors import ZkvError


class ScanIterator(ScanPages[Prefetch[ScanPage]]):
    """Iterates over the rows (key, value) of `client.scan`.

    After an error, the next call of `next` tries again. `cursor` is the position after the last returned row.
    """

    def __iter__(self) -> Iterator[tuple[bytes, bytes]]:
        return self

    def __next__(self) -> tuple[bytes, bytes]:
        self._last = row = next(self._rows, None) or self._next_row()  # most rows need no call
        key, _, value = row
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
    """Iterates over rows with their versions. Unlike a generator, it can continue after an error."""

    def __init__(self, next_row: Callable[[], ScanRow]) -> None:
        self._next_row = next_row

    def __next__(self) -> VersionedRow:
        key, version, value = self._next_row()
        return VersionedRow(key, value, version)


@twin_of(ScanIterator)
class AsyncScanIterator(ScanPages[Awaitable[ScanPage]]):
    """A ScanIterator for asyncio. After a cancelled `anext`, the iteration can continue with the same pending page."""

    def __aiter__(self) -> AsyncIterator[tuple[bytes, bytes]]:
        return self

    async def __anext__(self) -> tuple[bytes, bytes]:
        self._last = row = next(self._rows, None) or await self._next_row()
        key, _, value = row
        return key, value

    def with_versions(self) -> AsyncIterator[VersionedRow]:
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
    """Iterates over rows with their versions, for asyncio. Unlike a generator, it can continue after an error."""

    def __init__(self, next_row: Callable[[], Awaitable[ScanRow]]) -> None:
        self._next_row = next_row

    async def __anext__(self) -> VersionedRow:
        key, version, value = await self._next_row()
        return VersionedRow(key, value, version)
