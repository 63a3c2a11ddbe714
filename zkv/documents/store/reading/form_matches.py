"""Runs the query of a caller that sees documents in a form of its own. `planning.other_forms` explains the guards."""

from collections.abc import Callable, Iterable, Mapping, Sequence
from functools import partial
from typing import Any, TypeVar

from zkv.core.client.request import Request
from zkv.core.client.scan import ScanPage
from zkv.documents.errors import Code, DocumentError
from zkv.documents.meter import each
from zkv.documents.query.used_paths import sort_paths
from zkv.documents.store.catalogue.forms import Deviation, Form, encoded_other_ids
from zkv.documents.store.catalogue.state import StoreState
from zkv.documents.store.layout import requests
from zkv.documents.store.layout.bson_codec import Document, decode
from zkv.documents.store.layout.collection import Collection, Index, Namespace
from zkv.documents.store.layout.keys import DOCUMENT
from zkv.documents.store.layout.page_decoding import decoded_page, exact_page
from zkv.documents.store.layout.requests import Steps
from zkv.documents.store.layout.stored_documents import Stored
from zkv.documents.store.planning.other_forms import Risks, widened, with_defaults_in_order, with_old_forms_first
from zkv.documents.store.planning.plan import Plan
from zkv.documents.store.reading.added_requests import with_first_request
from zkv.documents.store.reading.query import Query
from zkv.documents.store.reading.query_execution import Matches
from zkv.documents.store.sources.dropped_collection_checks import NeedsOtherPlan, OpenCollection

T = TypeVar("T")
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

    _absent: Sequence[Deviation] = ()  # a scan has shown that no document has these
    _empty: Sequence[_Range] = ()  # guards that were read to their end before this attempt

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

    def guard(self, opened: OpenCollection) -> Callable[[Steps[Any]], Steps[Any]] | None:
        """Return the function that adds the guards of the current plan to a read."""
        return lambda steps: self._guarded(opened.collection, [self._risks[id(self.plan)]], steps)

    def _plans_of(self, collection: Collection, spec: Mapping[str, Any]) -> Sequence[Plan]:
        """Plan until the plans allow for all deviations that they must. Each repetition knows of more."""
        self._may_switch = None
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
        return widened(self._form, spec, known)

    def _assessed(self, collection: Collection, plan: Plan, spec: Mapping[str, Any], known: list[Deviation]) -> Plan:
        """Note the risks of a plan, and return it as it can run with the `known` deviations."""
        query = self._query
        ordered = (
            list(query.sort) if plan.is_sorted else [str(query.distinct)] if query.distinct and plan.reader else []
        )
        risks = Risks(self._form, collection, plan, spec, ordered)
        if risks.guards and plan.ids and collection.is_in_one_shard and query.only_id is not None:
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
                    plan = with_defaults_in_order(plan, risks.guards, one) or plan._replace(is_sorted=False)
            risks.old_ranges = [guard for guard in risks.guards + risks.old_ranges if guard.deviation in self._present]
            if not (query.sort and plan.is_sorted) and not plan.is_bounded:
                plan = with_old_forms_first(plan, risks.old_ranges)
            risks.guards = [guard for guard in risks.guards if guard.deviation not in self._present]
        self._risks[id(plan)] = risks
        return plan

    def _begin(self, opened: OpenCollection) -> None:
        super()._begin(opened)
        if self._query.limit and (self._present or self._assumed):  # usually all that a widened plan reads matches
            self._page_rows = min(self._page_rows, self._query.limit)

    def _page(self, wanted: int) -> Steps[Sequence[Stored]]:
        """Stop merging old and new ranges after the first batch, and sort the remaining matches instead.

        Otherwise a migration could move a document into a part of a new range that the merge has already read.
        """
        may_meet_migration = self._present and not self._is_repeatable and not self._state.is_at_one_moment
        if may_meet_migration and self.plan is not None and self.plan.is_sorted and not self.plan.is_bounded:
            plan = with_old_forms_first(self.plan, self._risks[id(self.plan)].old_ranges)
            if plan is not self.plan:
                assert self._opened is not None
                self.plan, self._contest = plan, None
                self._begin_plan(self._opened)
                if self._progress is not None:
                    self._progress.resume()
        return super()._page(wanted)

    def _guarded(self, collection: Collection, risks: Sequence[Risks], steps: Steps[T]) -> Steps[T]:
        """Send the guards with the first request of the steps. Raises NeedsOtherPlan."""
        ranges: list[_Range] = []
        for one in risks:
            for deviation, index in one.lacking:
                if deviation not in self._present and deviation not in self._absent:
                    self._planned_for = None
                    raise NeedsOtherPlan(self._make_up_for(collection, one, deviation, index))
            if one.guards:
                ranges += self._ranges_of(collection, one)
        if self._empty:
            ranges = [one for one in ranges if one not in self._empty]
        if not ranges:
            return steps
        added: list[Request[Any]] = [requests.scan_page(start, end, limit=1) for _, start, end in ranges]
        return with_first_request(steps, added, partial(self._judge, risks, ranges))

    def _make_up_for(self, collection: Collection, risks: Risks, deviation: Deviation, index: Index) -> Steps[None]:
        """Build a guard index, or else assume its deviation. That would refuse a search, which scans for it instead."""
        state, form, key = self._state, self._form, (collection.id, index.name)
        if key not in form.unbuildable:
            if state.is_at_one_moment:
                form.postponed[key] = index
            elif (yield from state.build_guard_index(state, self._namespace, index)):
                return
            else:
                form.unbuildable.add(key)
        if deviation.path in risks.searched and not (yield from self._has_match(decode(form.selector(deviation)))):
            self._absent = [*self._absent, deviation]
        else:
            self._add_present([risks], deviation)

    def _has_match(self, spec: Mapping[str, Any]) -> Steps[bool]:
        scan = Matches(self._state, self._namespace, Query(spec, limit=1))
        while not scan.is_finished:
            if (yield from scan.next_page()):
                return True
        return False

    def _add_present(self, risks: Sequence[Risks], deviation: Deviation) -> None:
        """Make the next plans allow for the deviation. Raises DocumentError if a search cannot."""
        if any(deviation.path in one.searched for one in risks):
            what = f"documents of {self._namespace} have `{deviation.path}` in an older form"
            raise DocumentError(f"{what}, which the search would miss; run `zkv migrate`", Code.IllegalOperation)
        self._present.append(deviation)

    def _ranges_of(self, collection: Collection, risks: Risks) -> list[_Range]:
        ranges = []
        buckets = self.buckets or range(len(collection.prefixes))
        for deviation, index, low, high in risks.guards:
            if index is not None:
                prefixes = [collection.entry_prefix(bucket, index) for bucket in buckets]
            elif len(buckets) > 1 and not collection.placement and self._query.only_id is not None:
                others = encoded_other_ids(self._form, self._query.filter)
                prefixes = [collection.prefixes[collection.bucket(one)] + DOCUMENT for one in others]
            else:
                prefixes = [collection.prefixes[bucket] + DOCUMENT for bucket in buckets]
            for prefix in dict.fromkeys(prefixes):
                ranges.append((deviation, prefix + low, prefix + high))
        return ranges

    def _judge(self, risks: Sequence[Risks], ranges: list[_Range], pages: list[ScanPage]) -> Steps[None]:
        """Raise NeedsOtherPlan if the pages of the guards show a new deviation.

        It is also raised if a guard has needed a further page, because that was read after the plan's first request.
        """
        before, is_late = len(self._present), False
        for (deviation, start, end), first in zip(ranges, pages, strict=True):
            page = first
            while not page.rows and page.position is not None:
                page = yield requests.scan_page(start, end, limit=1, position=page.position)
            if page.rows and deviation not in self._present:
                self._add_present(risks, deviation)
            elif not page.rows and page is not first and not self._state.is_at_one_moment:
                self._empty, is_late = [*self._empty, (deviation, start, end)], True
        if is_late or len(self._present) > before:
            self._planned_for = None
            raise NeedsOtherPlan

    def _may_change_plan(self, opened: OpenCollection) -> Steps[bool]:
        """Read the guards of the other plans. If one has an entry after results were returned, the plan stays."""
        if self._may_switch is None:
            others = [risks for plan, risks in self._risks.items() if plan != id(self.plan)]
            self._may_switch = False
            try:
                yield from self._guarded(opened.collection, others, self._state.run_all([]))
            except NeedsOtherPlan:
                if self._is_repeatable:
                    raise
            else:
                self._may_switch = True
        return self._may_switch

    def _sort_keys(self, page: Sequence[Stored]) -> Iterable[Any]:
        paths = sort_paths(self._query.sort)
        lens, documents = self._form.lens(paths, True), list(decoded_page(page, paths))
        key = self._query._replace(form=None).compile_sort()
        assert key is not None
        return map(key, each(documents) if lens.passes(documents) else map(lens.shown, decoded_page(page, None)))
