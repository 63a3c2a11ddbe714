"""The queue of one partition as the source of a worker's jobs.

A worker has 64 of them for each queue, so one without jobs costs only a wait at its leader.
"""

from collections import Counter
from collections.abc import Mapping, Sequence
from contextlib import suppress
from math import inf
from typing import Final

from zkv.core.apps.queues.rows import unchanged
from zkv.core.apps.queues.settings import Surroundings
from zkv.core.apps.queues.source import OUTAGE_PAUSE_S, Exchanged, Plan, Report
from zkv.core.apps.queues.task_rows import Page
from zkv.core.apps.tasks.cluster_time import ClusterTime
from zkv.core.apps.tasks.held import TaskJob
from zkv.core.apps.tasks.of_tenants.claims import ClaimingRows, PartitionLease, TenantClaims
from zkv.core.apps.tasks.of_tenants.cycle import TenantCycle
from zkv.core.apps.tasks.of_tenants.subqueues import TenantLimits, TenantSubqueues
from zkv.core.apps.tasks.options import TaskOptions
from zkv.core.apps.tasks.queue_source import Offer, TaskSource
from zkv.core.client import operations as ops
from zkv.core.client.concurrent_steps import concurrently
from zkv.core.client.scan import ScanRow
from zkv.core.client.steps import Pause, Steps
from zkv.core.formats.tasks import tenant_in
from zkv.core.shard.atomic_batch import AtomicOperation, CheckRange
from zkv.core.shard.waiting.messages import CONDITIONS_MAX
from zkv.errors import Timeout, Unavailable

_RARER: Final = 5  # surveys of a busy queue are this much rarer while it has neither delayed jobs nor limits
_REST_MS: Final = 600_000  # while the conditions of a wait show each new job, the queue is read only this often


class PartitionSource(TaskSource):
    """Each block of ready jobs begins behind the tenant that was served last. `look_at_each` reads one for each.

    A *survey* is the look of a shared queue. Between surveys, a look reads only the ready jobs.
    """

    _held: TenantClaims
    _subqueues: TenantSubqueues

    def __init__(
        self,
        rows: ClaimingRows,
        known: Sequence[TaskOptions],
        around: Surroundings,
        lease: PartitionLease,
        time: ClusterTime,
    ) -> None:
        super().__init__(rows, known, around, lease, time)
        self._held = held = TenantClaims(rows, self._known, around, lease)
        self._changes = changes = TenantLimits(rows, self._known, around)
        self._subqueues = TenantSubqueues(rows, self._known.values(), around, held, changes)
        self._cycle = TenantCycle(rows, rows.ready, self._next_wanted)
        self._cut: set[str] = set()  # the tenants that had more jobs than the last `look_at_each` has kept
        self._survey_ms = -inf  # the time of the next one
        self._has_had_rows = False
        self._was_woken = False
        self._has_failed = False
        self._sees_all = False  # the conditions of the last survey show each change that gives the worker a job

    def upkeep(self, report: Report) -> list[Steps[None]]:
        return [self._renewals(report)]

    def tick(self) -> Steps[None]:
        yield from ()

    def look_again(self) -> None:
        super().look_again()
        self._survey_ms = -inf

    def on_failure(self) -> None:
        """Leave the queue alone until its shard answers, so that its timeouts do not delay the other partitions."""
        self._ahead.lose()
        self._subqueues.pending.clear()
        self._survey_ms, self._has_failed, self.is_drained, self.is_behind = -inf, True, True, False

    def look_ahead(self, out: Exchanged[TaskJob]) -> Steps[None]:
        self._subqueues.reads_each = False
        return super().look_ahead(out)

    def look_at_each(self, block_rows: int, out: Exchanged[TaskJob]) -> Steps[None]:
        self._subqueues.reads_each, self._cut = True, set()
        yield from self._look_ahead(block_rows, out)
        self._cut.update(map(tenant_in, self._subqueues.pending))
        self._cut.difference_update(self._held.barred)
        self._has_more |= bool(self._cut)

    def has_freed_limits(self, offers: Mapping[str, Offer]) -> bool:
        return not self._has_failed and super().has_freed_limits(offers)

    def offers(self) -> dict[str, Offer]:
        if not self._subqueues.reads_each:
            return {}
        counts = Counter({tenant: len(own) for tenant, own in self._cycle.by_tenant(self._ahead.rows).items()})
        counts.update(map(tenant_in, self._subqueues.pending))
        return {tenant: Offer(counts[tenant], tenant in self._cut) for tenant in (*counts, *sorted(self._cut))}

    def plan_shares(self, shares: Mapping[str, int], out: Exchanged[TaskJob]) -> Steps[Plan]:
        left = self._cycle.by_tenant(self._ahead.rows)
        calls = [self._visit_for(tenant, wanted, len(left.get(tenant, ())), out) for tenant, wanted in shares.items()]
        plans, ready = (yield from concurrently(calls)), list[ScanRow]()
        for (tenant, wanted), plan in zip(shares.items(), plans, strict=True):
            own = left.get(tenant, [])
            ready += own[: wanted - plan.slots]
            del own[: wanted - plan.slots]
        self._ahead.rows = [row for own in left.values() for row in own]
        commits = [commit for plan in plans for commit in plan.commits]
        return Plan([*commits, self.commit(ready, out)], sum([plan.slots for plan in plans]) + len(ready))

    def _visit_for(self, tenant: str, wanted: int, ready: int, out: Exchanged[TaskJob]) -> Steps[Plan]:
        """Plan the claims in the subqueues of a tenant that gets `wanted` slots, and has this many ready jobs."""
        subqueues, slots = self._subqueues, self._slots_of_subqueues(wanted, ready)
        own = [one for one in subqueues.pending if one.startswith(tenant)][:slots]
        if not own:
            return Plan([], 0)
        subqueues.pending = [one for one in subqueues.pending if one not in own]
        visits = yield from subqueues.visit_all(own, slots)
        commits = [subqueues.claim(one, visit, out.jobs) for one, visit in zip(own, visits, strict=True)]
        return Plan(commits, sum([len(visit.waiting) for visit in visits]))

    def _look(self, wanted: int) -> Steps[None]:
        self._has_failed, was_woken, self._was_woken = False, self._was_woken, False
        if not self._has_had_rows:
            first = yield from self._rows.front(self._rows.whole, 1)
            self._has_had_rows = bool(first.rows)
            if not first.rows:
                self._rest_while(first.condition)
                return
        if self._around.now_ms() < min(self._survey_ms, self._due_ms) and not self._expects_wakeups:
            ready = yield from self._read_ready(wanted)
            if ready.rows or not was_woken:
                yield from self._keep(ready, has_moved=False)
                return
        has_only_ready = self._due_ms == inf and not any(options.has_limits for options in self._known.values())
        self._survey_ms = self._around.now_ms() + self._around.survey_ms * (_RARER if has_only_ready else 1)
        released = yield from self._held.reconsider()
        yield from super()._look(wanted)
        self.is_behind = self._due_jobs.has_more and not self.is_drained  # a backlog must not hide later due jobs
        self._further += released
        self._conditions = [*self._conditions, *released][:CONDITIONS_MAX]

    def _of_workers(self, workers: Sequence[ScanRow]) -> list[CheckRange]:
        """A lease can begin and end while the worker waits in the line. Its jobs then stay among the held ones."""
        self._sees_all = not workers and not self._held.barred
        return [*super()._of_workers(workers), *([] if workers else [unchanged(self._rows.held, ())])]

    def _rest_while(self, condition: CheckRange) -> None:
        super()._rest_while(condition)
        self._survey_ms, self._sees_all, self._cut = -inf, True, set()

    def _read_ready(self, wanted: int) -> Steps[Page]:
        if not self._subqueues.reads_each:
            return (yield from self._cycle.read(self._ahead.choose(wanted)))
        page, self._cut = yield from self._cycle.read_each(self._ahead.choose(wanted))
        return page

    def _block_of(self, ready: Sequence[ScanRow]) -> list[ScanRow]:
        if not self._subqueues.reads_each:
            return super()._block_of(ready)
        kept: list[ScanRow] = []
        for tenant, own in self._cycle.by_tenant(ready).items():
            kept += (block := self._ahead.block_of(own))
            if len(block) < len(own):
                self._cut.add(tenant)
        return kept

    def _next_wanted(self, key: bytes) -> bytes:
        return self._cycle.after_tenant(key) if self._cycle.tenant_of(key) in self._held.barred else key

    def _keep(self, ready: Page, *, has_moved: bool) -> Steps[None]:
        is_in_turns = not self._subqueues.reads_each
        if ready.rows and is_in_turns:  # in case none can be claimed, as when all belong in subqueues
            self._cycle.move_on(ready.rows[0][0])
        yield from super()._keep(ready, has_moved=has_moved)
        barred, self._ahead.rows = len(self._held.barred), (yield from self._held.without_barred(self._ahead.rows))
        if self._ahead.rows and is_in_turns:  # the block can become stale, so only a claim ends the tenant's turn
            self._cycle.return_to(ready.rows[0][0])
        if len(self._held.barred) > barred:
            self._survey_ms = -inf  # only a survey gives the conditions that show their release

    def _claim(self, ready: list[ScanRow], further: list[AtomicOperation]) -> Steps[list[TaskJob] | None]:
        if ready and not self._subqueues.reads_each:
            self._cycle.move_on(ready[-1][0] if self._has_more or self._ahead.rows else None)
        jobs = yield from super()._claim(ready, further)
        if jobs is None:
            self._survey_ms = -inf  # the cause can be a pause, or a barred tenant
        return jobs

    def _wait(self) -> Steps[bool]:
        self._was_woken = True
        while self._has_failed:
            yield Pause(OUTAGE_PAUSE_S)
            with suppress(Timeout, Unavailable):
                yield ops.get(self._rows.pause_key, table=self._rows.table)
                return True
        sees_all = self._sees_all and len(self._conditions) < CONDITIONS_MAX
        end_ms = min(self._around.now_ms() + _REST_MS * sees_all, self._due_ms)
        while True:
            began_ms = self._around.now_ms()
            if (yield from super()._wait()) or self._around.now_ms() >= end_ms:
                return True
            yield Pause(max(OUTAGE_PAUSE_S - (self._around.now_ms() - began_ms) / 1_000, 0))
