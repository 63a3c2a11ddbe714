"""Runs the query of a caller that sees documents in a form of its own. `planning.other_forms` explains the guards."""

from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from functools import partial
from typing import Any, Final

from zkv.core.client.scan import ScanPage
from zkv.documents.collation import SIMPLE
from zkv.documents.errors import Code, DocumentError
from zkv.documents.meter import each
from zkv.documents.query.sort import TIES
from zkv.documents.query.used_paths import Paths, sort_paths
from zkv.documents.store.caches.known_declarations import WantedGuard
from zkv.documents.store.catalogue.expiry import Expiry
from zkv.documents.store.catalogue.forms import Cause, Deviation, Form, encoded_other_ids, required_id
from zkv.documents.store.catalogue.state import StoreState
from zkv.documents.store.index_builds.guard_builds import build_guard_index
from zkv.documents.store.layout import limits, requests
from zkv.documents.store.layout.bson_codec import Document, decode
from zkv.documents.store.layout.collection import Collection, Namespace
from zkv.documents.store.layout.keys import DOCUMENT
from zkv.documents.store.layout.page_decoding import decoded_page, exact_page
from zkv.documents.store.layout.requests import Steps
from zkv.documents.store.layout.stored_documents import Stored
from zkv.documents.store.planning.other_forms import (
    Risks,
    named_ids,
    safe_from_rewrites,
    widened,
    with_defaults_in_order,
)
from zkv.documents.store.planning.plan import Plan
from zkv.documents.store.queries.added_requests import with_guards
from zkv.documents.store.reading.query import Query
from zkv.documents.store.reading.query_execution import Matches
from zkv.documents.store.reading.read_consistency import Guarded
from zkv.documents.store.sources.bare_ids import BareId
from zkv.documents.store.sources.dropped_collection_checks import NeedsOtherPlan, OpenCollection
from zkv.documents.store.sources.sources import KeyRange, Scan
from zkv.documents.store.sources.text_searches import with_text_id
from zkv.documents.text.fields import ALL_FIELDS
from zkv.documents.values.indexed_values import index_values

_TEXTS_MAX: Final = 100  # for more stored spellings, a plan reads all texts of its index
_Range = tuple[Deviation, bytes, bytes]  # the keys of a guard in one bucket


def matches_of(state: StoreState, namespace: Namespace, query: Query) -> Matches:
    """Begin a run of the query, in the caller's form if it has one."""
    if state.form is None:
        return Matches(state, namespace, query)
    return FormMatches(state, namespace, query, state.form)


class FormMatches(Matches):
    """`Matches` in a caller's form.

    Invariant: a plan returns no page before its guards were empty, apart from those of the deviations in `_present`.
    All plans allow for these, and for those in `_assumed`.
    """

    _absent: Sequence[Deviation] = ()  # a scan has shown that the plans miss no document with these
    _earlier: Sequence[_Range] = ()  # guards that were read before this attempt, and so before all of its requests
    _pages = 0  # that this attempt has read
    _text_ids: list[str] | None = None  # the unusual texts for the filter's `_id`s; None before the search for them

    def __init__(self, state: StoreState, namespace: Namespace, query: Query, form: Form) -> None:
        super().__init__(state, namespace, query._replace(form=form))
        self._form = form
        self._present: list[Deviation] = []
        self._assumed: list[Deviation] = []
        self._risks: dict[int, Risks] = {}  # by the `id` of each plan
        self._may_switch: bool | None = None  # None: the guards of the other plans are unread

    def shown(self, page: Sequence[Stored], path: str) -> list[Document]:
        """Return the documents of a page, in the caller's form at this path."""
        lens, documents = self._form.lens(frozenset((path,)), False), list(exact_page(page))
        return documents if lens.passes(documents) else list(map(lens.shown, each(documents)))

    def in_form(self, page: Sequence[Stored], documents: Iterable[Document], paths: Paths) -> Iterable[Document]:
        """Return the `documents` if all are in the caller's form at the paths. The model reads any other one whole."""
        lens, decoded = self._form.lens(paths, False), list(documents)
        if lens.passes(decoded):
            return decoded
        pairs = zip(each(decoded), page, strict=True)
        return (one if lens.passes((one,)) else lens.shown(stored.exact, is_read=True) for one, stored in pairs)

    def guard(self, opened: OpenCollection) -> Guarded | None:
        """Return the function that adds the guards of the current plan to a read. A sample needs none."""
        if self._query.sample:
            return None

        def guarded(steps: Steps[Any], is_checked: Callable[[], bool] | None) -> Steps[Any]:
            steps = self._guarded(opened.collection, [self._risks[id(self.plan)]], steps, is_checked)
            if "_id" in self._query.filter and self._text_ids is None and self._wants_any_of_id:
                return self._searching_after_miss(opened.collection, steps)
            if self._query.sort and is_checked is not None and self._wants_one:
                return self._guarding_first(opened, steps)
            return steps

        return guarded

    def guarded_entries(self, collection: Collection, plan: Plan) -> list[tuple[bytes, bytes]] | None:
        """Return the ranges of index entries that must be empty for a plan to hold, or None if it needs more."""
        risks = self._risks[id(plan)]
        if risks.lacking or any(guard.by is None for guard in risks.guards):
            return None
        return [(start, end) for _, start, end in self._ranges_of(collection, risks)]

    @property
    def _wants_any_of_id(self) -> bool:
        """Whether the query names one `_id`, and a match in any of its spellings answers it."""
        if self._form.ids_need_plan:
            return False
        return self._wants_one and not self._query.sort and self._query.only_id is not None

    def _searching_after_miss[T](self, collection: Collection, steps: Steps[T]) -> Steps[T]:
        """Run a read of one `_id`, which covers only its usual texts. Raises NeedsOtherPlan if it has another one."""
        result = yield from steps
        if not self._found and self._form.reads_text_ids:
            yield from self._search_ids(collection, [required_id(self._query.filter)])
            if self._text_ids:
                self._present += self._form.deviations("_id")
                self._planned_for = None
                raise NeedsOtherPlan
        return result

    def _guarding_first[T](self, opened: OpenCollection, steps: Steps[T]) -> Steps[T]:
        """Run a read of the first document in an order, which gets no check. Raises NeedsOtherPlan.

        The guards hold for its first page of entries. If the result depends on later reads, they are read again.
        """
        result = yield from steps
        if self._pages > 1 or opened.has_left_out:
            yield from self._guarded(opened.collection, [self._risks[id(self.plan)]], self._state.run_all([]), None)
        return result

    def _search_ids(self, collection: Collection, ids: Sequence[Any]) -> Steps[None]:
        found = yield from with_text_id(self._form, collection, ids, self._state.run_all)
        self._text_ids = [one.document["_id"] for one in found]

    def _plans_of(self, collection: Collection, spec: Mapping[str, Any]) -> Sequence[Plan]:
        """Plan until the plans allow for all deviations that they must. Each repetition knows of more."""
        self._may_switch, self._planned_spec = None, spec
        while True:
            known = self._present + self._assumed
            wide = self._widened(spec, known) if known else spec
            self._risks = {}
            usual = super()._plans_of(collection, wide)
            plans = [self._assessed(collection, one, wide, known) for one in usual]
            if len(known) == len(self._present) + len(self._assumed):
                return plans

    def _widened(self, spec: Mapping[str, Any], known: list[Deviation]) -> Mapping[str, Any]:
        self._beside_ids, self._query = None, self._query._replace(distinct="")
        return widened(self._form, spec, known, self._text_ids)

    def _assessed(self, collection: Collection, plan: Plan, spec: Mapping[str, Any], known: list[Deviation]) -> Plan:
        """Note the risks of a plan, and return it as it can run with the `known` deviations."""
        query = self._query
        ordered = list(query.sort) if plan.is_sorted else []
        if (wanted := query.distinct) and plan.reader:
            ordered += [wanted] if isinstance(wanted, str) else [*wanted.paths, *dict(wanted.order)]
        if query.needs_only_ids:  # the model needs the whole document to read an id in another form
            ordered.append("_id")
        settled = [*self._present, *self._absent]
        risks = Risks(self._form, collection, plan, spec, ordered, query.collation, settled)
        if (
            risks.guards
            and plan.ids
            and self._text_ids is None
            and collection.is_in_one_shard
            and self._wants_any_of_id
        ):
            ids = (*plan.ids, *encoded_other_ids(self._form, query.filter))  # to read these costs less than a guard
            plan, risks.guards = plan._replace(ids=ids, is_exact=False), []
        for one in risks.assumed:
            if one not in self._assumed:
                self._assumed.append(one)
        if plan.raw_test is not None:
            plan = plan._replace(raw_test=risks.raw_test() if self.collation is None else None)
        if known:
            plan = plan._replace(is_exact=False, needs_filter=True)
            for one in self._present:
                if plan.is_sorted and one.path in query.sort:
                    plan = with_defaults_in_order(self._form, plan, risks.guards, one) or plan._replace(is_sorted=False)
            is_one_batch = plan.reader is not None and 0 < query.limit <= limits.FIRST_PAGE_ROWS
            if not (query.sort and plan.is_sorted) and not is_one_batch and not self._state.is_at_one_moment:
                plan = safe_from_rewrites(plan, self._present)
        if self._absent and self._search is not None:  # an entry can have a word that the caller does not see
            plan = plan._replace(is_exact=False)
        if settled:
            risks.guards = [guard for guard in risks.guards if guard.deviation not in settled]
            risks.lacking = [one for one in risks.lacking if one[0] not in settled]
        self._risks[id(plan)] = risks
        return plan

    def _begin(self, opened: OpenCollection) -> None:
        super()._begin(opened)
        self._pages = 0
        if self._query.limit and (self._present or self._assumed):  # usually all that a widened plan reads matches
            self._page_rows = min(self._page_rows, self._query.limit)

    def _needs_moment(self, result: object) -> bool:
        """A rewrite between the reads of an old and a new range could hide the first document of the order."""
        return bool(self._present and self._query.sort) or super()._needs_moment(result)

    def _page(self, wanted: int) -> Steps[Sequence[Stored]]:
        """Stop merging old and new ranges after the first batch, and sort the remaining matches instead.

        Otherwise a migration could move a document into a part of a new range that the merge has already read.
        """
        self._pages += 1
        may_meet_migration = self._present and not self._is_repeatable and not self._state.is_at_one_moment
        if may_meet_migration and self.plan is not None and self.plan.is_sorted:
            plan = safe_from_rewrites(self.plan, self._present)
            if plan is not self.plan:
                assert self._opened is not None
                self.plan, self._contest = plan, None
                self._begin_plan(self._opened)
                if self._progress is not None:
                    self._progress.resume()
        return super()._page(wanted)

    def _filtered_page(self, wanted: int) -> Steps[Sequence[Stored]]:
        steps = super()._filtered_page(wanted)
        return steps if self.expiry is None else self._unless_expired(self.expiry, steps)

    def _unless_expired(self, expiry: Expiry, steps: Steps[Sequence[Stored]]) -> Steps[Sequence[Stored]]:
        """Raise DocumentError if a match has expired only in the form. Beside bare ids, guards have excluded that."""
        page = yield from steps
        if not self._query.needs_only_ids or not any(type(one) is BareId for one in page):
            expiry.require_live_in(self._form, page)
        return page

    def _guarded[T](
        self, collection: Collection, risks: Sequence[Risks], steps: Steps[T], is_checked: Callable[[], bool] | None
    ) -> Steps[T]:
        """Send the guards with the first request of the steps. Raises NeedsOtherPlan."""
        ranges: list[_Range] = []
        for one in risks:
            if one.lacking:
                self._planned_for = None
                raise NeedsOtherPlan(self._make_up_for(collection, one))
            if one.guards:
                ranges += self._ranges_of(collection, one)
        if not ranges:
            return steps
        may_be_late = is_checked is not None and not all(map(self._earlier.__contains__, ranges))
        return with_guards(
            steps,
            [requests.scan_page(start, end, limit=1) for _, start, end in ranges],
            partial(self._judge, collection, risks, ranges, may_be_late),
            lambda: is_checked is not None and self._needs_order(is_checked()),
            stamps=is_checked is not None and len(collection.prefixes) == 1,
            may_be_late=may_be_late,
        )

    def _needs_order(self, is_checked: bool) -> bool:
        """Whether the guards need a second round. A read that has found its one document gets no check."""
        if not self._wants_one:
            return not is_checked
        return bool(self._query.sort) or not (is_checked or self._found)

    def _make_up_for(self, collection: Collection, risks: Risks) -> Steps[None]:
        """Build the guard indexes that a plan lacks, or else assume the deviation of the first."""
        state, form = self._state, self._form
        wanted = {
            (collection.id, index.name): WantedGuard(index, deviation.path)
            for deviation, index in risks.lacking
            if (collection.id, index.name) not in form.unbuildable and risks.matters(deviation)
        }
        if state.is_at_one_moment:
            form.postponed |= wanted
            state.known_declarations(collection).postponed.update(wanted)
        elif wanted:
            if not (yield from build_guard_index(state, self._namespace, form, list(wanted.values()))):
                form.unbuildable.update(wanted)
            return
        yield from self._allow_for(collection, [risks], [risks.lacking[0][0]])

    def _allow_for(self, collection: Collection, risks: Sequence[Risks], found: list[Deviation]) -> Steps[None]:
        """Make the next plans allow for these deviations. Raises DocumentError if a search would miss a document."""
        for deviation in found:
            search = next((one for one in risks if deviation.path in one.searched), None)
            if not any(one.matters(deviation) for one in risks):
                self._absent = [*self._absent, deviation]
            elif search is not None:
                yield from self._require_no_miss(collection, search, deviation)
                self._absent = [*self._absent, deviation]
            elif deviation.cause is Cause.SPELLING:
                self._present += yield from self._spellings(collection, risks, deviation)
                self._absent = [*self._absent, deviation]
            else:
                if deviation.path == "_id" and not self._form.ids_need_plan:
                    yield from self._search_ids(collection, list(named_ids(self._planned_spec)))
                self._present.append(deviation)

    def _spellings(
        self, collection: Collection, risks: Sequence[Risks], deviation: Deviation
    ) -> Steps[list[Deviation]]:
        """Read the documents that may deviate. If one does, return the deviation with the `texts` of the matches."""
        scan, is_present, texts = self._scan_of(collection, risks, deviation), False, set[str]()
        while not scan.is_finished:
            for document in self._deviating((yield from scan.next_page()), deviation):
                is_present = True
                if self.filter.matches(document):
                    texts.update(one for one in index_values(document, deviation.path) if isinstance(one, str))
            if len(texts) > _TEXTS_MAX:
                return [deviation]
        return [deviation._replace(texts=tuple(sorted(texts)))] if is_present else []

    def _require_no_miss(self, collection: Collection, search: Risks, deviation: Deviation) -> Steps[None]:
        """Read the documents with the deviation. Raises DocumentError if one matches only as it is read."""
        scan = self._scan_of(collection, [search], deviation)
        as_stored = self._query._replace(form=None).compile_filter()
        while not scan.is_finished:
            for document in filter(self.filter.matches, self._deviating((yield from scan.next_page()), deviation)):
                if self._search is None or not as_stored.matches(document):  # no filter tests the distance
                    what = f"documents of {self._namespace} have `{deviation.path}` in an older form"
                    advice = "run `zkv migrate`; if it lists the field as kept, set the value in a migration"
                    raise DocumentError(f"{what}, which the search would miss; {advice}", Code.IllegalOperation)

    def _scan_of(self, collection: Collection, risks: Sequence[Risks], deviation: Deviation) -> Matches:
        """Begin a query for the documents that may have the deviation. It reads their guard index, if that exists."""
        scan = Matches(self._state, self._namespace, Query(decode(self._form.selector(deviation)), collation=SIMPLE))
        for guard in [guard for one in risks for guard in one.guards]:
            if guard.deviation == deviation and guard.by is not None:
                scan.plans, scan._planned_for = [Plan(scans=(Scan(guard.by, (KeyRange(),)),))], collection
        return scan

    def _deviating(self, page: Sequence[Stored], deviation: Deviation) -> Iterator[Document]:
        """Yield the documents in which the caller sees another value than the stored one."""
        lens = self._form.lens(None if deviation.path == ALL_FIELDS else frozenset((deviation.path,)), True)
        for document in exact_page(page):
            if any(value != document.get(name) for name, value in lens.shown(document).items()):
                yield document

    def _ranges_of(self, collection: Collection, risks: Risks) -> list[_Range]:
        ranges = []
        buckets = self.buckets or range(len(collection.prefixes))
        guards = risks.guards
        if collection.placement:  # the guard index of a shard key also shows what the ranges of other indexes would
            whole = [one.deviation for one in guards if not one.low]
            guards = [one for one in guards if not one.low or one.deviation not in whole]
        for deviation, index, low, high in guards:
            if index is not None:
                prefixes = [collection.entry_prefix(bucket, index) for bucket in buckets]
            elif len(buckets) > 1 and not collection.placement and self._wants_any_of_id:
                others = encoded_other_ids(self._form, self._query.filter)
                prefixes = [collection.prefixes[collection.bucket(one)] + DOCUMENT for one in others]
            else:
                prefixes = [collection.prefixes[bucket] + DOCUMENT for bucket in buckets]
            for prefix in dict.fromkeys(prefixes):
                ranges.append((deviation, prefix + low, prefix + high))
        return ranges

    def _judge(
        self,
        collection: Collection,
        risks: Sequence[Risks],
        ranges: list[_Range],
        may_be_late: bool,
        pages: list[ScanPage],
    ) -> Steps[None]:
        """Raise NeedsOtherPlan if the pages of the guards show a new deviation.

        It is also raised if a guard has needed a further page, because that was read after the plan's first request.
        """
        found: list[Deviation] = []
        is_late = False
        for (deviation, start, end), first in zip(ranges, pages, strict=True):
            page = first
            while not page.rows and page.position is not None:
                page = yield requests.scan_page(start, end, limit=1, position=page.position)
                is_late = may_be_late
            if page.rows and deviation not in found:
                found.append(deviation)
        self._earlier = [*self._earlier, *ranges]
        if found or is_late:
            self._planned_for = None
            raise NeedsOtherPlan(self._allow_for(collection, risks, found))

    def _may_change_plan(self, opened: OpenCollection) -> Steps[bool]:
        """Read the guards of the other plans. If one has an entry after results were returned, the plan stays."""
        if self._present and not self._is_repeatable:  # a sorted plan is not safe from rewrites
            return False
        if self._may_switch is None:
            others = [risks for plan, risks in self._risks.items() if plan != id(self.plan)]
            self._may_switch = False
            try:
                yield from self._guarded(opened.collection, others, self._state.run_all([]), None)
            except NeedsOtherPlan:
                if self._is_repeatable:
                    raise
            else:
                self._may_switch = True
        return self._may_switch

    def sort_keys(self, page: Sequence[Stored]) -> Iterable[Any]:
        """Return the key of each document in the query's sort, in the caller's form."""
        paths = sort_paths(self._query.sort)
        lens, documents = self._form.lens(paths, True), list(decoded_page(page, paths))
        key = self._query._replace(form=None).compile_sort()
        assert key is not None
        if lens.passes(documents):
            return map(key, each(documents))
        if self._sort_key is not None and (TIES in self._query.sort or paths is None):  # the stored `_id` or score
            return map(self._sort_key, decoded_page(page, None))
        return map(key, map(lens.shown, decoded_page(page, None)))
