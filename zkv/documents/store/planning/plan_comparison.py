"""Finds the cheapest of several plans by measuring them while the query runs.

One plan is the leader, by which the query reads. As long as most of its documents are results, no other plan can be
much cheaper, and nothing more is measured. Reads that give no result are its waste. Each time that the waste has grown
by half, the contest probes all plans, with an effort in proportion to the waste. It reads index entries first, because
they are cheap, and a range that ends has a known cost. For a query with a limit, it also tests documents of the plan
that could reach the limit first. A leader that will reach it for less than these probes would cost is left alone.

Probes only choose the plan. No result depends on them, so they need not show the same moment as the query.
"""

from collections.abc import Callable, Hashable, Mapping, Sequence
from math import inf
from typing import Any, Final, NamedTuple

from zkv.documents.errors import DocumentError
from zkv.documents.meter import each
from zkv.documents.store.caches.plan_cache import Winner
from zkv.documents.store.catalogue.state import StoreState
from zkv.documents.store.layout import limits
from zkv.documents.store.layout.collection import Collection
from zkv.documents.store.layout.requests import Steps
from zkv.documents.store.layout.stored_documents import Stored
from zkv.documents.store.planning.plan import Plan
from zkv.documents.store.planning.probes import Cost, Probe, cost_of
from zkv.documents.store.sources.dropped_collection_checks import ChangedCollection, OpenCollection
from zkv.documents.store.sources.sources import IdSource

_SORT_STAKE: Final = 4  # a leader that sorts shows its cost only at its end, so a rival may cost so much more


class Goal(NamedTuple):
    """What the query wants: a number of `results`, including the skipped ones, among the documents that `matches`."""

    filter: Mapping[str, Any]
    sort: Mapping[str, Any]
    results: float
    matches: Callable[[Stored], bool]
    buckets: Sequence[int] = ()


class Contest:
    """Chooses among the plans of one query, and revises the choice as the query runs.

    The first leader is the cached winner for this shape of query, or else the first plan, which looks best. The query
    calls `open`, reports each page to `add_page`, and calls `review` when that `is_due`. `documents` counts the
    documents that probes have read.
    """

    def __init__(self, state: StoreState, collection: Collection, plans: Sequence[Plan], goal: Goal) -> None:
        self.documents = 0
        self._state = state
        self._opened = OpenCollection(collection, buckets=goal.buckets)
        self._plans = plans
        self._goal = goal
        self._probes: list[Probe] = []
        self._verdicts: dict[bytes, bool] = {}
        self._next_waste: float = limits.TRIAL_ROWS // 2
        self._read = 0
        self._entries = 0
        self._found = 0  # by the leader
        self._rest = inf  # its cost up to the limit, at the rate of its last page
        query = _shape(goal.filter), tuple(goal.sort), goal.results == inf
        self._shape = collection.id, query, tuple([one.number for plan in plans for one in plan.indexes])
        known = state.client.plans.find(self._shape)
        self._known = known if known is not None and known.place < len(plans) else None
        self._leader = self._known.place if self._known is not None else 0

    @property
    def leader(self) -> Plan:
        """The plan by which the query reads."""
        return self._plans[self._leader]

    @property
    def entries(self) -> int:
        """The index entries that probes have read."""
        return sum(one.opened.keys_examined for probe in self._probes for one in (probe, probe.indexed) if one)

    @property
    def is_due(self) -> bool:
        """Whether the running plan has read so much without getting results that it needs a `review`."""
        return self._waste >= self._next_waste and 3 * self._waste >= self._spent and not self._is_near_limit

    @property
    def page_rows(self) -> int:
        """How many documents the running plan may read in its next page, before the contest looks at it again."""
        until_due = min(max(self._next_waste - self._waste, self._rest if self._is_near_limit else 0), limits.PAGE_ROWS)
        return int(max(until_due, self._found, self._spent // 4, 0 if self._spent else limits.TRIAL_ROWS, 1))

    def open(self) -> Steps[None]:
        """Choose the first leader. Without a cached winner, this probes all plans.

        A transaction always probes, and further ahead, because all that its leader reads can cause a conflict.
        """
        if self._state.transaction is not None:
            yield from self._decide(max(limits.PAGE_ROWS, limits.TRIAL_ROWS), limits.TRIAL_ROWS)
        elif self._known is None:
            yield from self._decide(limits.TRIAL_ROWS, limits.TRIAL_ROWS)

    def begin_again(self) -> None:
        """Reset the leader's counts, because it reads from its start again."""
        self._read = self._entries = self._found = 0
        self._rest = inf

    def add_page(self, documents: int, entries: int, found: int) -> None:
        """Record that the leader has read these numbers of documents and entries, and `found` that many matches.

        If the plans were probed, the leader is cached as the winner for this shape of query. Otherwise a cached winner
        is forgotten once it has wasted far more than when it won.
        """
        self._read, self._entries, self._found = self._read + documents, self._entries + entries, self._found + found
        has_rate = found and self._goal.results != inf and self._streams(self.leader)
        self._rest = cost_of(documents, entries) * (self._goal.results - self._found) / found if has_rate else inf
        if self._probes:
            self._state.client.plans.learn(self._shape, Winner(self._leader, self._waste))
        elif self._known is not None and self._waste > limits.REPLAN_FACTOR * (self._known.waste + 1):
            self._state.client.plans.learn(self._shape, None)

    def review(self) -> Steps[bool]:
        """Probe all plans again. If one is cheaper than the running plan, make it the `leader` and return True."""
        before, depth = self._leader, limits.PROBE_FACTOR * self._waste
        self._next_waste = 3 * self._waste // 2 + 1 if self._waste < limits.CONTEST_ROWS_MAX else inf
        yield from self._decide(depth, self._spent)
        return self._leader != before

    def is_cheapest_count(self, covered: Plan) -> Steps[bool]:
        """Whether counting the entries of the plan `covered` is the cheapest way to count the matches.

        If most of its entries fail their test, another plan can cost less, although it reads documents.
        """
        own = self._begin()[self._plans.index(covered)]
        rivals = [probe for probe in self._probes if probe.is_by_entries and probe is not own]
        depth = limits.TRIAL_ROWS
        while rivals and not own.is_complete and own.documents < min(self._goal.results, limits.CONTEST_ROWS_MAX):
            cost = own.opened.keys_examined // limits.ENTRIES_PER_DOCUMENT
            cheaper = [probe for probe in rivals if len(probe.steps) <= cost]
            if any(probe.is_complete for probe in cheaper):
                return False
            yield from self._state.run_all([probe.read_entries(depth) for probe in (own, *cheaper)])
            depth = min(2 * depth, limits.PAGE_ROWS)
        return True

    @property
    def _spent(self) -> int:
        return cost_of(self._read, self._entries)

    @property
    def _waste(self) -> int:
        return int(self._spent - min(self._found, self._goal.results))

    @property
    def _is_near_limit(self) -> bool:
        """Whether the leader's rest costs no more than a review, which spends about its waste on each plan."""
        return self._rest <= len(self._plans) * self._waste

    def _streams(self, plan: Plan) -> bool:
        return plan.is_sorted or not self._goal.sort

    def _begin(self) -> list[Probe]:
        self._probes = self._probes or [
            Probe(plan, self._opened, self._state.run_all, streams=self._streams(plan)) for plan in self._plans
        ]
        return self._probes

    def _decide(self, depth: int, stake: int) -> Steps[None]:
        """Probe all plans `depth` steps ahead, and change the leader if another plan is cheaper.

        A rival also wins if it surely costs no more than `stake`, and the leader may cost more than the rival. A leader
        that needs its whole range for any result raises the stake. If the collection turns out to have changed, the
        leader stays, and no further review becomes due.
        """
        self._begin()
        try:
            yield from self._read_entries(depth)
            yield from self._read_documents(stake // 2)
            costs = self._costs()
            own, best = costs[self._leader], min(range(len(costs)), key=lambda place: costs[place].high)
            if self._probes[self._leader].reads_all_first and self._goal.results != inf:
                stake *= _SORT_STAKE
            is_cheaper = costs[best].high < max(own.low, min(own.high, stake + 1))
            if own.low == inf:  # a union replaces the leader
                best = min(range(len(costs)), key=lambda place: (min(costs[place].high, stake), costs[place].low))
            if is_cheaper or own.low == inf:
                if self._spent:
                    yield from self._opened.check()  # the entries of a dropped index look like an empty range
                self._leader = best
                self.begin_again()
        except ChangedCollection:
            self._next_waste = inf

    def _costs(self) -> list[Cost]:
        """Estimate the remaining cost of each plan.

        The leader continues where it is, and a rival would start over. A plan that a union replaces costs infinity.
        """
        results, costs = self._goal.results, []
        for place, probe in enumerate(self._probes):
            others = enumerate(self._probes)
            if any(other.replaces(probe, has_limit=results != inf, wins_tie=at < place) for at, other in others):
                costs.append(Cost(inf, inf))
            elif place == self._leader:
                costs.append(probe.cost(self._spent, self._found, max(1, results - self._found), self._verdict))
            else:
                costs.append(probe.cost(0, 0, results, self._verdict))
        return costs

    def _read_entries(self, depth: float) -> Steps[None]:
        """Probe the entries of all plans side by side, but none further than the cost of a plan that has ended.

        A step of a plan that sorts or tests its entries has several of them. So `depth` also limits the entries.
        """
        entries = depth + self._spent
        starts = [self._spent if place == self._leader else 0 for place in range(len(self._probes))]
        while True:
            ahead = [(probe, len(probe.steps) - start) for probe, start in zip(self._probes, starts, strict=True)]
            depth = min([depth, *[steps for probe, steps in ahead if probe.is_complete]])
            ahead += [(probe.indexed, len(probe.indexed.steps)) for probe in self._probes if probe.indexed is not None]
            reads = [
                probe.read_entries(int(depth - steps))
                for probe, steps in ahead
                if probe.is_by_entries and probe.has_more and steps < depth and probe.opened.keys_examined < entries
            ]
            reads += [probe.read_size() for probe in self._probes if probe.lacks_size]
            if not reads:
                return
            yield from self._state.run_all(reads)

    def _read_documents(self, budget: int) -> Steps[None]:
        """Test about `budget` documents against the filter, always from the rival that could be the cheapest."""
        count = max(1, min(budget // 2, limits.PAGE_ROWS))
        for _ in range(budget // count):
            costs = self._costs()
            least = min(cost.high for cost in costs)
            rivals = [
                (cost.low, place)
                for place, (probe, cost) in enumerate(zip(self._probes, costs, strict=True))
                if place != self._leader and cost.low < min(least, cost.high) and self._can_learn(probe)
            ]
            if not rivals or least <= budget:
                return
            page = yield from self._next_documents(self._probes[min(rivals)[1]], count)
            self.documents += len(page)
            self._verdicts |= {stored.encoded_id: self._matches(stored) for stored in each(page)}

    def _can_learn(self, probe: Probe) -> bool:
        if not probe.is_by_entries:
            return probe.has_more
        is_open = probe.streams and self._goal.results != inf and not probe.plan.is_exact
        return is_open and bool(probe.unknown(1, self._verdict))

    def _next_documents(self, probe: Probe, count: int) -> Steps[Sequence[Stored]]:
        if not probe.is_by_entries:
            return (yield from probe.read_documents(count))
        ids = probe.unknown(count, self._verdict)
        source = IdSource(self._opened, ids)
        page = yield from source.next_page(count)
        if source.is_finished:
            self._verdicts |= dict.fromkeys(ids, False)  # also those that were deleted
        return page

    def _matches(self, stored: Stored) -> bool:
        """Whether a probed document matches. One that raises an error, or is stored in pieces, counts as a match."""
        try:
            return not stored.is_complete or self._goal.matches(stored)
        except DocumentError:
            return True

    def _verdict(self, encoded_id: bytes) -> bool | None:
        if any(probe.excludes(encoded_id) for probe in self._probes):
            return False
        return self._verdicts.get(encoded_id)


def _shape(spec: Any) -> Hashable:
    """The paths and operators of a filter, without its values."""
    if not isinstance(spec, Mapping):
        return None
    return tuple(
        [
            (name, tuple(map(_shape, value)) if name in ("$and", "$or") and isinstance(value, list) else _shape(value))
            for name, value in each(spec.items())
        ]
    )
