"""Runs a query by the plan that `plan_choice` gives: filters, sorts, skips and limits the documents, page by page.

Between two pages, no shard keeps any state for the query. The pages that are read within `Matches.at_one_moment` show
one moment. Later pages may have documents that were written meanwhile, as in MongoDB.
"""

from collections.abc import Callable, Iterable, Sequence
from functools import partial
from typing import Any

from zkv.documents.errors import DocumentError
from zkv.documents.meter import each, tick
from zkv.documents.query.sort import TIES
from zkv.documents.query.used_paths import Paths, filter_paths, sort_paths, united
from zkv.documents.search.order import REORDERED
from zkv.documents.slow_queries import READ_MIN
from zkv.documents.store.catalogue.expiry import Expiry, can_expire
from zkv.documents.store.catalogue.index_library_versions import require_readable
from zkv.documents.store.catalogue.state import StoreState
from zkv.documents.store.layout import limits
from zkv.documents.store.layout.bson_codec import Document
from zkv.documents.store.layout.collection import Collection, Namespace
from zkv.documents.store.layout.page_decoding import decoded_page, exact_fields, matching, matching_models
from zkv.documents.store.layout.pages import as_page
from zkv.documents.store.layout.requests import Steps
from zkv.documents.store.layout.stored_documents import Stored
from zkv.documents.store.planning.page_starts import from_position
from zkv.documents.store.planning.plan import Plan
from zkv.documents.store.planning.text_plans import no_text_index, with_scores
from zkv.documents.store.reading.best_matches import BestMatches
from zkv.documents.store.reading.close_matches import closest_first, reordering
from zkv.documents.store.reading.entry_tallies import can_skip, skip_entries
from zkv.documents.store.reading.expired_entries import begin_expiry, live_documents
from zkv.documents.store.reading.index_gain import Counts, IndexGain, report_slow
from zkv.documents.store.reading.moved_documents import MovesSource
from zkv.documents.store.reading.plan_choice import PlanChoice
from zkv.documents.store.reading.plan_switches import Progress
from zkv.documents.store.reading.query import Query as Query
from zkv.documents.store.reading.read_consistency import Guarded, at_one_moment
from zkv.documents.store.reading.replaced_indexes import reopened
from zkv.documents.store.reading.result_entries import result_entries, skip_ids
from zkv.documents.store.reading.sort_prefilter import SortPrefilter
from zkv.documents.store.reading.sorting import SortedDocuments
from zkv.documents.store.reading.ties import direction_of, with_ties
from zkv.documents.store.reading.transaction_scans import searching
from zkv.documents.store.reading.unchecked_requests import without_probing
from zkv.documents.store.sources.bare_ids import BareId
from zkv.documents.store.sources.dropped_collection_checks import (
    ChangedCollection,
    DroppedIndex,
    OpenCollection,
    read_checked,
    read_on,
)
from zkv.documents.store.sources.sources import IndexSource, Source
from zkv.documents.text.scores import sorts_by_score
from zkv.documents.text.search import TextSearch
from zkv.errors import ZkvError


class Matches(PlanChoice):
    """One run of a query. `next_page` returns its documents, in order, until `is_finished`.

    Invariants:

    - No page is returned before an index row has confirmed the cached collection: see `OpenCollection`.
    - Within `at_one_moment`, the run can start over. `_begin` resets everything that an attempt has counted.
    - After a change of the plan, no document is returned twice, and a sorted query stays sorted: see `Progress`.

    `_source` reads the documents of `plan`, and `_sorted` holds them if the plan does not have their order. `_skip` and
    `_left` are what remains of the skip and the limit. Attributes that a query can leave unchanged have their defaults
    in the class.
    """

    used_paths: Paths = None  # what the caller will decode of each match, if it says so
    is_returned_whole = is_grouped = False  # what the caller does with the matches
    expiry: Expiry | None = None  # the documents that the run leaves out, by the time of its beginning
    keys_counted = 0  # index entries that a count has read in place of documents
    lacks_copy: str | None = None  # why no copy answers; empty while one is to come; None: the store has no copies
    _served: Sequence[Stored] | None = None
    _ties: tuple[Collection, int] | None = None  # the direction of the first plans for this state of the collection
    _progress: Progress | None = None  # with a contest, or once a plan with an index needs a second page
    _entries: Sequence[IndexSource] = ()  # those of `_source`, while the skip can use them
    _examined = 0  # documents that were read
    _found = _matched = 0  # documents that were returned, and that have passed the filter
    _gain: IndexGain | None = None
    _source: Source | None = None
    _before_filter: SortPrefilter | None = None
    _sorted: SortedDocuments | None = None

    def __init__(self, state: StoreState, namespace: Namespace, query: Query, *, is_valid: bool = False) -> None:
        super().__init__(state, namespace, query, is_valid=is_valid)
        self.is_finished = False
        self._is_repeatable = False  # within `at_one_moment`
        self._skip = query.skip
        self._left = query.limit or None
        self._opened: OpenCollection | None = None
        self._page_rows = limits.FIRST_PAGE_ROWS

    def guard(self, opened: OpenCollection) -> Guarded | None:
        """Return the `guard` for `at_one_moment`. Only `FormMatches` has one."""
        return None

    def shown(self, page: Sequence[Stored], path: str) -> list[Document]:
        """Return the documents of a page, for a caller that wants their values at this path."""
        return list(exact_fields(page, frozenset((path,))))

    def in_form(self, page: Sequence[Stored], documents: Iterable[Document], paths: Paths) -> Iterable[Document]:
        """Return the `documents` of a page, which are decoded at these paths, as the caller sees them there."""
        return documents

    def require_source(self, collection: Collection) -> Steps[None]:
        """Check that a writer of these documents has the same collection as the one that they were read from.

        Raises ChangedCollection if only the writer's `collection` is out of date, and DocumentError if the collection
        that was read is gone.
        """
        assert self._opened is not None
        if not collection.continues(self._opened.collection):
            yield from read_on(self._opened, self._opened.check())
            raise ChangedCollection

    def source_gone(self) -> DocumentError:
        """Build the error for a writer of these documents that finds that their collection no longer exists."""
        assert self._opened is not None
        return self._opened.gone()

    @property
    def keys_examined(self) -> int:
        """The number of index entries that were read, including those of the planner's probes."""
        own = self._opened.keys_examined if self._opened is not None else self.keys_counted
        return own + (self._contest.entries if self._contest is not None else 0)

    @property
    def documents_examined(self) -> int:
        """The number of documents that were read, including those of the planner's probes."""
        return self._examined + (self._contest.documents if self._contest is not None else 0)

    @property
    def is_begun(self) -> bool:
        """Whether the query has begun to read its collection, or has already finished."""
        return self.is_finished or self._opened is not None

    def at_one_moment[T](self, consume: Callable[[], Steps[T]]) -> Steps[T]:
        """Run `consume`, which takes pages from the start of the query. Repeat it until these pages show one moment.

        Returns the result of `consume`.
        """
        return self._from_beginning(consume, may_mix=False)

    def serve(self, page: Sequence[Stored]) -> None:
        """Take all results from a copy. `next_page` returns them without a request."""
        assert not self.is_begun
        self._served = page

    def next_page(self, wanted: int | None = None) -> Steps[Sequence[Stored]]:
        """Return about `wanted` further documents. A `wanted` of None means that the caller will read all.

        The page can be empty before the end, so check `is_finished`. Outside of `at_one_moment`, the first page shows
        one moment only if it is small and its rows are rarely written.
        """
        if self.is_finished:
            return []
        if self._opened is None and self._served is not None:
            self.is_finished = True
            return self._served
        if self._opened is None:
            return (yield from self._from_beginning(partial(self._first_page, wanted), may_mix=True))
        if self._is_repeatable:
            page = yield from self._page(self._needed(wanted))
        else:
            page = yield from read_on(self._opened, self._following_page(self._opened, wanted))
        if self._skip:
            page, self._skip = page[self._skip :], max(0, self._skip - len(page))
        if self._left is not None:
            page = page[: self._left]
            self._left -= len(page)
            self.is_finished = self.is_finished or not self._left
        self._found += len(page)
        if self._examined >= READ_MIN and self.is_finished and self.lacks_copy != "":
            counts = Counts(self._examined, self._matched, self._found, self._sorted is not None, self.is_grouped)
            report_slow(self._state, self._opened.collection, self._query, counts, self._gain, self.lacks_copy or "")
        return page

    def _judge_page(self, read: Sequence[Stored], discarded: int) -> None:
        """Note what an index would have spared of a page in which few documents match."""
        if self._gain is None and self._state.environment().report_slow is not None:
            self._gain = IndexGain(self._query)
        if self._gain is not None:
            self._gain.add_page(read, discarded)

    def _from_beginning[T](self, consume: Callable[[], Steps[T]], *, may_mix: bool) -> Steps[T]:
        def attempt(opened: OpenCollection) -> "Steps[list[T]]":
            self.expiry = None
            if can_expire(self._state, opened.collection):
                self.expiry = yield from begin_expiry(self._state, opened, self._query, self.plans, self.buckets)
            self._begin(opened)
            return [(yield from opened.checked_once(consume()))]

        def read(opened: OpenCollection) -> "Steps[list[T]]":
            steps = at_one_moment(
                self._state,
                opened,
                partial(attempt, opened),
                self._needs_moment,
                may_mix=may_mix,
                guard=self.guard(opened),
            )
            has_contest = self._list_plans(opened.collection)
            if self._sort_key is not None and (self._ties is None or self._ties[0] is not opened.collection):
                self._ties = opened.collection, direction_of(self.plans)
            if not has_contest:
                return steps
            steps = self._after_opening(opened.collection, steps)
            return steps if self._state.is_at_one_moment else without_probing(steps)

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

    def _after_opening[T](self, collection: Collection, steps: Steps[T]) -> Steps[T]:
        yield from self._open_contest(collection, is_repeatable=True)
        return (yield from steps)

    def _begin(self, opened: OpenCollection) -> None:
        self._begin_plan(opened)
        self._opened, opened.keys_examined, opened.passed = opened, 0, 0
        self.is_finished, self._examined, self._found, self._sorted = False, 0, 0, None
        self._skip, self._left = self._query.skip, self._query.limit or None
        self._gain, self._matched = None, 0
        self._page_rows, self._progress = limits.FIRST_PAGE_ROWS, None
        if self._search is not None and self._left is not None:  # the test of a text costs more than its read
            self._page_rows = min(self._page_rows, 3 * (self._skip + self._left))
        if self._contest is not None:
            self._contest.begin_again()
            self._progress = Progress(self._sort_key)

    def _begin_plan(self, opened: OpenCollection, rest: Plan | None = None) -> None:
        assert self.plan is not None
        indexes, self._before_filter = self.plan.indexes, None
        for index in indexes:
            if index not in opened.collection.indexes:
                raise DroppedIndex  # or changed, since the plans were listed
            require_readable(index)
        if self.buckets:
            opened.buckets, opened.found_in = self.buckets, {}
        recent = self._state.rows.entries if self._wants_one else None
        opened.indexes, opened.is_paged = indexes, self._query.skip > 0 or self._query.limit > 1
        plan, after = rest or self.plan, self._query.after
        if self._query.skip or self._query.needs_only_ids:
            # A move or a change of the plan needs the sort key of the last result.
            are_bare = self._query.needs_only_ids and self._contest is None and len(self.buckets) <= 1
            run_all, has_sort, recent = self._state.run_all, self._sort_key is not None, None
            self._entries = result_entries(opened, plan, run_all, has_sort=has_sort, needs_only_ids=are_bare)
        plan = plan if after is None else from_position(plan, self._query.sort, after)
        self._source = plan.source(opened, self._sort_key, self._state.run_all, recent, self._entries)
        if len(self.buckets) > 1 and self.plan.ids is None and not self._state.is_on_snapshot:
            order = self._sort_key if self.plan.is_sorted else None
            self._source = MovesSource(opened, self.plan, self._source, order, self._is_match)

    def _skip_entries(self, wanted: int) -> Steps[bool]:
        """Skip the matches of one page of index entries without reading them. Returns False if that is not possible."""
        source = next((one for one in self._entries if one.can_skip), None)
        if source is None or not self._is_repeatable:
            self._entries = ()  # `_source` can hold back documents from now on, and no entry may pass these
            return False
        opened, contest, plan = self._opened, self._contest, self.plan
        assert opened is not None
        assert plan is not None
        if can_skip(self._state, opened, plan, self._query, self._skip, wanted):
            rest = yield from skip_entries(opened, plan, self._skip)
            self._begin_plan(opened, rest)
            self._skip, self._progress = 0, Progress(self._sort_key, knows_all=False)
            return True
        passed = yield from skip_ids(opened, source, self._source, contest, self._skip, wanted)
        self._skip -= len(passed)
        self._progress = self._progress or Progress(self._sort_key)
        self._progress.add_skipped(passed)
        return True

    def _review(self) -> Steps[bool]:
        """Continue with another plan if the contest finds a cheaper one. Returns whether it did."""
        contest, progress, opened = self._contest, self._progress, self._opened
        assert contest is not None
        assert progress is not None
        assert opened is not None
        if not contest.is_due or not progress.can_resume or not (yield from self._may_change_plan(opened)):
            return False
        if not (yield from self._probing(contest.review(), is_repeatable=self._is_repeatable)):
            return False
        self._adopt(opened.collection, contest.leader, is_change=True)
        self._begin_plan(opened)
        if self._found:
            progress.resume()
        else:
            self._skip, self._progress = self._query.skip, Progress(self._sort_key)
        self._page_rows = min(limits.TRIAL_RESULTS, limits.FIRST_PAGE_ROWS)
        return True

    def _may_change_plan(self, opened: OpenCollection) -> Steps[bool]:
        return True
        yield  # a generator, as all steps are

    def _first_page(self, wanted: int | None) -> Steps[Sequence[Stored]]:
        """Read and return the first `wanted` matches, or fewer if the query ends or the read becomes large."""
        goal = wanted or limits.MOMENT_ROWS
        found = page = yield from self.next_page(wanted)
        size = 0
        while not self.is_finished and len(found) < goal and self._examined < limits.MOMENT_ROWS:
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
        """Whether the read needs a consistency check.

        It needs none for the draws of `$sample`, or if one document was wanted and was found without a sort in memory.
        """
        assert self._opened is not None
        return self._opened.needs_moment and not (self._found and self._wants_one and self._sorted is None)

    def _needed(self, wanted: int | None) -> int:
        """Return the remaining skip plus `wanted`, which is capped by the remaining limit. None means PAGE_ROWS."""
        wanted = wanted or limits.PAGE_ROWS
        return self._skip + (wanted if self._left is None else min(wanted, self._left))

    def _following_page(self, opened: OpenCollection, wanted: int | None) -> Steps[Sequence[Stored]]:
        if self.expiry is not None:
            opened.expired = None  # those of the first moment can be outdated
        try:
            if self._sorted is not None:
                yield from opened.check()
            return (yield from self._page(self._needed(wanted)))
        except DroppedIndex:
            if self._progress is not None and not self._progress.knows_all:
                raise
            self._opened = yield from reopened(self._state.catalogue, opened, self._plan_again)
            return []

    def _plan_again(self, opened: OpenCollection) -> Steps[None]:
        """Continue without the lost index. Documents that are already sorted need no other plan."""
        if self._sorted is not None:
            return
        self._query = self._query._replace(needs_only_ids=False)  # `Progress` compares documents
        self.plans, self._contest, self._entries = self.plans_for(opened.collection), None, ()
        self._adopt(opened.collection, self.plans[0], is_change=True)
        if (guard := self.guard(opened)) is not None:
            yield from guard(self._state.run_all([]), None)
        yield from opened.check()
        self._begin_plan(opened)
        if self._progress is not None:
            self._progress.resume()

    def _page(self, wanted: int) -> Steps[Sequence[Stored]]:
        if self._contest is not None and self._sorted is None:
            yield from self._review()
        if self._skip and (yield from self._skip_entries(wanted)):
            return []
        assert self.plan is not None
        if self._sort_key is None or self.plan.is_sorted:
            page = yield from self._filtered_page(wanted)
            if not self.is_finished and (self.plan.indexes or (self._progress and self._progress.can_resume)):
                self._progress = self._progress or Progress(self._sort_key)
                self._progress.add(page)
            return page
        if self._sorted is None:
            self._sorted = yield from self._sort()
            if self._sorted is None:
                return []
        page = self._sorted.take(wanted)
        self.is_finished = not self._sorted.left
        return page

    def _filtered_page(self, wanted: int) -> Steps[Sequence[Stored]]:
        """Read the source's next page and return its matches. Updates the counts, the contest and `is_finished`."""
        assert self._source is not None
        assert self.plan is not None
        assert self._opened is not None
        if not self.plan.is_exact or self._opened.hidden:
            wanted = max(wanted, self._page_rows)
            self._page_rows = min(2 * self._page_rows, limits.PAGE_ROWS)
        contest, entries = self._contest, self._opened.keys_examined
        if contest is not None:
            wanted = min(wanted, contest.page_rows)
        steps = self._source.next_page(wanted)
        if self._state.transaction is not None and self.plan.needs_filter and not (self.plan.scans or self.plan.ids):
            steps = searching(steps, self._query.filter, self.filter)
        found = yield from steps
        if self.expiry is not None:
            found = live_documents(self._opened, self.expiry, found)
        self.is_finished = self._source.is_finished
        if self._query.needs_only_ids and any(type(one) is BareId for one in found):
            return self._matching_ids(found)
        read, self._opened.passed = len(found) + self._opened.passed, 0
        self._count_read(read)
        if self.plan.needs_filter:
            page, prefilter = found, self._before_filter
            found = self._matching(page if prefilter is None else prefilter.candidates(page))
            if 2 * self._examined >= READ_MIN and 2 * len(found) < read:
                self._judge_page(page, read - len(page))
        self._matched += len(found)
        if self._progress is not None:
            if contest is not None:
                contest.add_page(read, self._opened.keys_examined - entries, len(found))
            found = self._progress.new(found)
        return with_scores(found, self._search) if self._search is not None and self._search.adds_score else found

    def _matching(self, found: Sequence[Stored]) -> Sequence[Stored]:
        filter = self._beside_ids if self._beside_ids is not None and self.plan is self._id_plan else self.filter
        if len(found) == 1:
            tick()
            return [only] if filter.matches((only := found[0]).seen_by(filter)) else []
        paths = filter_paths(self._query.filter) if found else None
        assert self.plan is not None
        is_sorted_next = self._sort_key is not None and not self.plan.is_sorted
        if self.is_returned_whole and self._query.form is not None and not is_sorted_next:
            return matching_models(found, filter, paths, returns_most=self.plan.is_exact and not self._query.skip)
        if self.plan.is_exact and (later := sort_paths(self._query.sort) if is_sorted_next else self.used_paths):
            paths = united((paths, later))  # nearly all will match
        return matching(found, filter, paths)

    def _matching_ids(self, found: Sequence[Stored]) -> Sequence[Stored]:
        """Count and filter the documents of a page that were read. A `BareId` matches by its index entry."""
        self._count_read(sum(type(one) is not BareId for one in found))
        return [one for one in each(found) if type(one) is BareId or self.filter.matches(one.seen_by(self.filter))]

    def _count_read(self, documents: int) -> None:
        self._examined += documents
        if self._state.reads is not None:
            self._state.reads.documents += documents

    def sort_keys(self, page: Sequence[Stored]) -> Iterable[Any]:
        """Return the key of each document in the query's sort."""
        assert self._sort_key is not None
        return map(self._sort_key, decoded_page(page, sort_paths(self._query.sort)))

    def _sort(self) -> Steps[SortedDocuments | None]:
        """Read all matching documents and sort them. Returns None if the contest has switched to another plan."""
        most = self._left + self._skip if self._left is not None else None
        if self._search is not None and sorts_by_score(self._query.sort):
            return (yield from self._sort_by_score(self._search, most))
        assert self._ties is not None
        found, prefilter = SortedDocuments(most, self._state.disk), SortPrefilter(self._query, most)
        if self._search is not None:
            self._before_filter = SortPrefilter(self._query, most, self._is_result)
        while not self.is_finished:
            page = prefilter.candidates((yield from self._filtered_page(limits.PAGE_ROWS)))
            found.add(page, with_ties(self.sort_keys(page), page, self._ties[1]))
            if self._contest is not None and not self.is_finished and (yield from self._review()):
                return None
        return found

    def _is_result(self, stored: Stored) -> bool:
        """Whether `_filtered_page` returns a document that the source has read."""
        return self._is_match(stored) and (self._progress is None or bool(self._progress.new([stored])))

    def _sort_by_score(self, search: TextSearch, most: int | None) -> Steps[SortedDocuments]:
        """Read only the matches that can be among the results, if the source tells that. There is no contest."""
        assert self._opened is not None
        reorders = TIES not in self._query.sort and reordering(self._query) is not None  # a page does that itself
        most, closest = (max(most, REORDERED), most) if most is not None and reorders else (most, None)
        found, best = SortedDocuments(most, self._state.disk), BestMatches(search, self._query, most, closest)
        while not self.is_finished:
            self._page_rows = min(self._page_rows, best.wanted + self._examined - best.certain)  # more after misses
            page = yield from self._filtered_page(best.wanted)
            found.add(page, with_ties(self.sort_keys(page), page, 1))
            self.is_finished = self.is_finished or best.is_complete_with(page, self._opened.best_unread)
        if reorders:
            found.reorder(REORDERED, partial(closest_first, search))
        return found
