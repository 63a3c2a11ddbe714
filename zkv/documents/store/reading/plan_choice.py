"""Compiles a query, and chooses the plan that reads its documents. `query_execution` runs that plan."""

from collections.abc import Mapping, Sequence
from math import inf
from typing import Any

from zkv.documents.collation import Collation, effective
from zkv.documents.collation.scopes import following, run_in
from zkv.documents.errors import DocumentError
from zkv.documents.query import EVERYTHING, Filter, is_plain
from zkv.documents.query.normal_form import REWRITTEN, normal_form
from zkv.documents.query.projection import Project, plain_projection
from zkv.documents.query.sort import TIES
from zkv.documents.store.caches.known_declarations import with_way_out
from zkv.documents.store.catalogue.state import StoreState
from zkv.documents.store.layout.collection import Collection, Namespace
from zkv.documents.store.layout.requests import Steps
from zkv.documents.store.layout.stored_documents import Stored
from zkv.documents.store.planning.candidate_plans import make_plans
from zkv.documents.store.planning.distinct_plans import distinct_plan
from zkv.documents.store.planning.id_lists import beside_id_list, id_list_plan
from zkv.documents.store.planning.plan import Plan
from zkv.documents.store.planning.plan_comparison import Contest, Goal
from zkv.documents.store.planning.shapes import plans_by_shape
from zkv.documents.store.planning.target_buckets import target_buckets
from zkv.documents.store.planning.text_plans import bind_search, serves_any_filter
from zkv.documents.store.reading.intercepted_requests import with_requests
from zkv.documents.store.reading.query import Query
from zkv.documents.store.reading.sampling import Sampler
from zkv.documents.store.reading.ties import all_agree, direction_of
from zkv.documents.store.reading.unchecked_requests import Probing
from zkv.documents.text.search import TextSearch, search_of, with_search


class PlanChoice:
    """A compiled query and its plans. It reads documents only to compare plans, and returns none.

    `plans` has the candidate plans, and `plan` is the chosen one. `_contest` measures them if there are several.
    Attributes that most queries never change have their defaults in the class. The constructor raises DocumentError for
    an invalid filter or sort.
    """

    plans: Sequence[Plan] = ()
    placed: Collection | None = None  # the collection, if it has a placement
    buckets: Sequence[int] = ()  # those of `placed` that can have matches
    _normal_form: Mapping[str, Any] | None = None  # of the filter, if it can differ
    _planned_for: Collection | None = None  # see `plan_ahead`
    _beside_ids: Filter | None = None  # the other conditions of a filter that lists `_id`s
    _id_plan: Plan | None = None  # it reads only these `_id`s
    _contest: Contest | None = None
    _is_reported = False
    _names_command = False  # its plan is that of the command in `state.reads`

    def __init__(self, state: StoreState, namespace: Namespace, query: Query, *, is_valid: bool = False) -> None:
        self._filter: Filter | None = None
        self._search: TextSearch | None = None
        self._given_collation = query.collation or state.collation
        if self._given_collation is not None:
            query = query._replace(collation=effective(self._given_collation, None))
        if (others := beside_id_list(query.filter)) is not None:
            self._beside_ids = query._replace(filter=others).compile_filter() if others else EVERYTHING
        elif not is_plain(query.filter):
            query = query._replace(filter=with_search(query.filter))
            self._filter = None if is_valid else query.compile_filter()
            self._search = search_of(query.filter)
            if self._search is not None and state.declared_text is not None:
                self._search.declared = state.declared_text(namespace)
        self.plan: Plan | None = None
        self._state = state
        self._namespace = namespace
        self._query = query
        self._sort_key = query.compile_sort()

    @property
    def state(self) -> StoreState:
        """The context of the command."""
        return self._state

    @property
    def namespace(self) -> Namespace:
        """The collection that the query reads."""
        return self._namespace

    @property
    def query(self) -> Query:
        """The query with its parsed search, and with `collation`."""
        return self._query

    @property
    def filter(self) -> Filter:
        """The compiled filter. A simple filter is compiled only on first use, because an index alone may answer it."""
        if self._filter is None:
            self._filter = self._query.compile_filter()
        return self._filter

    @property
    def collation(self) -> Collation | None:
        """The collation of the query. It includes the default of the collection only after `plans_for` has run."""
        return self._query.collation

    def compile_projection(self, spec: Mapping[str, Any]) -> Project:
        """Compile a projection to a function that applies it in this query's collation. Raises DocumentError."""
        plain = plain_projection(spec)
        return plain or following(lambda: self.collation, lambda: self._query.compile_projection(spec, self.filter))

    def plans_for(self, collection: Collection) -> Sequence[Plan]:
        """List the candidate plans for this collection, and adopt its default collation. Raises DocumentError.

        The planner needs a valid filter, which the constructor has checked unless its caller passed `is_valid`.
        """
        self._adopt_collation(collection)
        query, collation = self._query, self._query.collation
        self.placed, self.buckets = None, ()
        if query.sample and not self._state.is_at_one_moment:
            return [Plan(Sampler(self._state, query.sample), is_exact=True, needs_filter=False)]
        spec = query.filter
        if not REWRITTEN.isdisjoint(spec):
            spec = self._normal_form = run_in(collation, normal_form, spec, query.variables)
        try:
            return self._plans_of(collection, spec)
        except DocumentError as error:
            raise with_way_out(error, self._state.client.declarations.get(collection.namespace)) from None

    def settle_for(self, collection: Collection) -> None:
        """Let the filter and the sort work without a plan. A search needs its index. Raises DocumentError."""
        if self._search is None or ((index := bind_search(collection, self._search)) and serves_any_filter(index)):
            self._adopt_collation(collection)
        else:
            self.plans_for(collection)

    def order_of_ties(self, collection: Collection) -> int:
        """Return the direction of the `_id`s in which all plans order equal results, or 0 if one has another order."""
        plans, query = self.plans_for(collection), self._query
        direction = direction_of(plans)
        if not any(plan.is_sorted for plan in plans):
            return direction
        total = query._replace(sort={**query.sort, TIES: direction}, form=None)
        with_ids = PlanChoice(self._state, self._namespace, total, is_valid=True).plans_for(collection)
        return direction if all_agree(plans, with_ids) else 0

    def _adopt_collation(self, collection: Collection) -> None:
        collation = effective(self._given_collation, collection.collation)
        if collation != self._query.collation:
            self._query = self._query._replace(collation=collation)
            self._filter, self._sort_key = None, self._query.compile_sort()

    def _plans_of(self, collection: Collection, spec: Mapping[str, Any]) -> Sequence[Plan]:
        query, collation = self._query, self._query.collation
        if collection.placement:
            self.placed, self.buckets = collection, target_buckets(collection, spec, collation)
        if query.hint or collation is not None:
            plans = make_plans(collection, spec, query.sort, query.hint, collation, has_limit=query.limit > 0)
        elif self._beside_ids is not None and not query.sort and (by_ids := id_list_plan(collection, spec)):
            plans, self._id_plan = [by_ids], by_ids
        else:
            plans = plans_by_shape(self._state.client.plans, collection, spec, query.sort, has_limit=query.limit > 0)
        if query.distinct and not query.hint:
            plan = distinct_plan(collection, query.distinct, spec, collation, plans)
            return plans if plan is None else [plan]
        return plans

    def plan_ahead(self, collection: Collection) -> Sequence[Plan]:
        """Return `plans_for`, and keep them for a read that finds the same state of the collection."""
        self.plans, self._planned_for = self.plans_for(collection), collection
        return self.plans

    def choose(self, collection: Collection) -> Steps[None]:
        """Set `plans`, and set `plan` to the plan with which a read would begin. Raises DocumentError."""
        if self._list_plans(collection):
            yield from self._open_contest(collection, is_repeatable=False)

    def is_by_ids(self) -> bool:
        """Whether the plan for the cached collection reads documents by `_id`, so that no index can count them."""
        collection = self._state.catalogue.known(self._namespace)
        if collection is None or self._query.hint or (self._beside_ids is None and not is_plain(self._query.filter)):
            return False
        return "_id" in self._query.filter and all(plan.ids for plan in self.plan_ahead(collection))

    def covered_plan(self, collection: Collection) -> Steps[Plan | None]:
        """Choose a plan that can count the matches from index entries alone, without reading documents.

        Returns None if there is no such plan, or if another plan costs less.
        """
        plans = self.plan_ahead(collection)
        covered = [plan for plan in plans if plan.is_covered]
        if not covered:
            return None
        plan = covered[0]
        if len(plans) > 1 and (plan := min(covered, key=lambda candidate: candidate.tests_entries)).tests_entries:
            contest = Contest(self._state, collection, plans, self._goal())
            if not (yield from self._probing(contest.is_cheapest_count(plan), is_repeatable=False)):
                return None
        self._adopt(collection, plan)
        return plan

    def _list_plans(self, collection: Collection) -> bool:
        """Set `plans`, and return whether there are several. A single plan is adopted at once."""
        if collection is not self._planned_for:
            self.plans, self._planned_for = self.plans_for(collection), None
        plans = self.plans
        if len(plans) > 1:
            return True
        self._contest = None
        self._adopt(collection, plans[0])
        return False

    def _open_contest(self, collection: Collection, *, is_repeatable: bool) -> Steps[None]:
        self._contest = Contest(self._state, collection, self.plans, self._goal())
        yield from self._probing(self._contest.open(), is_repeatable=is_repeatable)
        self._adopt(collection, self._contest.leader)

    def _goal(self) -> Goal:
        query = self._query
        results = query.skip + query.limit if query.limit else inf
        return Goal(self._normal_form or query.filter, query.sort, results, self._is_match, self.buckets)

    def _is_match(self, stored: Stored) -> bool:
        return self.filter.matches(stored.seen_by(self.filter))

    def _probing[T](self, steps: Steps[T], *, is_repeatable: bool) -> Steps[T]:
        """Run steps of the contest, and count the documents that they read.

        If a transaction or a consistency check would record their requests, these are wrapped in `Probing` to exempt
        them.
        """
        state = self._state
        is_checked = state.transaction is not None or (is_repeatable and not state.is_on_snapshot)
        probed = self._contest.documents if self._contest is not None else 0
        result = yield from (with_requests(steps, Probing) if is_checked else steps)
        if state.reads is not None and self._contest is not None:
            state.reads.documents += self._contest.documents - probed
        return result

    def _adopt(self, collection: Collection, plan: Plan, *, is_change: bool = False) -> None:
        self.plan, reads = plan, self._state.reads
        if reads is not None and (is_change or not self._is_reported):
            if self._names_command:
                reads.plan = ""
            self._is_reported, self._names_command = True, not reads.plan
            reads.add_query(collection, plan.indexes, is_by_id=plan.is_by_id)
