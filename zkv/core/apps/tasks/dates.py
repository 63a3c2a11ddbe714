"""Jobs that are due at a time of day in the cluster (rule 90).

The record of a dated job waits among the delayed ones, at an estimate of its date by the queue's clock. That clock
stands still while the cluster is stopped, so workers go only by the *index of dates*, which has one row for each such
record.
"""

from collections.abc import Sequence
from functools import partial
from math import inf
from typing import Final, NamedTuple

from zkv.core.apps.queues.due_jobs import DueJobs
from zkv.core.apps.queues.rows import Record, unchanged
from zkv.core.apps.queues.settings import Surroundings, delay_ms
from zkv.core.apps.queues.task_rows import TaskRows
from zkv.core.apps.tasks.cluster_time import ClusterTime, OwnTime
from zkv.core.client import operations as ops
from zkv.core.client.concurrent_steps import concurrently
from zkv.core.client.request import WRITE, AtomicRequest, ReplyInfo
from zkv.core.client.scan import ScanRow
from zkv.core.client.steps import Steps, result_of
from zkv.core.client.transactions.reads import read_rows
from zkv.core.client.transactions.size_limit import operation_bytes
from zkv.core.client.transactions.transaction import TransactionBuffer
from zkv.core.formats import tasks
from zkv.core.shard.atomic_batch import AtomicOperation, CheckRange, CheckVersion, PutWithTtl
from zkv.core.shard.commands import MAJORITY, ConditionError, Delete, Failed, Put

_AGAIN_MS: Final = 1_000  # a corrected estimate is this late, and a worker without the cluster's time waits this long


class _Moment(NamedTuple):
    """A version of the queue's shard, the time of day after it, and the queue's time after that."""

    version: int
    wall_ms: int
    queue_ms: int


class NewDates:
    """Enqueues dated jobs in one queue."""

    def __init__(self, rows: TaskRows, around: Surroundings) -> None:
        self._time = ClusterTime(around)
        self._rows = rows
        self._around = around
        self._first: tuple[TransactionBuffer | None, float] = (None, inf)  # the earliest date that it saw in the index

    def now_ms(self) -> int:
        """The time of this machine, or that of the cluster if it is known and earlier."""
        own_ms = self._around.wall_ms()
        return min(own_ms, self._time.now_ms()) if self._time.is_known else own_ms

    def has_passed(self, date_ms: int) -> Steps[bool]:
        """Whether a date has passed on this machine and in the cluster. Raises InvalidRequest.

        A future date needs no comparison of the clocks, which would wait for each silent host.
        """
        if delay_ms(max(date_ms - self._around.wall_ms(), 0) / 1_000, "the time until `at`"):
            return False
        yield from self._time.compare_if_overdue()
        return self._time.is_known and date_ms <= self._time.now_ms()

    def write_unless_waiting(self, date_ms: int, operations: Sequence[AtomicOperation]) -> Steps[bool | None]:
        """Send the batch of a ready job, and return whether its conditions hold.

        Return None, and write nothing, if it would overtake a job that waits for this date or an earlier one.
        """
        batch = (*operations, unchanged(self._rows.dates_until(date_ms), ()))
        size = sum(map(operation_bytes, batch))
        request: AtomicRequest[list[ConditionError]] = AtomicRequest(
            WRITE, self._rows.table, MAJORITY, batch, _failures, size, single=False
        )
        failures = yield from result_of(request)
        return None if ConditionError.RANGE in failures else not failures

    def sees_none_until(self, transaction: TransactionBuffer, date_ms: int) -> Steps[bool]:
        """Whether a ready job would overtake no dated one. A transaction reads that once, and has no condition."""
        rows, (reader, first_ms) = self._rows, self._first
        if reader is not transaction:
            first = yield from rows.front(rows.dates, 1)
            first_ms = rows.indexed_ms(first.rows[0][0]) if first.rows else inf
            self._first = (transaction, first_ms)
        return date_ms < first_ms and not transaction.has_timed(rows.table, rows.dates.start)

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
        return _Moment(version, self.now_ms(), (yield from rows.now_ms()))

    def _writes(self, record: Record, date_ms: int, moment: _Moment, place: bytes) -> list[Put | PutWithTtl]:
        dated = tasks.dated(date_ms, moment.version, place, record.id)
        return self._rows.to_date(record, dated, moment.queue_ms, date_ms - moment.wall_ms)


def _failures(results: Sequence[object], reply: ReplyInfo) -> list[ConditionError]:
    return [one.reason for one in results if isinstance(one, Failed)]


class DueTasks(DueJobs):
    """Makes dated jobs ready too. The `conditions` hold until a job gets an earlier date than all at the last call."""

    _rows: TaskRows

    def __init__(self, rows: TaskRows, around: Surroundings, time: ClusterTime | OwnTime) -> None:
        super().__init__(rows, around)
        self.conditions: list[CheckRange] = []
        self._time = time

    def move(self, timed: Sequence[ScanRow]) -> Steps[float]:
        self.conditions, self.has_more = [], False
        if not timed:
            return inf
        first = yield from self._rows.front(self._rows.dates, 1)
        self.conditions = [first.condition]
        look_ms = (yield from self._move_dated(self._rows.indexed_ms(first.rows[0][0]))) if first.rows else inf
        date_ms = self._rows.date_ms(timed[0][0])
        if look_ms == -inf and date_ms is not None and date_ms <= self._time.now_ms():
            return look_ms  # many jobs can share a date, and those that are moved next need no new estimates
        has_more_dates = self.has_more
        look_ms = min(look_ms, (yield from super().move(timed)))
        self.has_more |= has_more_dates
        return look_ms

    def _move_dated(self, first_ms: int) -> Steps[float]:
        yield from self._time.compare_if_overdue()
        rows, now_ms = self._rows, self._time.now_ms()
        if not self._time.is_known:
            return self._around.now_ms() + _AGAIN_MS
        if first_ms > now_ms:
            return self._around.now_ms() + first_ms - now_ms
        front = yield from rows.front(rows.dates_until(now_ms), self._around.moved_jobs)
        due = front.rows
        keys = [rows.timed.start + value for _, _, value in due]
        moves: list[AtomicOperation] = [Delete(key, version) for key, version, _ in due]
        for key, (value, version) in zip(keys, (yield from read_rows(rows.table, keys)), strict=True):
            if value is not None:  # a stored index row can have outlasted its job
                moves += [Delete(key, version), *rows.after_delay((key, version, value))]
        if moves:
            self.has_more = (yield rows.batch(*moves)) is not None and front.position is not None
        return -inf

    def _after_delays(self, due: Sequence[ScanRow], queue_ms: int) -> Steps[Sequence[Sequence[AtomicOperation]]]:
        return (yield from concurrently([self._after_delay(row, queue_ms) for row in due]))

    def _after_delay(self, row: ScanRow, queue_ms: int) -> Steps[Sequence[AtomicOperation]]:
        """An estimate makes no job ready. If it has passed before the job was moved, the job gets a later one.

        A cancelled job gets none, because that would overwrite the hint of a new job with its id.
        """
        rows, date_ms = self._rows, self._rows.date_ms(row[0])
        if date_ms is None:
            return rows.after_delay(row)
        record = rows.record(row)
        cancel_key = rows.cancel_key(record.id, record.nonce)
        if (yield ops.get(cancel_key, table=rows.table)) is not None:
            return [Delete(cancel_key), *rows.undate(row[0])]
        left_ms = max(date_ms - self._time.now_ms(), 0) + _AGAIN_MS
        return [CheckVersion(cancel_key, 0), *rows.to_date(record, rows.dated(row[0]), queue_ms, left_ms)]
