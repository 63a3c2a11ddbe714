"""Moves waiting jobs between the ready ones and the subqueues when a task gains or loses its limits (rule 91).

The producer's code decides where a job waits at first. The key of a waiting record ends with a version of the shard,
and a move keeps that end. So a moved job has its place among the jobs that were queued in the other way.
"""

from collections.abc import Iterable, Mapping, Sequence

from msgspec.structs import replace

from zkv.core.apps.queues.rows import Record, Span
from zkv.core.apps.queues.settings import Surroundings
from zkv.core.apps.queues.task_rows import TaskRows
from zkv.core.apps.tasks.options import TaskOptions
from zkv.core.client import operations as ops
from zkv.core.client.concurrent_steps import concurrently
from zkv.core.client.scan import ScanRow
from zkv.core.client.steps import Steps, result_of
from zkv.core.formats import tasks
from zkv.core.shard.atomic_batch import AtomicOperation, appended_key
from zkv.core.shard.commands import Delete, Put


def limits_digest(known: Iterable[TaskOptions]) -> str:
    """Workers with the same digest agree on which jobs wait in subqueues."""
    return tasks.digest_of(repr(sorted([options.name for options in known if not options.has_limits])))


class ChangedLimits:
    """Up to the version `searched`, no ready job is left whose task has a concurrency of 1."""

    def __init__(self, rows: TaskRows, known: Mapping[str, TaskOptions], around: Surroundings) -> None:
        self.searched = -1
        self._rows = rows
        self._known = known
        self._around = around
        self._digest = limits_digest(known.values())
        self._serial = {name for name, options in known.items() if options.concurrency == 1}
        self._unlimited_tags = {options.tag for options in known.values() if not options.has_limits}
        self._workers: list[bytes] | None = None  # their keys at the last call of `to_ready`

    def without_misplaced(self, ready: Sequence[ScanRow]) -> Steps[list[ScanRow]]:
        """Move aside the jobs of unknown tasks and of tasks with limits. Return the other records."""
        kept, misplaced = [], []
        for row in ready:
            options = self._known.get(self._rows.record(row).task)
            if options is None or options.has_limits:
                misplaced.append(row)
            else:
                kept.append(row)
        yield from self._to_subqueues(misplaced)
        return kept

    def search(self, version: int) -> Steps[None]:
        """Raise `searched` to this version. A worker reads each ready record once for that."""
        yield from self._search(self._rows.ready, self.searched, version)
        self.searched = max(self.searched, version)

    def searched_for(self, subqueue: str) -> int:
        """The version up to which no ready job is left that belongs in this subqueue."""
        return self.searched

    def _search(self, ready: Span, searched: int, version: int) -> Steps[None]:
        rows = self._rows
        start: bytes | None = appended_key(ready.start, searched + 1)
        end = appended_key(ready.start, version + 1)
        while start is not None and start < end:
            front = yield from rows.front(Span(start, end), self._around.page_rows)
            if (yield from self._to_subqueues([row for row in front.rows if rows.record(row).task in self._serial])):
                start = front.position

    def to_ready(self, workers: Sequence[ScanRow], woken: Sequence[str]) -> Steps[bool]:
        """Empty the subqueues of tasks without limits, and return whether they had jobs.

        While one of the `workers` would move these jobs back, they stay, and are claimed from their subqueues.
        """
        rows, has_moved, keys = self._rows, False, [key for key, _, _ in workers]
        if keys == self._workers and not any(one[: tasks.TAG_DIGITS] in self._unlimited_tags for one in woken):
            return False
        if all(rows.decode(key, value, tasks.Worker).limits == self._digest for key, _, value in workers):
            has_moved = any((yield from concurrently([*map(self._empty, sorted(self._unlimited_tags))])))
        self._workers = keys
        return has_moved

    def _empty(self, tag: str) -> Steps[bool]:
        rows, has_moved = self._rows, False
        span = rows.subqueues_of(tag)
        start: bytes | None = span.start
        while start is not None:
            front = yield from rows.front(Span(start, span.end), self._around.moved_jobs)
            has_moved |= bool(front.rows)
            if not front.rows or (yield from self._move(front.rows, [""] * len(front.rows))):
                start = front.position
        return has_moved

    def _to_subqueues(self, ready: Sequence[ScanRow]) -> Steps[bool]:
        for first in range(0, len(ready), self._around.moved_jobs):
            some = ready[first : first + self._around.moved_jobs]
            subqueues = yield from concurrently([self._subqueue_of(self._rows.record(row)) for row in some])
            if not (yield from self._move(some, subqueues)):
                return False
        return True

    def _subqueue_of(self, record: Record) -> Steps[str]:
        rows, options, data = self._rows, self._known.get(record.task), record.data
        tenant_id, label = tasks.tenant_in(record.id), rows.label_of(record.task)
        if options is None or options.key_in is None:
            return tenant_id + tasks.subqueue_of(label, "")
        if data is None:
            data = rows.data_in((yield from result_of(ops.get(rows.body_key(record.id), table=rows.table))) or b"")
        return tenant_id + tasks.subqueue_of(label, options.key_in(data))

    def _move(self, waiting: Sequence[ScanRow], subqueues: Sequence[str]) -> Steps[bool]:
        """Move each record to its subqueue. Return False, and move none, if one of them has changed."""
        rows, moves = self._rows, list[AtomicOperation]()
        for row, subqueue in zip(waiting, subqueues, strict=True):
            record = rows.record(row)
            moved, place = replace(record, subqueue=subqueue), row[0].removeprefix(rows.line_of(record))
            key = rows.line_of(moved) + place.removesuffix(record.nonce) + record.nonce  # no other job has it
            moves += [Delete(row[0], row[1]), Put(key, moved.encode())]
            moves += rows.wakeup(subqueue)
        return (yield rows.batch(*moves)) is not None
