"""The result of `app.sql` in a blocking program."""

from collections.abc import Callable, Iterator
from functools import partial
from typing import TYPE_CHECKING, Any

from zkv.client.documents.blocking import run
from zkv.client.reports.deadlines import Deadline
from zkv.client.reports.requests import ReportRequest, Surroundings
from zkv.client.reports.results import Query, Rows, arrow_table, library

if TYPE_CHECKING:
    from zkv.client.reports.runs import CheckedReport


class Report[T]:
    """A query in SQL, which keeps the tenant in which `App.sql` was called. Each method or iteration runs it."""

    def __init__(self, request: ReportRequest) -> None:
        self._request = request
        checked(request)

    def to_list(self) -> list[T]:
        """Return the rows as dicts, or as instances of the model `into`."""
        return list(self)

    def to_arrow(self) -> Any:
        """Return the rows as a `pyarrow.Table`. This needs pyarrow."""
        library("pyarrow")
        return self._fetch(arrow_table)

    def to_pandas(self) -> Any:
        """Return the rows as a `pandas.DataFrame`, in which decimals stay `Decimal` objects. This needs pandas."""
        library("pandas")
        return self._fetch(Rows).frame()

    def __iter__(self) -> Iterator[T]:
        return self._fetch(Rows).each(self._request.into)

    def _fetch[R](self, fetch: Callable[[Query], R]) -> R:
        store, deadline = self._request.begin()
        around = Surroundings(store, deadline, partial(run, self._request.ask_until(deadline)))
        with self._request.traced():
            return checked(self._request, deadline).run(around, fetch)


def checked(request: ReportRequest, deadline: Deadline | None = None) -> "CheckedReport":
    """Check the query against what the app has declared by now, within the `deadline` of a run or before the first.

    Raises Timeout and TooLarge. Raises InvalidRequest, also if DuckDB is missing.
    """
    from zkv.client.reports.runs import CheckedReport

    if deadline is not None:
        return CheckedReport(request, deadline)
    with request.checking() as own:
        return CheckedReport(request, own)
