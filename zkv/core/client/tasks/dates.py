"""Jobs that are due at a time of day in the cluster (rule 90).

The record of a dated job waits among the delayed ones, at an estimate of its date by the queue's clock. Release 0.6.0
runs, counts and cancels it there. That clock stands still while the cluster is stopped, so present workers go only by
the *index of dates*, which has one row for each such record.
"""

from collections.abc import Sequence
from functools import partial
from math import inf
from typing import Final, NamedTuple

from zkv.core.client import operations as ops
from zkv.core.client.queues.due_jobs import DueJobs
from zkv.core.client.queues.rows import Record
from zkv.core.client.queues.settings import Surroundings, delay_ms
from zkv.core.client.queues.task_rows import TaskRows
from zkv.core.client.scan import ScanRow
from zkv.core.client.steps import Steps, result_of
from zkv.core.client.tasks.cluster_time import ClusterTime
from zkv.core.client.transactions.reads import read_rows
from zkv.core.client.transactions.transaction import TransactionBuffer
from zkv.core.formats import tasks
from zkv.core.shard.atomic_batch import AtomicOperation, CheckRange, PutWithTtl
from zkv.core.shard.commands import Delete, Put

_AGAIN_MS: Final = 1_000  # a corrected estimate is this late, and a worker without the cluster's time waits this long


class _Moment(NamedTuple):
    """A version of the queue's shard, the cluster's time after it, and the queue's time after that."""

    version: int
    cluster_ms: int
    queue_ms: int


class NewDates:
    """Enqueues dated jobs in one queue."""

    def __init__(self, rows: TaskRows, around: Surroundings) -> None:
        self.time = ClusterTime(around)
        self._rows = rows
        self._passed_ms = -1  # no job with a date up to this one waits in the index

    def has_passed(self, date_ms: int, transaction: TransactionBuffer | None) -> Steps[bool]:
        """Whether a job with this date can be ready at once, and overtakes no dated job. Raises InvalidRequest."""
        yield from self.time.compare_if_overdue()
        rows, now_ms = self._rows, self.time.now_ms()
        delay_ms(max(date_ms - now_ms, 0) / 1_000, "the time until `at`")
        if not self.time.is_known or date_ms > now_ms:
            return False
        if transaction is not None and transaction.has_timed(rows.table, rows.dates.start):
            return False
        if date_ms > self._passed_ms:
            first = yield from rows.front(rows.dates, 1)
            self._passed_ms = min([now_ms, *[rows.indexed_ms(key) - 1 for key, _, _ in first.rows]])
        return date_ms <= self._passed_ms

    def enqueue(self, record: Record, date_ms: int) -> Steps[Sequence[AtomicOperation]]:
        """Return the operations that store a record with its date. The caller sends them."""
        return self._writes(record, date_ms, (yield from self._moment()), b"")

    def enqueue_in(self, transaction: TransactionBuffer, record: Record, date_ms: int) -> None:
        """Store a record with its date at the commit of a transaction."""
        writes, name = partial(self._writes, record, date_ms), self._rows.body_key(record.id)
        transaction.write_timed(
            self._rows.table, self._rows.dates.start, self._moment, writes, name=name, subject=record
        )

    def _moment(self) -> Steps[_Moment]:
        """The write gives a version above those of all earlier jobs. Its TTL also logs the clock, as a delay needs."""
        rows = self._rows
        version = yield from result_of(ops.put(rows.order_key, b"", table=rows.table, ttl_s=0.001))
        return _Moment(version, self.time.now_ms(), (yield from rows.now_ms()))

    def _writes(self, record: Record, date_ms: int, moment: _Moment, place: bytes) -> list[Put | PutWithTtl]:
        dated = tasks.dated(date_ms, moment.version, place, record.id)
        return self._rows.to_date(record, dated, moment.queue_ms, date_ms - moment.cluster_ms)


class DueTasks(DueJobs):
    """Makes dated jobs ready too. The `conditions` hold until a job gets an earlier date than all at the last call."""

    _rows: TaskRows

    def __init__(self, rows: TaskRows, around: Surroundings, time: ClusterTime) -> None:
        super().__init__(rows, around)
        self.conditions: list[CheckRange] = []
        self._time = time

    def move(self, timed: Sequence[ScanRow]) -> Steps[float]:
        self.conditions = []
        if not timed:
            return inf
        first = yield from self._rows.front(self._rows.dates, 1)
        self.conditions = [first.condition]
        look_ms = (yield from self._move_dated(self._rows.indexed_ms(first.rows[0][0]))) if first.rows else inf
        date_ms = self._rows.date_ms(timed[0][0])
        if look_ms == -inf and date_ms is not None and date_ms <= self._time.now_ms():
            return look_ms  # many jobs can share a date, and those that are moved next need no new estimates
        return min(look_ms, (yield from super().move(timed)))

    def _move_dated(self, first_ms: int) -> Steps[float]:
        yield from self._time.compare_if_overdue()
        rows, now_ms = self._rows, self._time.now_ms()
        if not self._time.is_known:
            return self._around.now_ms() + _AGAIN_MS
        if first_ms > now_ms:
            return self._around.now_ms() + first_ms - now_ms
        due = (yield from rows.front(rows.dates_until(now_ms), self._around.moved_jobs)).rows
        keys = [rows.timed.start + value for _, _, value in due]
        moves: list[AtomicOperation] = [Delete(key, version) for key, version, _ in due]
        for key, (value, version) in zip(keys, (yield from read_rows(rows.table, keys)), strict=True):
            if value is not None:  # release 0.6.0 leaves the index row when it moves or cancels a job
                moves += [Delete(key, version), *rows.after_delay((key, version, value))]
        if moves:
            yield rows.batch(*moves)
        return -inf

    def _after_delay(self, row: ScanRow, queue_ms: int) -> Sequence[AtomicOperation]:
        """An estimate makes no job ready. If it has passed before the job was moved, the job gets a later one."""
        rows, date_ms = self._rows, self._rows.date_ms(row[0])
        if date_ms is None:
            return rows.after_delay(row)
        left_ms = max(date_ms - self._time.now_ms(), 0) + _AGAIN_MS
        return rows.to_date(rows.record(row), rows.dated(row[0]), queue_ms, left_ms)
