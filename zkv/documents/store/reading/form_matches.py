"""Runs the query of a caller that sees documents in a form of its own. `planning.other_forms` explains the guards."""

from collections.abc import Callable, Iterable, Mapping, Sequence
from functools import partial
from typing import Any, Final, TypeVar

from zkv.core.client.request import Request
from zkv.core.client.scan import ScanPage
from zkv.core.shardmap.partitioner import after_prefix
from zkv.documents.errors import Code, DocumentError
from zkv.documents.meter import each
from zkv.documents.query.used_paths import sort_paths
from zkv.documents.store.catalogue.forms import Deviation, Form, encoded_other_ids
from zkv.documents.store.catalogue.state import StoreState
from zkv.documents.store.layout import requests
from zkv.documents.store.layout.bson_codec import Document, decode
from zkv.documents.store.layout.collection import Collection, Namespace
from zkv.documents.store.layout.keys import DOCUMENT
from zkv.documents.store.layout.page_decoding import decoded_page, exact_page
from zkv.documents.store.layout.piece_headers import is_header
from zkv.documents.store.layout.requests import Steps
from zkv.documents.store.layout.stored_documents import Stored
from zkv.documents.store.planning.other_forms import Risks, widened, with_defaults_in_order
from zkv.documents.store.planning.plan import Plan
from zkv.documents.store.reading.added_requests import with_first_request
from zkv.documents.store.reading.query import Query
from zkv.documents.store.reading.query_execution import Matches
from zkv.documents.store.reading.unchecked_requests import Probing
from zkv.documents.store.sources.dropped_collection_checks import NeedsOtherPlan, OpenCollection

T = TypeVar("T")
_SAMPLE_ROWS: Final = 16  # at each end of the `_id`s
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
        if risks.sampled:
            self._present += self._newly_sighted(risks)
        for one in self._present:
            if one.path in risks.searched and one in risks.sampled:
                self._present = []  # so a repetition of the query gets the same error
                what = f"documents of {self._namespace} have `{one.path}` in an older form, which the search would miss"
                raise DocumentError(f"{what}; run `zkv migrate`", Code.IllegalOperation)
        if plan.raw_test is not None:
            plan = plan._replace(raw_test=risks.raw_test() if self.collation is None else None)
        if known:
            plan = plan._replace(is_exact=False, needs_filter=True)
            for one in self._present:
                if plan.is_sorted and one.path in query.sort:
                    plan = with_defaults_in_order(plan, risks.guards, one) or plan._replace(is_sorted=False)
            risks.guards = [guard for guard in risks.guards if guard.deviation not in self._present]
        self._risks[id(plan)] = risks
        return plan

    def _newly_sighted(self, risks: Risks) -> list[Deviation]:
        return [one for one in risks.sampled if one in self._form.sightings.at(one.path) and one not in self._present]

    def _begin(self, opened: OpenCollection) -> None:
        super()._begin(opened)
        if self._query.limit and (self._present or self._assumed):  # usually all that a widened plan reads matches
            self._page_rows = min(self._page_rows, self._query.limit)

    def _guarded(self, collection: Collection, risks: Sequence[Risks], steps: Steps[T]) -> Steps[T]:
        """Send the guards with the first request of the steps, and a sample if one is due. Raises NeedsOtherPlan."""
        ranges: list[_Range] = []
        due: set[str] = set()
        for one in risks:
            if one.guards:
                ranges += self._ranges_of(collection, one)
            if one.sampled:
                now_ms = self._state.environment().now_ms
                due |= {risk.path for risk in one.sampled if self._form.sightings.needs_sample(risk.path, now_ms)}
        if not ranges and not due:
            return steps
        added: list[Request[Any]] = [requests.scan_page(start, end, limit=1) for _, start, end in ranges]
        added += self._sample_requests(collection) if due else []
        return with_first_request(steps, added, partial(self._judge, risks, ranges, due))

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

    def _sample_requests(self, collection: Collection) -> list[Request[Any]]:
        rows = max(2, _SAMPLE_ROWS // len(collection.prefixes))
        scans: list[Request[Any]] = [
            requests.scan_page(prefix + DOCUMENT, after_prefix(prefix + DOCUMENT), limit=rows, reverse=reverse)
            for prefix in collection.prefixes
            for reverse in (False, True)
        ]
        return [Probing(scan) for scan in scans] if self._state.is_in_transaction else scans

    def _judge(self, risks: Sequence[Risks], ranges: list[_Range], due: set[str], pages: list[ScanPage]) -> Steps[None]:
        """Raise NeedsOtherPlan if the pages of the guards, or those of the sample after them, show a new deviation."""
        before = len(self._present)
        for (deviation, start, end), first in zip(ranges, pages, strict=False):
            page = first
            while not page.rows and page.position is not None:
                page = yield requests.scan_page(start, end, limit=1, position=page.position)
            if page.rows and deviation not in self._present:
                self._present.append(deviation)
        if due:
            sample = [decode(row[2]) for page in pages[len(ranges) :] for row in page.rows if not is_header(row[2])]
            for path in sorted(due):
                lens = self._form.lens(frozenset((path,)), True)
                pairs = [] if lens.passes(sample) else [(one, lens.shown(one)) for one in each(sample)]
                self._form.sightings.add_sample(path, self._state.environment().now_ms, pairs)
        is_sighted = due and any(map(self._newly_sighted, risks))
        if is_sighted or len(self._present) > before:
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
