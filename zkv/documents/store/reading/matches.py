"""The documents that a query finds, in the wanted order, page by page.

Between two pages nothing is kept but the filter and the position, so a cursor costs no shard anything. Documents that
are written meanwhile may be found or not, as in MongoDB.
"""

from collections.abc import Callable, Mapping
from typing import Any, Final, NamedTuple

from zkv.documents.collation import Collation, compile_collated_filter, fold
from zkv.documents.errors import DocumentError
from zkv.documents.query import Filter, compile_filter, compile_sort, is_plain
from zkv.documents.query.variables import NO_VARIABLES
from zkv.documents.store import limits
from zkv.documents.store.collection import Collection, Namespace
from zkv.documents.store.reading.bounds import Hint
from zkv.documents.store.reading.plans import Plan, make_plan
from zkv.documents.store.reading.sorting import SortedDocuments
from zkv.documents.store.reading.sources import ChangedCollection, Source
from zkv.documents.store.requests import Steps
from zkv.documents.store.state import StoreState, attempts
from zkv.documents.store.stored_documents import Stored
from zkv.errors import NoSuchTable

_QUERY_PLAN_KILLED: Final = 175

Matcher = Callable[[Mapping[str, Any]], bool]
SortKey = Callable[[Mapping[str, Any]], Any]


class Query(NamedTuple):
    """What `find` asks for. `limit` 0: all. `variables`: those that `$expr` can use."""

    filter: Mapping[str, Any] = {}
    sort: Mapping[str, Any] = {}
    skip: int = 0
    limit: int = 0
    hint: Hint = None
    variables: Mapping[str, Any] = NO_VARIABLES
    collation: Collation | None = None

    def compile_filter(self) -> Filter:
        """Compile the filter. Raises DocumentError."""
        if self.collation is not None:
            return compile_collated_filter(self.filter, self.collation)
        return compile_filter(self.filter, self.variables)

    def compile_sort(self) -> SortKey | None:
        """Compile the order; None: any. Raises DocumentError."""
        if not self.sort:
            return None
        key, collation = compile_sort(self.sort), self.collation
        return key if collation is None else lambda document: key(fold(document, collation))


class Matches:
    """The documents that match a query."""

    def __init__(self, state: StoreState, namespace: Namespace, query: Query) -> None:
        self._filter = None if is_plain(query.filter) else query.compile_filter()
        self.is_finished = False
        self.examined = 0  # documents that were read
        self.plan: Plan | None = None
        self._state = state
        self._namespace = namespace
        self._query = query
        self._sort_key = query.compile_sort()
        self._skip = query.skip
        self._left = query.limit or None
        self._source: Source | None = None
        self._sorted: SortedDocuments | None = None
        self._page_rows = limits.FIRST_PAGE_ROWS

    @property
    def filter(self) -> Filter:
        """The compiled filter. An index alone can answer a plain one, so that is compiled when it is needed."""
        if self._filter is None:
            self._filter = self._query.compile_filter()
        return self._filter

    def next_page(self, wanted: int) -> Steps[list[Stored]]:
        """Further documents, about `wanted`; none if there are none yet, or no more."""
        if self._source is None:
            page = yield from self._first_page(wanted)
        else:
            page = yield from self._following_page(wanted)
        skipped = min(self._skip, len(page))
        self._skip -= skipped
        page = page[skipped:]
        if self._left is not None:
            page = page[: self._left]
            self._left -= len(page)
            self.is_finished = self.is_finished or not self._left
        return page

    def _first_page(self, wanted: int) -> Steps[list[Stored]]:
        for _ in attempts():
            collection = yield from self._state.catalogue.find(self._namespace)
            if collection is None:
                self.is_finished = True
                return []
            self._begin(collection)
            try:
                return (yield from self._page(wanted))
            except (ChangedCollection, NoSuchTable):
                self._state.catalogue.forget(self._namespace)
        return []

    def _following_page(self, wanted: int) -> Steps[list[Stored]]:
        try:
            return (yield from self._page(wanted))
        except ChangedCollection:
            what = f"the indexes of {self._namespace} were changed, or it was dropped, while the cursor was open"
            raise DocumentError(what, _QUERY_PLAN_KILLED) from None

    def _begin(self, collection: Collection) -> None:
        query = self._query
        self.plan = make_plan(collection, query.filter, query.sort, query.hint, query.collation)
        self._source = self.plan.source(collection, self._sort_key, self._state.run_all, self._state.entries)
        self._sorted = None

    def _page(self, wanted: int) -> Steps[list[Stored]]:
        assert self.plan is not None
        wanted = self._skip + (wanted if self._left is None else min(wanted, self._left))
        if self._sort_key is None or self.plan.is_sorted:
            return (yield from self._filtered_page(wanted))
        if self._sorted is None:
            self._sorted = yield from self._sort(self._sort_key)
        page = self._sorted.take(wanted)
        self.is_finished = not self._sorted.left
        return page

    def _filtered_page(self, wanted: int) -> Steps[list[Stored]]:
        """The next page of the source, without the documents that do not match."""
        assert self._source is not None
        assert self.plan is not None
        if not self.plan.is_exact:
            wanted = max(wanted, self._page_rows)
            self._page_rows = min(2 * self._page_rows, limits.PAGE_ROWS)
        found = yield from self._source.next_page(wanted)
        self.examined += len(found)
        if self.plan.needs_filter:
            matches = self.filter.matches
            found = [one for one in found if matches(one.document)]
        self.is_finished = self._source.is_finished
        return found

    def _sort(self, sort_key: Callable[[Mapping[str, Any]], Any]) -> Steps[SortedDocuments]:
        """Read all matching documents and sort them."""
        found = SortedDocuments(sort_key, self._left + self._skip if self._left is not None else None)
        while not self.is_finished:
            found.add((yield from self._filtered_page(limits.PAGE_ROWS)))
        return found
