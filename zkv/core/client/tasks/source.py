"""A queue of tasks as the source of a worker's jobs."""

from collections.abc import Sequence
from math import inf
from typing import Any

from zkv.core.client.concurrent_steps import concurrently
from zkv.core.client.durations import Duration
from zkv.core.client.queues.endings import Ending
from zkv.core.client.queues.rows import unchanged
from zkv.core.client.queues.settings import Surroundings, lease_ms
from zkv.core.client.queues.source import Exchanged, Plan, Report, Source
from zkv.core.client.queues.task_rows import TaskRows
from zkv.core.client.scan import ScanRow
from zkv.core.client.steps import Steps
from zkv.core.client.tasks.changed_limits import ChangedLimits, limits_digest
from zkv.core.client.tasks.cluster_time import ClusterTime, OwnTime
from zkv.core.client.tasks.dates import DueTasks
from zkv.core.client.tasks.held import HeldTasks, TaskJob, WorkerLease, completion, end_of_hold
from zkv.core.client.tasks.options import LEASE_S, TaskOptions
from zkv.core.client.tasks.schedules import Schedules
from zkv.core.client.tasks.subqueues import Subqueues
from zkv.core.formats import tasks
from zkv.core.shard.atomic_batch import AtomicOperation, CheckRange
from zkv.core.shard.waiting.messages import CONDITIONS_MAX
from zkv.errors import InvalidRequest


class TaskSource(Source[TaskJob]):
    """Claims the jobs of the `known` tasks. Subqueues and ready jobs each get half the slots if both need them.

    Idle workers share a line only if they know the same tasks, because the first one watches for all of them.
    """

    def __init__(self, rows: TaskRows, known: Sequence[TaskOptions], around: Surroundings, lease: WorkerLease) -> None:
        self._known = {options.name: options for options in known}
        super().__init__(rows, around, rows.waiters + tasks.digest_of(repr(sorted(self._known))).encode())
        self._rows = rows
        self._lease = lease
        self._held = HeldTasks(rows, self._known, around, lease)
        self._changes = ChangedLimits(rows, self._known, around)
        self._subqueues = Subqueues(rows, known, around, self._held, self._changes)
        time = ClusterTime(around)
        self._due_jobs = DueTasks(rows, around, time)
        self._schedules = Schedules(rows, known, around, time)
        self._has_more = False  # the queue can have ready jobs beyond those that were read ahead
        self._expects_wakeups = False

    def trust_own_clock(self) -> None:
        """Judge dates by the clock of this process, and not by the cluster's time."""
        self._due_jobs = DueTasks(self._rows, self._around, OwnTime(self._around))

    def plan(self, wanted: int, out: Exchanged[TaskJob]) -> Steps[Plan]:
        if any(one.job.record.is_counted for one in self.ended):
            self._expects_wakeups = True
            yield from self.commit([], out)  # first, so that the visits see the lower counts
        if not wanted:
            return Plan([self.commit([], out)], 0)
        needs_jobs = self._expects_wakeups or len(self._ahead.rows) < wanted
        if self._ahead.is_stale or (needs_jobs and not self._subqueues.pending):
            yield from self._look(wanted)
        slots = max(int(wanted / 2 + self._around.random()), wanted - len(self._ahead.rows))
        subqueues, self._subqueues.pending = self._subqueues.pending[:slots], self._subqueues.pending[slots:]
        visits = yield from self._subqueues.visit_all(subqueues, slots)
        of_subqueues = sum([len(visit.waiting) for visit in visits])
        ready = self._ahead.take(wanted - of_subqueues)
        commits = [
            self._subqueues.claim(subqueue, visit, out.jobs) for subqueue, visit in zip(subqueues, visits, strict=True)
        ]
        has_more = self._has_more or self._subqueues.pending or any(visit.has_more for visit in visits)
        return Plan([*commits, self.commit(ready, out)], wanted if has_more else of_subqueues + len(ready))

    def upkeep(self, report: Report) -> list[Steps[None]]:
        renewals = self._lease.keep_alive(report, lambda: self._held.find_taken(self.on_taken))
        return [renewals, self._schedules.keep_ticking(report)]

    def tick(self) -> Steps[None]:
        yield from self._schedules.tick()

    def close(self) -> Steps[None]:
        yield from super().close()
        yield from self._lease.end()

    def _look(self, wanted: int) -> Steps[None]:
        rows = self._rows
        reads: list[Steps[Any]] = [rows.front(rows.ready, self._ahead.choose(wanted)), rows.front(rows.timed, 1)]
        reads += [rows.all_rows(rows.workers), self._subqueues.look()]
        ready, timed, workers, wakeups = yield from concurrently(reads)
        if timed.rows and timed.rows[0][0] == rows.pause_key:
            self._rest_while(timed.condition)
            return
        self._due_ms = yield from self._due_jobs.move(timed.rows)
        has_moved = yield from self._held.recover({key for key, _, _ in workers})
        has_moved |= self._due_ms <= self._around.now_ms()
        if (yield from self._changes.to_ready(workers, self._subqueues.pending)):
            ready, has_moved = (yield from rows.front(rows.ready, self._ahead.choose(wanted))), True
        self._ahead.fill(ready.rows)
        self._has_more = has_moved or ready.position is not None or len(ready.rows) > len(self._ahead.rows)
        self._expects_wakeups = has_moved or bool(self._subqueues.pending)
        self._ahead.rows = yield from self._changes.without_misplaced(self._ahead.take(len(self._ahead.rows)))
        conditions = [ready.condition, timed.condition, *self._due_jobs.conditions, unchanged(rows.workers, workers)]
        self._conditions = [*conditions, *wakeups][:CONDITIONS_MAX]
        self.is_drained = not (ready.rows or self._expects_wakeups)

    def _rest_while(self, is_paused: CheckRange) -> None:
        """Forget the jobs that were read ahead, and let `watch` wait for the end of the pause."""
        self._ahead.fill([])
        self._subqueues.pending.clear()
        self._conditions, self._due_ms = [is_paused], inf
        self._has_more, self.is_drained = False, True

    def _acknowledgement(self, job: TaskJob, result: bytes | None) -> Sequence[AtomicOperation]:
        return [end_of_hold(self._rows, job), *completion(self._rows, self._known[job.record.task], job.record, result)]

    def _claim(self, ready: list[ScanRow], further: list[AtomicOperation]) -> Steps[list[TaskJob] | None]:
        jobs = yield from self._held.claim(ready, further)
        if jobs is None:
            unclaimed = ready + self._ahead.take(len(self._ahead.rows))
            if not (yield from self._held.drop_cancelled(unclaimed)):
                self._ahead.lose()
        return jobs

    def _end(self, job: TaskJob, ending: Ending) -> Steps[None]:
        return self._held.end(job, ending)

    def _forget(self, job: TaskJob) -> None:
        self._held.forget(job)


def task_sources(
    app: str,
    known: Sequence[TaskOptions],
    queues: Sequence[str],
    around: Surroundings,
    *,
    host: str,
    pid: int,
    slots: int,
    lease_s: Duration = LEASE_S,
) -> list[TaskSource]:
    """Return the sources of one worker. It runs each known task in each queue, because a deployment can move a task.

    `host`, `pid` and `slots` are for operators.
    """
    by_tag: dict[str, TaskOptions] = {}
    for options in known:
        if (other := by_tag.setdefault(options.tag, options)) is not options:
            what = f"the names of the tasks {other.name} and {options.name} have the same hash"
            raise InvalidRequest(what, advice="rename one of them")
    name, sources = around.token_bytes(8).hex(), []
    for queue in dict.fromkeys(queues):
        rows = TaskRows(app, queue)
        schedules = [one.schedule.digest for one in known if one.schedule is not None and one.queue == queue]
        worker = tasks.Worker(
            host,
            pid,
            slots,
            around.wall_ms(),
            schedules,
            tasks.packed_tags(list(by_tag)),
            obeys_pause=True,
            limits=limits_digest(known),
        )
        lease = WorkerLease(rows, around, name, worker, lease_ms(lease_s))
        sources.append(TaskSource(rows, known, around, lease))
    return sources
