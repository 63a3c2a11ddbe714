"""Limits by key: which subqueues have a wakeup, and how many of their jobs may start (rule 81).

A subqueue with waiting jobs always has a wakeup, a counted job whose end gives it one, or a timer that does. So a
worker deletes the wakeup of a subqueue that is at a limit, and nobody reads that subqueue meanwhile.
"""

from collections.abc import Iterable, Sequence
from typing import Final, NamedTuple

from zkv.core.apps.queues.rows import Span
from zkv.core.apps.queues.settings import Surroundings
from zkv.core.apps.queues.task_rows import TaskRows
from zkv.core.apps.tasks.changed_limits import ChangedLimits
from zkv.core.apps.tasks.held import HeldTasks, TaskJob
from zkv.core.apps.tasks.options import TaskOptions
from zkv.core.apps.tasks.rates import put_window, recent_starts
from zkv.core.client import operations as ops
from zkv.core.client.concurrent_steps import concurrently
from zkv.core.client.operations import VersionedValue
from zkv.core.client.scan import ScanRow
from zkv.core.client.steps import Steps, result_of
from zkv.core.formats import tasks
from zkv.core.shard.atomic_batch import AtomicOperation, CheckRange, CheckVersion
from zkv.core.shard.commands import Delete, Put

WAKEUPS_AT_A_TIME: Final = 64


class Visit(NamedTuple):
    """The `waiting` jobs of a subqueue that may start, and the `operations` that keep its limits in their claim.

    `has_more`: further jobs could start if the worker had slots for them.
    """

    waiting: Sequence[ScanRow]
    operations: list[AtomicOperation]
    has_more: bool = False


class Subqueues:
    """Visits the subqueues of the known tasks in a cycle. `pending` has the next ones, in a random order."""

    def __init__(
        self,
        rows: TaskRows,
        known: Iterable[TaskOptions],
        around: Surroundings,
        held: HeldTasks,
        changes: ChangedLimits,
    ) -> None:
        self.pending: list[str] = []
        self._rows = rows
        self._by_tag = {options.tag: options for options in known}
        self._around = around
        self._held = held
        self._changes = changes
        self._newest = -1  # the highest version that was seen in a subqueue with a concurrency of 1
        self._needs_search = True  # a hint: the next job of such a subqueue is newer than the last search
        self._position = rows.wakeups.start
        self._contended: set[str] = set()  # subqueues whose last claim has failed

    def look(self) -> Steps[list[CheckRange]]:
        """Fill `pending` if it is empty. If there is no wakeup, return conditions that hold until there is one."""
        if not self.pending and self._position != self._rows.wakeups.start:
            yield from self._read_wakeups(self._position)
        return [] if self.pending else (yield from self._read_wakeups(self._rows.wakeups.start))

    def _read_wakeups(self, first: bytes) -> Steps[list[CheckRange]]:
        wakeups, conditions = self._rows.wakeups, []
        start: bytes | None = first
        while start is not None and not self.pending:
            front = yield from self._rows.front(
                Span(start, wakeups.end), min(WAKEUPS_AT_A_TIME, self._around.page_rows)
            )
            conditions.append(front.condition)
            subqueues = [key[len(wakeups.start) :].decode(errors="replace") for key, _, _ in front.rows]
            self.pending = [subqueue for subqueue in subqueues if subqueue[: tasks.TAG_DIGITS] in self._by_tag]
            for subqueue, (_, version, _) in zip(subqueues, front.rows, strict=True):
                self._note_version(subqueue, version)
            start = None if front.position is None else self._next_known(front.position)
        self.pending.sort(key=lambda _: self._around.random())
        self._position = start or wakeups.start
        if not self.pending:
            self._contended.clear()
        return conditions

    def _next_known(self, position: bytes) -> bytes | None:
        """Skip the wakeups of unknown tasks, of which there can be many."""
        prefixes = [self._rows.key(tasks.WAKEUP, tag) for tag in self._by_tag]
        return min([max(one, position) for one in prefixes if one >= position[: len(one)]], default=None)

    def _note_version(self, subqueue: str, version: int) -> None:
        options = self._by_tag.get(tasks.tag_in(subqueue))
        if options is not None and options.concurrency == 1:
            self._newest = max(self._newest, version)

    def visit_all(self, subqueues: Sequence[str], slots: int) -> Steps[list[Visit]]:
        """Share the slots among these subqueues. Older jobs that still wait among the ready ones join them first."""
        if not subqueues:
            return []
        if self._needs_search:
            yield from self._changes.search(self._newest)
            self._needs_search = False
        return (yield from concurrently([self.visit(subqueue, slots // len(subqueues)) for subqueue in subqueues]))

    def visit(self, subqueue: str, slots: int) -> Steps[Visit]:
        """Read a subqueue, and plan the claim of up to `slots` jobs.

        The records are read last. So a job that arrives or returns later changes a version that the plan requires.
        """
        rows, options = self._rows, self._by_tag[tasks.tag_in(subqueue)]
        wakeup_key, count_key, window_key = keys = [
            rows.key(one, subqueue) for one in (tasks.WAKEUP, tasks.COUNT, tasks.WINDOW)
        ]
        wakeup, count, window = yield from concurrently(
            [result_of(ops.get_entry(key, table=rows.table)) for key in keys]
        )
        if wakeup is None:
            return Visit((), [])
        running = 0 if count is None else int(count.value)
        operations: list[AtomicOperation] = [CheckVersion(count_key, _version(count))]
        if options.concurrency is not None:
            slots = min(slots, options.concurrency - running)
            if slots <= 0:
                return Visit((), [*operations, Delete(wakeup_key)])
        if options.rate is not None:
            starts = yield from recent_starts(rows, window_key, window, options.rate)
            slots = min(slots, options.rate.jobs - sum([jobs for _, jobs in starts]))
            if slots <= 0:
                timer = Put(rows.timed_key(starts[0][0] + options.rate.period_ms, subqueue), b"")
                return Visit((), [timer, Delete(wakeup_key)])
        front = yield from rows.front(rows.subqueue(subqueue), slots + 1)
        waiting = front.rows[:slots]
        if options.concurrency == 1 and waiting:
            are_new = [version > self._changes.searched_for(subqueue) for _, version, _ in front.rows]
            self._needs_search |= len(are_new) == 1 or any(are_new)
            if are_new[0]:
                self._note_version(subqueue, waiting[0][1])
                return Visit((), [], has_more=True)
        started = sum([self._held.has_attempts(rows.record(row)) for row in waiting])
        if started and options.rate is not None:
            operations.append(put_window(window_key, window, tasks.Window(options.rate.period_ms, started, starts)))
        if started and options.concurrency is not None:
            running += started
            operations.append(Put(count_key, b"%d" % running))
        if running == options.concurrency:
            return Visit(waiting, [*operations, Delete(wakeup_key)])
        has_more = len(front.rows) > slots or front.position is not None
        if has_more or (waiting and subqueue in self._contended):  # steady producers must not fail each claim
            return Visit(waiting, operations, has_more)
        if count is not None and not running:
            operations.append(Delete(count_key))
        return Visit(waiting, [*operations, Delete(wakeup_key, wakeup.version)])

    def claim(self, subqueue: str, visit: Visit, jobs: list[TaskJob]) -> Steps[None]:
        """Commit a visit, and add its jobs to the list. Each has its own batch, so a lost race harms no other."""
        if not visit.operations:
            return
        claimed = yield from self._held.claim(visit.waiting, visit.operations)
        if claimed is None:
            self._contended.add(subqueue)
            yield from self._held.drop_cancelled(visit.waiting)
        else:
            self._contended.discard(subqueue)
            jobs += claimed


def _version(row: VersionedValue | None) -> int:
    return 0 if row is None else row.version
