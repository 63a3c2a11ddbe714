"""Shares a worker's slots in one queue among the app's own jobs and those of its partitions.

While the queue is calm, the source that has waited longest is served first. Its turn lasts for one block of jobs, so
that its claims and acknowledgements share batches, but at most for a tenth of a second. Sources with few jobs are read
side by side. Otherwise the sources show each of their waiting tenants, and `shares` divides the slots among these.
"""

from collections.abc import Mapping, Sequence
from math import inf
from typing import Final

from zkv.core.apps.queues.settings import Surroundings
from zkv.core.apps.queues.source import Exchanged, Parts, Plan
from zkv.core.apps.queues.task_rows import TaskRows
from zkv.core.apps.tasks.held import TaskJob
from zkv.core.apps.tasks.of_tenants.shares import Division, TenantShares
from zkv.core.apps.tasks.pauses import obey_hold, open_to_tenants
from zkv.core.apps.tasks.queue_source import Offer, TaskSource
from zkv.core.client.concurrent_steps import concurrently
from zkv.core.client.steps import Steps
from zkv.errors import ZkvError

_TURN_JOBS: Final = 64
_TURN_MS: Final = 100
_AHEAD_MAX: Final = 16
_FEWEST_READ: Final = 8  # jobs of each tenant, in a look that no used-up block has caused
_TRUSTED_SURVEYS: Final = 10  # while each slot goes to a tenant that holds none, a look for new tenants is this rare
_OPEN_AGAIN_MS: Final = 60_000


class PartitionTurns:
    """`sources` begins with that of the app's own queue, which has these `rows`."""

    def __init__(self, rows: TaskRows, sources: Sequence[TaskSource], around: Surroundings) -> None:
        self.first = sources[0]
        self._rows = rows
        self._around = around
        # Each worker has its own order, so that workers rarely meet. The values are the ends of the present turns.
        self._order: dict[TaskSource, float] = dict.fromkeys(sorted(sources, key=lambda _: around.random()), inf)
        self._needed = 1  # the number of looks with which the last exchange has filled its slots
        self._ahead = 1  # the number of sources that are read together, so that later exchanges need no look
        self._opened_ms = -inf
        self._shares = TenantShares(around.now_ms)
        self._offers: dict[TaskSource, dict[str, Offer]] = {}  # of the sources that have not changed since
        for source in sources:
            source.take_turns(self, _TURN_JOBS)

    def started(self, jobs: Sequence[TaskJob]) -> None:
        """Note that these jobs hold slots."""
        self._shares.started(jobs)

    def ended(self, job: TaskJob) -> None:
        """Note that a job has freed its slot."""
        self._shares.ended(job)

    def plan(self, slots: int, parts: Parts[TaskJob]) -> Steps[Plan]:
        """Plan the exchange of all sources. Each reports to its own entry of `parts`."""
        awake = [source for source in self._order if not source.is_drained] if slots else []
        if awake and not (yield from self._open(parts)):
            awake = []
        by_tenant: Mapping[TaskSource, Mapping[str, int]] = {}
        if awake and not self._shares.is_calm():
            by_tenant = yield from self._share_by_tenant(awake, slots, parts)
            shares = {source: sum(own.values()) for source, own in by_tenant.items()}
        else:
            shares = yield from self._share(awake, slots, parts)
        for source in self._order:
            if source.ended or source.is_behind:
                shares.setdefault(source, 0)
        calls = []
        for source, share in shares.items():
            part, own = _part(source, parts), by_tenant.get(source)
            calls.append(
                _guarded(source, source.plan_shares(own, part) if own else source.plan_ahead(share, part), parts)
            )
            self._offers.pop(source, None)
        plans = yield from concurrently(calls)
        commits, used = [], 0
        for (source, share), plan in zip(shares.items(), plans, strict=True):
            plan = plan or Plan([source.commit([], parts[source])], 0)
            commits += [_guarded(source, commit, parts) for commit in plan.commits]
            used += plan.slots
            if source.is_behind:
                commits.append(_guarded(source, source.catch_up(), parts))
            if source not in by_tenant:
                source.drop_rest(share)
            self._note_turn(source, share)
        has_more = any(not source.is_drained and (source.has_more or source not in shares) for source in awake)
        return Plan(commits, slots if has_more else used)

    def _open(self, parts: Parts[TaskJob]) -> Steps[bool]:
        """Return whether the partitions have the queue's pause, or have had it before an error."""
        now_ms, was_open = self._around.now_ms(), self._opened_ms > -inf
        if now_ms >= self._opened_ms + _OPEN_AGAIN_MS:
            try:
                yield from obey_hold(self._rows)
                yield from open_to_tenants(self._rows)
            except ZkvError as error:
                _part(self.first, parts).errors.append((self.first.name, error))
                if not was_open:
                    return False
            self._opened_ms = now_ms
        return True

    def _share_by_tenant(
        self, awake: list[TaskSource], slots: int, parts: Parts[TaskJob]
    ) -> Steps[Mapping[TaskSource, Mapping[str, int]]]:
        """Divide the slots by what the sources have shown. Look again where that can be wrong, and divide again."""
        fewest = min(max(slots, _FEWEST_READ), _TURN_JOBS)
        unknown = {one: fewest for one in awake if not self._offers_of(one) or one.is_older(_TRUSTED_SURVEYS)}
        for source in self._order:
            if source.ended and source.has_freed_limits({} if source.is_drained else self._offers_of(source)):
                unknown[source] = fewest
        division = yield from self._divide_after(unknown, slots, parts)
        doubtful: dict[TaskSource, int] = {}
        for source in [one for one in (awake if division.is_uneven else division.slots) if one not in unknown]:
            offers = self._offers_of(source)
            if any(not offers[tenant].jobs for tenant in division.slots.get(source, ())):
                doubtful[source] = _TURN_JOBS
            elif source.is_older(1):
                doubtful[source] = fewest
        return (yield from self._divide_after(doubtful, slots, parts)).slots if doubtful else division.slots

    def _divide_after(
        self, looks: Mapping[TaskSource, int], slots: int, parts: Parts[TaskJob]
    ) -> Steps[Division[TaskSource]]:
        """`looks` has the sources to read first, each with the number of jobs for each tenant."""
        calls = [_guarded(one, one.look_at_each(rows, _part(one, parts)), parts) for one, rows in looks.items()]
        yield from concurrently(calls)
        for source in looks:
            self._offers.pop(source, None)
        sound = [one for one in self._order if not one.is_drained and not (one in parts and parts[one].errors)]
        return self._shares.divide({source: self._offers_of(source) for source in sound}, slots)

    def _offers_of(self, source: TaskSource) -> dict[str, Offer]:
        if source not in self._offers:
            self._offers[source] = source.offers()
        return self._offers[source]

    def _share(self, awake: list[TaskSource], slots: int, parts: Parts[TaskJob]) -> Steps[dict[TaskSource, int]]:
        """Give slots to the first sources, as many as each has read ahead. Subqueues can use the remaining ones."""
        shares: dict[TaskSource, int] = {}
        looked: set[TaskSource] = set()
        if awake:
            self._offers.clear()
        width = 0
        for place, source in enumerate(awake):
            if not slots:
                break
            if source.needs_look and source not in looked:
                width = 2 * width or self._first_width()
                some = [one for one in awake[place : place + width] if one.needs_look]
                yield from concurrently([_guarded(one, one.look_ahead(_part(one, parts)), parts) for one in some])
                looked.update(some)
            shares[source] = 0 if _part(source, parts).errors else min(source.offered, slots)
            slots -= shares[source]
        if looked:
            self._needed = len(looked.intersection(shares))
        limited = [source for source, share in shares.items() if share and source.offers_subqueues]
        for source in limited:
            shares[source] += slots // len(limited)
        return shares

    def _first_width(self) -> int:
        """Read more sources ahead while their blocks are used up, and fewer if other workers take their jobs."""
        has_wasted = any(source.has_wasted for source in self._order)
        for source in self._order:
            source.has_wasted = False
        self._ahead = max(self._ahead // 4, 1) if has_wasted else min(self._ahead + 1, _AHEAD_MAX)
        return max(self._ahead, self._needed)

    def _note_turn(self, source: TaskSource, share: int) -> None:
        if not share and (source.is_drained or source.offered):
            return
        now_ms = self._around.now_ms()
        end_ms = min(self._order[source], now_ms + _TURN_MS)
        if source.offered and now_ms < end_ms:
            self._order[source] = end_ms
        else:
            del self._order[source]
            self._order[source] = inf


def _part(source: TaskSource, parts: Parts[TaskJob]) -> Exchanged[TaskJob]:
    if source not in parts:
        parts[source] = Exchanged([], [], [])
    return parts[source]


def _guarded[T](source: TaskSource, steps: Steps[T], parts: Parts[TaskJob]) -> Steps[T | None]:
    """The error of one source does not concern the others."""
    try:
        return (yield from steps)
    except ZkvError as error:
        _part(source, parts).errors.append((source.name, error))
        source.on_failure()
        return None
