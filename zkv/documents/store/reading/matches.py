"""The documents that a query finds, in the wanted order, page by page.

Between two pages, no shard keeps anything for the cursor. What is read within `Matches.at_one_moment` shows one moment.
Later pages may have documents that were written meanwhile, as in MongoDB.
"""

from collections.abc import Callable, Mapping, Sequence
from functools import partial
from typing import Any, NamedTuple, TypeVar

from zkv.documents.collation import Collation, effective
from zkv.documents.collation.scopes import filter_in, for_each_collation, is_ambient, run_in
from zkv.documents.errors import DocumentError
from zkv.documents.geo.near import with_near
from zkv.documents.query import Filter, compile_filter, compile_sort, is_plain
from zkv.documents.query.projection import Project, compile_projection
from zkv.documents.query.used_paths import filter_paths, sort_paths
from zkv.documents.query.variables import NO_VARIABLES
from zkv.documents.store.catalogue.libraries import require_readable
from zkv.documents.store.catalogue.state import StoreState
from zkv.documents.store.layout import limits
from zkv.documents.store.layout.collection import Collection, Namespace
from zkv.documents.store.layout.keys import DOCUMENT, PIECE
from zkv.documents.store.layout.page_decoding import matching
from zkv.documents.store.layout.pages import as_page
from zkv.documents.store.layout.requests import Steps
from zkv.documents.store.layout.stored_documents import Stored
from zkv.documents.store.planning.bounds import Hint
from zkv.documents.store.planning.plan import Plan
from zkv.documents.store.planning.plans import is_id_hint, make_plan, single_id
from zkv.documents.store.planning.text_plans import no_text_index, with_scores
from zkv.documents.store.reading.moments import at_one_moment
from zkv.documents.store.reading.sampling import Sampler
from zkv.documents.store.reading.searches import searching
from zkv.documents.store.reading.sorting import SortedDocuments
from zkv.documents.store.sources.open_collection import ChangedCollection, OpenCollection, read_checked, read_on
from zkv.documents.store.sources.sources import Source
from zkv.documents.text.scores import scored_projection, scored_sort, uses_score
from zkv.documents.text.search import TextSearch, search_of, with_search
from zkv.errors import ZkvError

T = TypeVar("T")
SortKey = Callable[[Mapping[str, Any]], Any]


class Query(NamedTuple):
    """What `find` asks for. `limit` 0: all. `variables`: those that `$expr` can use.

    `collation` None: that of the command, or else that of the collection.
    `sample`: so many random documents suffice; only without a filter, a sort and a hint.
    """

    filter: Mapping[str, Any] = {}
    sort: Mapping[str, Any] = {}
    skip: int = 0
    limit: int = 0
    hint: Hint = None
    variables: Mapping[str, Any] = NO_VARIABLES
    collation: Collation | None = None
    sample: int = 0

    @property
    def only_id(self) -> bytes | None:
        """The encoded `_id` if the query reads only that document, and needs no plan."""
        is_direct = self.collation is None and (not self.hint or is_id_hint(self.hint))
        return single_id(self.filter) if is_direct else None

    def compile_filter(self) -> Filter:
        """Compile the filter. Raises DocumentError."""
        spec, _ = with_near(self.filter)
        if self.collation is None and not is_ambient():
            return compile_filter(spec, self.variables)
        return filter_in(self.collation, partial(compile_filter, spec, self.variables))

    def compile_sort(self) -> SortKey | None:
        """Compile the order; None: any. Raises DocumentError."""
        if not self.sort:
            return None
        key = scored_sort(self.sort, self.filter, compile_sort) if uses_score(self.sort) else compile_sort(self.sort)
        return key if self.collation is None and not is_ambient() else partial(run_in, self.collation, key)


class Matches:
    """The documents that match a query."""

    def __init__(self, state: StoreState, namespace: Namespace, query: Query) -> None:
        self._filter: Filter | None = None
        self._search: TextSearch | None = None
        self._given_collation = query.collation or state.collation
        if self._given_collation is not None:
            query = query._replace(collation=effective(self._given_collation, None))
        if not is_plain(query.filter):
            query = query._replace(filter=with_search(query.filter))
            self._filter, self._search = query.compile_filter(), search_of(query.filter)
        self.is_finished = False
        self.examined = 0  # documents that were read
        self.keys_counted = 0  # index entries that a count has read in place of them
        self.plan: Plan | None = None
        self._state = state
        self._namespace = namespace
        self._query = query
        self._is_repeatable = False  # within `at_one_moment`
        self._is_reported = False
        self._found = 0
        self._sort_key = query.compile_sort()
        self._skip = query.skip
        self._left = query.limit or None
        self._opened: OpenCollection | None = None
        self._source: Source | None = None
        self._sorted: SortedDocuments | None = None
        self._page_rows = limits.FIRST_PAGE_ROWS

    @property
    def filter(self) -> Filter:
        """The compiled filter. An index alone can answer a plain one, so that is compiled when it is needed."""
        if self._filter is None:
            self._filter = self._query.compile_filter()
        return self._filter

    @property
    def collation(self) -> Collation | None:
        """How strings compare. The default of the collection counts once there is a plan."""
        return self._query.collation

    def compile_projection(self, spec: Mapping[str, Any]) -> Project:
        """Compile a projection of these documents. Raises DocumentError."""
        current = for_each_collation(partial(self._projection, spec))

        def project(document: Mapping[str, Any]) -> dict[str, Any]:
            return current()(document)

        return lambda document: run_in(self.collation, project, document) if self.collation else project(document)

    def _projection(self, spec: Mapping[str, Any]) -> Project:
        query = self._query
        compile_plain = partial(compile_projection, filter=self.filter, variables=query.variables)
        if is_ambient():  # the positional operator needs the filter in this collation
            compile_plain = partial(compile_plain, filter=compile_filter(with_near(query.filter)[0], query.variables))
        return scored_projection(spec, self._query.filter, compile_plain) if uses_score(spec) else compile_plain(spec)

    def plan_for(self, collection: Collection) -> Plan:
        """How to read the documents. It needs a valid filter, as the constructor has checked. Raises DocumentError."""
        collation = effective(self._given_collation, collection.collation)
        if collation != self._query.collation:
            self._query = self._query._replace(collation=collation)
            self._filter, self._sort_key = None, self._query.compile_sort()
        query = self._query
        if query.sample and not self._state.is_at_one_moment:
            plan = Plan(Sampler(self._state, query.sample), is_exact=True, needs_filter=False)
        else:
            plan = make_plan(collection, query.filter, query.sort, query.hint, query.collation)
        if self._state.reads is not None and not self._is_reported:
            self._is_reported = True
            self._state.reads.add_query(collection, plan.indexes, is_by_id=plan.is_by_id)
        return plan

    def require_source(self, collection: Collection) -> Steps[None]:
        """For a writer of the documents: raise unless `collection` is the one that they were read from.

        The error is ChangedCollection if only `collection` is old, else DocumentError.
        """
        assert self._opened is not None
        if not collection.continues(self._opened.collection):
            yield from read_on(self._opened, self._opened.check())
            raise ChangedCollection

    def source_gone(self) -> DocumentError:
        """The error for a writer of the documents that finds no collection."""
        assert self._opened is not None
        return self._opened.gone()

    @property
    def keys_examined(self) -> int:
        """The index entries that were read."""
        return self._opened.keys_examined if self._opened is not None else self.keys_counted

    @property
    def is_begun(self) -> bool:
        """Whether a page was asked for."""
        return self.is_finished or self._opened is not None

    def at_one_moment(self, consume: Callable[[], Steps[T]]) -> Steps[T]:
        """Let `consume` take pages from the beginning. It is called again until they show one moment."""
        return self._from_beginning(consume, (DOCUMENT, PIECE))

    def next_page(self, wanted: int | None = None) -> Steps[Sequence[Stored]]:
        """Further documents, about `wanted`; none if there are none yet, or no more. None: the caller reads all.

        Outside of `at_one_moment`, the first page shows one moment if it is small and rarely written.
        """
        if self.is_finished:
            return []
        if self._opened is None:
            return (yield from self._from_beginning(partial(self._first_page, wanted), None))
        if self._is_repeatable:
            page = yield from self._page(self._needed(wanted))
        else:
            page = yield from read_on(self._opened, self._following_page(self._opened, wanted))
        skipped = min(self._skip, len(page))
        self._skip -= skipped
        page = page[skipped:]
        if self._left is not None:
            page = page[: self._left]
            self._left -= len(page)
            self.is_finished = self.is_finished or not self._left
        self._found += len(page)
        return page

    def _from_beginning(self, consume: Callable[[], Steps[T]], kinds: Sequence[bytes] | None) -> Steps[T]:
        def attempt(opened: OpenCollection) -> Steps[list[T]]:
            self._begin(opened)
            return [(yield from opened.checked_once(consume()))]

        def read(opened: OpenCollection) -> Steps[list[T]]:
            self.plan = self.plan_for(opened.collection)
            return at_one_moment(self._state, opened, partial(attempt, opened), kinds, self._needs_moment)

        nothing: list[T] = []
        self._is_repeatable = True
        try:
            results = yield from read_checked(self._state.catalogue, self._namespace, read, nothing)
        except ZkvError:
            self.is_finished, self._opened = False, None
            raise
        finally:
            self._is_repeatable = False
        if results:
            return results[0]
        if self._search is not None:
            raise no_text_index()
        self.is_finished, self.plan, self._opened = True, None, None
        return (yield from consume())

    def _begin(self, opened: OpenCollection) -> None:
        assert self.plan is not None
        if any(index not in opened.collection.indexes for index in self.plan.indexes):
            raise ChangedCollection  # during the attempt before
        for index in self.plan.indexes:
            require_readable(index)
        recent = self._state.entries if self._wants_one else None
        self._opened = opened
        opened.indexes, opened.keys_examined, opened.passed = self.plan.indexes, 0, 0
        self._source = self.plan.source(opened, self._sort_key, self._state.run_all, recent)
        self.is_finished, self.examined, self._found, self._sorted = False, 0, 0, None
        self._skip, self._left = self._query.skip, self._query.limit or None
        self._page_rows = limits.FIRST_PAGE_ROWS

    def _first_page(self, wanted: int | None) -> Steps[Sequence[Stored]]:
        """Read until there are enough documents, or the read is large."""
        goal = wanted or limits.MOMENT_ROWS
        found = page = yield from self.next_page(wanted)
        size = 0
        while not self.is_finished and len(found) < goal and self.examined < limits.MOMENT_ROWS:
            size += sum(map(len, as_page(page).contents))
            if size > limits.MOMENT_BYTES:
                break
            page = yield from self.next_page(min(goal - len(found), limits.PAGE_ROWS))
            found = [*found, *page]
        return found

    @property
    def _wants_one(self) -> bool:
        return self._query.limit == 1 and not self._query.skip

    def _needs_moment(self, _: object) -> bool:
        """Whether the requests must be of one moment. A single document that matches is right by itself."""
        assert self._opened is not None
        return self._opened.needs_moment and not (self._found and self._wants_one and self._sorted is None)

    def _needed(self, wanted: int | None) -> int:
        """How many documents to read for `wanted` results."""
        wanted = wanted or limits.PAGE_ROWS
        return self._skip + (wanted if self._left is None else min(wanted, self._left))

    def _following_page(self, opened: OpenCollection, wanted: int | None) -> Steps[Sequence[Stored]]:
        if self._sorted is not None:
            yield from opened.check()
        return (yield from self._page(self._needed(wanted)))

    def _page(self, wanted: int) -> Steps[Sequence[Stored]]:
        assert self.plan is not None
        if self._sort_key is None or self.plan.is_sorted:
            return (yield from self._filtered_page(wanted))
        if self._sorted is None:
            self._sorted = yield from self._sort(self._sort_key)
        page = self._sorted.take(wanted)
        self.is_finished = not self._sorted.left
        return page

    def _filtered_page(self, wanted: int) -> Steps[Sequence[Stored]]:
        """The next page of the source, without the documents that do not match."""
        assert self._source is not None
        assert self.plan is not None
        if not self.plan.is_exact:
            wanted = max(wanted, self._page_rows)
            self._page_rows = min(2 * self._page_rows, limits.PAGE_ROWS)
        assert self._opened is not None
        steps = self._source.next_page(wanted)
        if self._state.is_in_transaction and self.plan.needs_filter:
            steps = searching(steps, self._query.filter, self.filter)
        found = yield from steps
        read, self._opened.passed = len(found) + self._opened.passed, 0
        self.examined += read
        if self._state.reads is not None:
            self._state.reads.documents += read
        if self.plan.needs_filter:
            found = matching(found, self.filter, filter_paths(self._query.filter) if len(found) > 1 else None)
        self.is_finished = self._source.is_finished
        return with_scores(found, self._search) if self._search is not None and self._search.adds_score else found

    def _sort(self, sort_key: Callable[[Mapping[str, Any]], Any]) -> Steps[SortedDocuments]:
        """Read all matching documents and sort them."""
        found = SortedDocuments(sort_key, self._left + self._skip if self._left is not None else None, self._state.disk)
        while not self.is_finished:
            found.add((yield from self._filtered_page(limits.PAGE_ROWS)), sort_paths(self._query.sort))
        return found
