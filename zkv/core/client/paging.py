"""Pages that are requested before the caller needs them. The iterators of the clients wait for them."""

from collections.abc import Callable, Iterator
from typing import TypeVar

from zkv.core.client.durations import Duration
from zkv.core.client.request import Request
from zkv.core.client.scan import Scan, ScanPage, ScanRow

T = TypeVar("T")
Pending = TypeVar("Pending")  # a future or an awaitable
MakeRequest = Callable[[], Request[T] | None]  # returns an equal request until its result is used
Fetch = Callable[[Request[T], MakeRequest[T], Duration | None], Pending]  # ..., timeout_s


class ScanPages[Pending]:
    """The base of ScanIterator and AsyncScanIterator: the current page, the last returned row, and the next page.

    After an error, the next call requests the page again. A generator would end there, which would look like the end of
    the table.
    """

    def __init__(self, scan: Scan, timeout_s: Duration | None, fetch: Fetch[ScanPage, Pending]) -> None:
        self._scan = scan
        self._timeout_s = timeout_s
        self._fetch = fetch
        self._page: ScanPage | None = None
        self._rows: Iterator[ScanRow] = iter(())
        self._last: ScanRow | None = None
        self._prefetched: Pending | None = self._request_next()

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

    def _next_page(self) -> Pending | None:
        """Return the future of the next page: the prefetched one, or a new request. None means the end of the scan."""
        prefetched, self._prefetched = self._prefetched, None
        return self._request_next() if prefetched is None else prefetched

    def _start_page(self, page: ScanPage) -> None:
        """Make this the page from which rows are returned, and request the page after it in advance."""
        self._scan.add_page(page)
        self._page, self._rows, self._last = page, iter(page.rows), None
        self._prefetched = self._request_next()

    def _request_next(self) -> Pending | None:
        request = self._scan.next_request()
        return self._fetch(request, self._scan.next_request, self._timeout_s) if request is not None else None
