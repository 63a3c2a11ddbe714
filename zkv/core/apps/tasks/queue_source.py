"""A queue of tasks as the source of a worker's jobs."""

from collections.abc import Mapping, Sequence
from math import inf
from typing import Any, NamedTuple

from zkv.core.apps.queues.endings import Ending
from zkv.core.apps.queues.rows import unchanged
from zkv.core.apps.queues.settings import Surroundings
from zkv.core.apps.queues.source import Exchanged, Plan, Report, Source, Turns
from zkv.core.apps.queues.task_rows import Page, TaskRows
from zkv.core.apps.tasks.changed_limits import ChangedLimits
from zkv.core.apps.tasks.cluster_time import ClusterTime, OwnTime
from zkv.core.apps.tasks.dates import DueTasks
from zkv.core.apps.tasks.held import HeldTasks, TaskJob, WorkerLease, completion, end_of_hold
from zkv.core.apps.tasks.options import TaskOptions
from zkv.core.apps.tasks.pauses import obey_hold
from zkv.core.apps.tasks.schedules import Schedules
from zkv.core.apps.tasks.subqueues import Subqueues
from zkv.core.client.concurrent_steps import concurrently
from zkv.core.client.scan import ScanRow
from zkv.core.client.steps import Steps
from zkv.core.formats import tasks
from zkv.core.shard.atomic_batch import AtomicOperation, CheckRange
from zkv.core.shard.waiting.messages import CONDITIONS_MAX


class Offer(NamedTuple):
    """The number of a tenant's ready `jobs` and subqueues that were read ahead, and whether it can have more."""

    jobs: int
    has_more: bool


class TaskSource(Source[TaskJob]):
    """Claims the jobs of the `known` tasks. Subqueues and ready jobs each get half the slots if both need them.

    Idle workers share a line only if they know the same tasks, because the first one watches for all of them.
    """

    def __init__(
        self, rows: TaskRows, known: Sequence[TaskOptions], around: Surroundings, lease: WorkerLease, time: ClusterTime
    ) -> None:
        self._known = {options.name: options for options in known if options.per_tenant == bool(rows.partition)}
        super().__init__(rows, around, rows.waiters + tasks.digest_of(repr(sorted(self._known))).encode())
        self.has_wasted = False  # records that were read ahead have become stale, or another worker has taken them
        self._rows = rows
        self._lease = lease
        self._held = HeldTasks(rows, self._known, around, lease)
        self._changes = ChangedLimits(rows, self._known, around)
        self._subqueues = Subqueues(rows, self._known.values(), around, self._held, self._changes)
        self._due_jobs = DueTasks(rows, around, time)
        self._schedules = Schedules(rows, known, around, time)
        self._has_more = False  # the queue can have ready jobs beyond those that were read ahead
        self._expects_wakeups = False
        self._may_be_held = True  # `turns` asks that for all its sources
        self._further: list[CheckRange] = []  # the conditions of the last look, except those on the ready jobs

    def trust_own_clock(self) -> None:
        """Judge dates by the clock of this process, and not by the cluster's time."""
        self._due_jobs = DueTasks(self._rows, self._around, OwnTime(self._around))

    def plan(self, wanted: int, out: Exchanged[TaskJob]) -> Steps[Plan]:
        if any(one.job.record.is_counted for one in self.ended):
            yield from self._lower_counts(out)
        if not wanted:
            return Plan([self.commit([], out)], 0)
        if self._may_be_held:
            yield from obey_hold(self._rows)
            self._may_be_held = False
        needs_jobs = self._expects_wakeups or len(self._ahead.rows) < wanted
        if self._ahead.is_stale or (needs_jobs and not self._subqueues.pending):
            yield from self._look(wanted)
        return (yield from self.plan_ahead(wanted, out))

    def take_turns(self, turns: Turns[TaskJob], block_rows: int) -> None:
        """Let `turns` call `look_ahead` and `plan_ahead` in place of `plan`, for blocks of this size."""
        self.turns, self._ahead.block_rows_max, self._may_be_held = turns, block_rows, False

    @property
    def offered(self) -> int:
        """The number of ready jobs and subqueues that were read ahead."""
        return len(self._ahead.rows) + len(self._subqueues.pending)

    @property
    def offers_subqueues(self) -> bool:
        """Whether subqueues were read ahead. Each can have several jobs."""
        return bool(self._subqueues.pending)

    @property
    def has_more(self) -> bool:
        """Whether jobs are probably left after the last plan."""
        return self._has_more or bool(self.offered)

    @property
    def needs_look(self) -> bool:
        """Whether `look_ahead` must precede the next claim."""
        return self._ahead.is_stale or not self.offered

    def is_older(self, surveys: int) -> bool:
        """Whether the last look is this many intervals of surveys old, or has become useless."""
        return self._ahead.is_older(surveys)

    def offers(self) -> dict[str, Offer]:
        """Return the waiting jobs that were read ahead, by the IDs of their tenants. Shared jobs have the ID "".

        For a queue of tenants, the result is empty unless the source reads the jobs of each tenant separately.
        """
        has_more = self._has_more or self.offers_subqueues
        return {"": Offer(self.offered, has_more)} if self.offered or has_more else {}

    def has_freed_limits(self, offers: Mapping[str, Offer]) -> bool:
        """Whether an ending can let a job of a tenant start that is not among the `offers`."""
        records = [one.job.record for one in self.ended]
        return any(record.is_counted and tasks.tenant_in(record.id) not in offers for record in records)

    def look_at_each(self, block_rows: int, out: Exchanged[TaskJob]) -> Steps[None]:
        """Read at least this many jobs of each tenant ahead."""
        return self.look_ahead(out)

    def plan_shares(self, shares: Mapping[str, int], out: Exchanged[TaskJob]) -> Steps[Plan]:
        """As `plan_ahead`, with a number of slots for each tenant."""
        return self.plan_ahead(sum(shares.values()), out)

    def catch_up(self) -> Steps[None]:
        """Make the next due jobs ready, while the source `is_behind`."""
        timed = (yield from self._rows.front(self._rows.timed, 1)).rows
        self.is_behind = False
        if timed and timed[0][0] != self._rows.pause_key:
            yield from self._due_jobs.move(timed)
            self.is_behind = self._due_jobs.has_more

    def drop_rest(self, slots: int) -> None:
        """Forget the rest of a block that cannot fill these slots, if the next block can."""
        if self._has_more and len(self._ahead.rows) < slots:
            self._ahead.rows.clear()

    def look_ahead(self, out: Exchanged[TaskJob]) -> Steps[None]:
        """Read the next block."""
        return self._look_ahead(self._ahead.block_rows_max, out)

    def _look_ahead(self, block_rows: int, out: Exchanged[TaskJob]) -> Steps[None]:
        if any(one.job.record.is_counted for one in self.ended):
            yield from self._lower_counts(out)
        self.has_wasted |= bool(self._ahead.rows)
        yield from self._look(block_rows)

    def on_failure(self) -> None:
        """Note that a request of `look_ahead`, `plan_ahead` or a commit has failed."""

    def plan_ahead(self, wanted: int, out: Exchanged[TaskJob]) -> Steps[Plan]:
        """Plan the claim of up to `wanted` of the jobs that were read ahead."""
        slots = self._slots_of_subqueues(wanted, len(self._ahead.rows))
        subqueues, self._subqueues.pending = self._subqueues.pending[:slots], self._subqueues.pending[slots:]
        visits = yield from self._subqueues.visit_all(subqueues, slots)
        of_subqueues = sum([len(visit.waiting) for visit in visits])
        ready = self._ahead.take(wanted - of_subqueues)
        commits = [
            self._subqueues.claim(subqueue, visit, out.jobs) for subqueue, visit in zip(subqueues, visits, strict=True)
        ]
        has_more = self._has_more or self._subqueues.pending or any(visit.has_more for visit in visits)
        return Plan([*commits, self.commit(ready, out)], wanted if has_more else of_subqueues + len(ready))

    def _slots_of_subqueues(self, wanted: int, ready: int) -> int:
        return max(int(wanted / 2 + self._around.random()), wanted - ready)

    def upkeep(self, report: Report) -> list[Steps[None]]:
        return [self._renewals(report), self._schedules.keep_ticking(report)]

    def _renewals(self, report: Report) -> Steps[None]:
        return self._lease.keep_alive(report, lambda: self._held.find_taken(self.on_taken))

    def tick(self) -> Steps[None]:
        yield from self._schedules.tick()

    def close(self) -> Steps[None]:
        yield from super().close()
        yield from self._lease.end()

    def _lower_counts(self, out: Exchanged[TaskJob]) -> Steps[None]:
        """Store the endings first, so that the visits see the lower counts."""
        self._expects_wakeups = True
        yield from self.commit([], out)

    def _look(self, wanted: int) -> Steps[None]:
        rows = self._rows
        reads: list[Steps[Any]] = [self._read_ready(wanted), rows.front(rows.timed, 1)]
        reads += [rows.all_rows(rows.workers), self._subqueues.look()]
        ready, timed, workers, wakeups = yield from concurrently(reads)
        if timed.rows and timed.rows[0][0] == rows.pause_key:
            self._rest_while(timed.condition)
            return
        self._due_ms = yield from self._due_jobs.move(timed.rows)
        has_moved = yield from self._held.recover({key for key, _, _ in workers})
        has_moved |= self._due_ms <= self._around.now_ms()
        if (yield from self._changes.to_ready(workers, self._subqueues.pending)):
            ready, has_moved = (yield from self._read_ready(wanted)), True
        self._further = [timed.condition, *self._due_jobs.conditions, *self._of_workers(workers), *wakeups]
        yield from self._keep(ready, has_moved=has_moved)

    def _read_ready(self, wanted: int) -> Steps[Page]:
        front = yield from self._rows.front(self._rows.ready, self._ahead.choose(wanted))
        return Page(front.rows, front.position, [front.condition])

    def _of_workers(self, workers: Sequence[ScanRow]) -> list[CheckRange]:
        """The conditions that hold until a job can have lost its worker."""
        return [unchanged(self._rows.workers, workers)]

    def _block_of(self, ready: Sequence[ScanRow]) -> list[ScanRow]:
        return self._ahead.block_of(ready)

    def _keep(self, ready: Page, *, has_moved: bool) -> Steps[None]:
        self._ahead.keep(self._block_of(ready.rows))
        self._has_more = has_moved or ready.position is not None or len(ready.rows) > len(self._ahead.rows)
        self._expects_wakeups = has_moved or bool(self._subqueues.pending)
        block = self._ahead.take(len(self._ahead.rows))
        self._ahead.rows = yield from self._changes.without_misplaced(block)
        self._expects_wakeups |= len(self._ahead.rows) < len(block)
        self._conditions = [*ready.conditions, *self._further][:CONDITIONS_MAX]
        self.is_drained = not (ready.rows or self._expects_wakeups)

    def _rest_while(self, condition: CheckRange) -> None:
        """Forget the jobs that were read ahead, and let `watch` wait for the end of a pause or another condition."""
        self._ahead.fill([])
        self._subqueues.pending.clear()
        self._conditions, self._due_ms = [condition], inf
        self._has_more, self.is_drained = False, True

    def _acknowledgement(self, job: TaskJob, result: bytes | None) -> Sequence[AtomicOperation]:
        return [end_of_hold(self._rows, job), *completion(self._rows, self._known[job.record.task], job.record, result)]

    def _claim(self, ready: list[ScanRow], further: list[AtomicOperation]) -> Steps[list[TaskJob] | None]:
        jobs = yield from self._held.claim(ready, further)
        if jobs is None:
            unclaimed = ready + self._ahead.take(len(self._ahead.rows))
            if not (yield from self._held.drop_cancelled(unclaimed)):
                self._ahead.lose()
                self.has_wasted = True
        return jobs

    def _end(self, job: TaskJob, ending: Ending) -> Steps[None]:
        return self._held.end(job, ending)

    def _forget(self, job: TaskJob) -> None:
        self._held.forget(job)
