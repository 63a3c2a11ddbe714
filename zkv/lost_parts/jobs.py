"""Repairs work queues, in which each job needs a body and one record.

A job without a body is deleted. A body without a record becomes a dead letter, because its state is unknown. That of a
task is deleted instead, because only the record had the name and the key of the task.
"""

from collections import Counter
from collections.abc import Callable, Iterator, Sequence
from functools import partial
from typing import Final, NamedTuple

from zkv.core.apps.queues.held_job import dead_letter
from zkv.core.apps.queues.rows import QueueRows, Record, name_of
from zkv.core.apps.queues.task_rows import TaskRows, rows_of
from zkv.core.client.concurrent_steps import concurrently
from zkv.core.client.read_views.ranges import first_bytes, live_pages, take_snapshot
from zkv.core.client.scan import ScanRow
from zkv.core.client.steps import Steps
from zkv.core.formats import apps, queues, tasks
from zkv.core.shard.atomic_batch import AtomicOperation, CheckVersion
from zkv.core.shard.commands import Delete, Increment
from zkv.core.shardmap.key_groups import group_end, group_start
from zkv.core.shardmap.partitioner import after_prefix
from zkv.errors import InvalidRequest
from zkv.lost_parts.losses import Loss, Report, attempts, has_key

STATE_LOST: Final = "a recovery has lost the state of this job; it may have run"
_LAYOUT: Final = queues.QueueLayout()
_AT_ONCE: Final = 100
_LATE_MS: Final = 1_000  # a delayed job keeps its key if it is due at most this much too late


class _Repair(NamedTuple):
    operations: Sequence[AtomicOperation]
    sentence: str = ""


def repair_queues(table: str, losses: Sequence[Loss], wall_ms: Callable[[], int], report: Report) -> Steps[None]:
    """Repair the queues of a table that had rows in the ranges."""
    prefixes: set[bytes] = set()
    for loss in losses:
        start, end = group_start(loss.start, queues.DELIMITER), loss.end and group_end(loss.end, queues.DELIMITER)
        prefixes |= yield from live_pages(table, start, end).prefixes(partial(_queue_prefix, loss))
    for prefix in sorted(prefixes):
        if (rows := _queue_at(table, prefix)) is None:
            continue
        if has_key(losses, prefix + queues.CLOCK):
            yield from _delay_anew(rows, wall_ms)
        yield from _repair_queue(rows, prefix, wall_ms, report)


def _queue_prefix(loss: Loss, key: bytes, value: bytes) -> bytes:
    """Rows of other programs can look like bodies. So a body shows a queue only if its records can be lost."""
    prefix = queues.prefix_of(key)
    if apps.kind_of(key) == apps.QUEUE or _LAYOUT.is_record(key, value):
        return prefix
    records = prefix + queues.DEAD, after_prefix(prefix + queues.TIMED)
    return prefix if queues.OF_QUEUE.fullmatch(key) and loss.overlaps(*records) else b""


def _queue_at(table: str, prefix: bytes) -> QueueRows | None:
    """Return the queue with this prefix, or None if no queue can have it."""
    app = apps.app_of(prefix) if table == apps.TABLE else ""
    partition = apps.partition_of(prefix) if app else ""
    try:
        name = name_of(prefix).removeprefix(apps.queues_prefix(partition or app)).decode()
        rows = rows_of(table, name, app, partition)
    except InvalidRequest, UnicodeDecodeError:
        return None
    return rows if rows.body_key("") == prefix + queues.BODY else None


def _delay_anew(rows: QueueRows, wall_ms: Callable[[], int]) -> Steps[None]:
    """A lost clock begins again at 0. So delay the jobs again, until the times of day in their records."""
    pages = live_pages(rows.table, *rows.timed)
    while page := (yield from pages.next()):
        began_ms = wall_ms() - (yield from rows.read_now_ms())
        for key, version, value in page:
            if not _LAYOUT.is_record(key, first_bytes(value)):
                continue
            record = rows.record((key, version, first_bytes(value)))
            ready_ms = max(record.ready_ms or 0, wall_ms())
            if record.ready_ms is not None and began_ms + rows.due_ms(key) > ready_ms + _LATE_MS:
                delayed = yield from _delayed(rows, key, record, max(ready_ms - wall_ms(), 1))
                yield rows.batch(Delete(key, version), *delayed)


def _delayed(rows: QueueRows, key: bytes, record: Record, delay_ms: int) -> Steps[Sequence[AtomicOperation]]:
    if isinstance(rows, TaskRows) and (dated := rows.dated(key)):
        return rows.to_date(record, dated, (yield from rows.now_ms()), delay_ms)
    return (yield from rows.enqueue(record, delay_ms))


def _repair_queue(rows: QueueRows, prefix: bytes, wall_ms: Callable[[], int], report: Report) -> Steps[None]:
    """Repair what a snapshot shows, until one shows no fault. A repair fails if a worker has moved its job."""
    for _ in attempts(f"queue {rows.name}"):
        survey = _Survey(rows, prefix)
        snapshot = yield from take_snapshot(rows.table, prefix)
        pages = snapshot.pages(prefix)
        while page := (yield from pages.next()):
            for key, version, value in page:
                survey.add((key, version, first_bytes(value)))
        yield from snapshot.close()
        repairs = [*survey.of_tasks(rows)] if isinstance(rows, TaskRows) else [*survey.of_plain_jobs(wall_ms())]
        if not repairs:
            break
        yield from _apply_all(rows, repairs, report)
    if isinstance(rows, TaskRows):  # a needless wakeup does no harm
        yield from _apply_all(rows, [_Repair(rows.wakeup(one)) for one in sorted(survey.waiting)], report)


def _apply_all(rows: QueueRows, repairs: Sequence[_Repair], report: Report) -> Steps[None]:
    def apply(repair: _Repair) -> Steps[None]:
        if (yield rows.batch(*repair.operations)) is not None and repair.sentence:
            report(repair.sentence)

    for first in range(0, len(repairs), _AT_ONCE):
        yield from concurrently([*map(apply, repairs[first : first + _AT_ONCE])])


class _Survey:
    """Pairs the records of a queue with their bodies, which come first. `waiting` has the subqueues with jobs."""

    def __init__(self, rows: QueueRows, prefix: bytes) -> None:
        self.waiting: set[str] = set()
        self._rows = rows
        self._prefix = prefix
        self._nonce_bytes = tasks.NONCE_BYTES if isinstance(rows, TaskRows) else 0
        self._lone_bodies: dict[tuple[str, bytes], int] = {}  # their versions, by id and nonce
        self._lone_records: list[tuple[Delete, Record]] = []
        self._unindexed: dict[bytes, int] = {}  # the versions of dated records that have no index row
        self._leases: dict[bytes, int] = {}
        self._cancels: dict[bytes, int] = {}
        self._uncounted: Counter[str] = Counter()  # what the stored count of each subqueue lacks

    def add(self, row: ScanRow) -> None:
        """Take the next row of the queue."""
        key, version, value = row
        rest = key.removeprefix(self._prefix)
        if rest.startswith(queues.BODY) and queues.OF_QUEUE.fullmatch(key):
            self._lone_bodies[rest.removeprefix(queues.BODY).decode(), value[: self._nonce_bytes]] = version
        elif _LAYOUT.is_record(key, value):
            record = self._rows.record(row)
            if self._lone_bodies.pop((record.id, record.nonce), None) is None:
                self._lone_records.append((Delete(key, version), record))
            self._uncounted[record.subqueue] += record.is_counted
            if rest.startswith(tasks.SUBQUEUES):
                self.waiting.add(record.subqueue)
            if isinstance(self._rows, TaskRows) and self._rows.dated(key):
                self._unindexed[key] = version
        elif rest.startswith(tasks.DATES):
            self._unindexed.pop(self._rows.timed.start + value, None)
        elif rest.endswith(queues.LEASE):
            self._leases[key] = version
        elif rest.startswith(tasks.CANCEL):
            self._cancels[key] = version
        elif rest.startswith(tasks.COUNT) and isinstance(self._rows, TaskRows):
            self._uncounted[rest.removeprefix(tasks.COUNT).decode()] -= int(value)

    def of_plain_jobs(self, wall_ms: int) -> Iterator[_Repair]:
        """The repairs of a plain queue. Each ends the lease, with which a worker could still write a record."""
        rows = self._rows
        for deletion, record in self._lone_records:
            yield _Repair([deletion, self._end_of_lease(record.id)], self._deleted(record.id, "value"))
        for (job, _), version in self._lone_bodies.items():
            letter = dead_letter(rows, Record(job), STATE_LOST, wall_ms)
            unchanged = CheckVersion(rows.body_key(job), version), CheckVersion(letter.key, 0)
            sentence = f"Made {self._name(job)} a dead letter: it has lost its state."
            yield _Repair([*unchanged, self._end_of_lease(job), letter], sentence)

    def of_tasks(self, rows: TaskRows) -> Iterator[_Repair]:
        """The repairs of a queue of tasks. Workers change a count together with its records, so its error stays."""
        cancels = dict(self._cancels)
        for deletion, record in self._lone_records:
            if cancels.pop(rows.cancel_key(record.id, record.nonce), None) is None:
                yield _Repair([deletion, *rows.uncount(record)], self._deleted(record.id, "arguments"))
        for key, version in cancels.items():
            yield _Repair([Delete(key, version)])
        for (job, _), version in self._lone_bodies.items():
            yield _Repair([CheckVersion(rows.body_key(job), version), *rows.discard(job)], self._deleted(job, "state"))
        for key, version in self._unindexed.items():
            yield _Repair([CheckVersion(key, version), rows.index_date(key)])
        for subqueue, lacking in self._uncounted.items():
            if lacking:
                yield _Repair([Increment(rows.key(tasks.COUNT, subqueue), lacking), *rows.wakeup(subqueue)])

    def _end_of_lease(self, job: str) -> AtomicOperation:
        key = self._rows.held_key(job) + queues.LEASE
        return Delete(key, self._leases[key]) if key in self._leases else CheckVersion(key, 0)

    def _deleted(self, job: str, part: str) -> str:
        return f"Deleted {self._name(job)}: it has lost its {part}."

    def _name(self, job: str) -> str:
        rows = self._rows
        job = tasks.without_tenant(job) if rows.partition else job
        return f"the job {job} of queue {rows.name} in " + (f"app {rows.app}" if rows.app else f"table {rows.table}")
