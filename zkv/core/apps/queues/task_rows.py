"""The keys of one queue of tasks, and the moves of its records. `zkv.core.formats.tasks` describes the rows.

Each move is a list of operations for one batch, to which the caller adds the deletion of the old record. A move that
can let a job of a subqueue start gives that subqueue a wakeup.
"""

from collections.abc import Sequence
from typing import Final, NamedTuple

import msgspec
from msgspec.structs import replace

from zkv import limits
from zkv.core.apps.queues.rows import QueueRows, Record, Span
from zkv.core.client.scan import ScanRow
from zkv.core.client.steps import Steps
from zkv.core.client.transactions.transaction import TransactionBuffer
from zkv.core.formats import apps, tasks
from zkv.core.formats.queues import DELIMITER, PAUSE, READY
from zkv.core.shard.atomic_batch import Append, AtomicOperation, CheckRange, PutWithTtl
from zkv.core.shard.commands import Delete, Increment, Put
from zkv.errors import CodecError

FRONT: Final = bytes(8)  # in place of a version


class Page(NamedTuple):
    """Some `rows`. Further ones can follow at `position`. If there are none, the `conditions` hold until there are."""

    rows: Sequence[ScanRow]
    position: bytes | None
    conditions: Sequence[CheckRange]


class TaskRows(QueueRows):
    """`queue` is the name that the tasks give, without the prefix. For `partition`, see QueueRows."""

    def __init__(self, app: str, queue: str, partition: str = "") -> None:
        super().__init__(apps.TABLE, tasks.QUEUE_PREFIX + queue, app=app, partition=partition)
        self.queue, self.pause_key = queue, self._prefix + PAUSE
        self.subqueues, self.wakeups, self.cancels = map(self._span, (tasks.SUBQUEUES, tasks.WAKEUP, tasks.CANCEL))
        self.workers, self.schedules = map(self._span, (tasks.WORKER, tasks.CRON))
        self.dates, self.order_key = self._span(tasks.DATES), self._prefix + tasks.ORDER
        self.whole, self.tenants_key = self._span(b""), self._prefix + tasks.TENANTS

    def key(self, kind: bytes, name: str) -> bytes:
        """The key of a row of one of the kinds in `formats.tasks`."""
        return self._prefix + kind + name.encode()

    def cancel_key(self, job_id: str, nonce: bytes) -> bytes:
        """The key of the row that keeps workers from claiming this job."""
        return self.key(tasks.CANCEL, job_id + nonce.hex())

    def label_of(self, task: str) -> str:
        """The label of the task that has this name and its jobs in this queue."""
        return tasks.label_of(task, per_tenant=bool(self.partition))

    def subqueue(self, subqueue: str) -> Span:
        """The records of a subqueue."""
        return self._span(tasks.SUBQUEUES + subqueue.encode() + DELIMITER)

    def ready_of(self, tenant_id: str) -> Span:
        """The ready jobs of a tenant, or with "" all of them."""
        return self._span(READY + tenant_id.encode() + DELIMITER) if tenant_id else self.ready

    def line_of(self, record: Record) -> bytes:
        """The prefix of the records among which a job waits for a worker."""
        if record.subqueue:
            return self.subqueue(record.subqueue).start
        return self.ready_of(tasks.tenant_in(record.id)).start if record.tenant else self.ready.start

    def subqueues_of(self, tag: str) -> Span:
        """The records of all subqueues of a task. In a partition, the ID of a tenant precedes the `tag`."""
        return self._span(tasks.SUBQUEUES + tag.encode())

    def decode[T](self, key: bytes, value: bytes, kind: type[T]) -> T:
        """Decode a row that is no record. Raises CodecError if another program has written it."""
        try:
            return msgspec.msgpack.decode(value, type=kind)
        except (ValueError, RecursionError) as error:
            what = f"the row {key!r} in table {self.table} is not a {kind.__name__} of queue {self.name}"
            raise CodecError(what, table=self.table, key=key, advice="delete it") from error

    def leased(self, held: Sequence[ScanRow]) -> Steps[set[bytes]]:
        workers = {key for key, _, _ in (yield from self.all_rows(self.workers))} if held else set()
        return {row[0] for row in held if self.key(tasks.WORKER, self.record(row).worker) in workers}

    def wakeup(self, subqueue: str) -> list[Put]:
        """Give a subqueue a wakeup. Ready jobs need none."""
        return [Put(self.key(tasks.WAKEUP, subqueue), b"")] if subqueue else []

    def uncount(self, record: Record) -> list[Increment | Put]:
        """Let a job no longer count against the concurrency of its subqueue."""
        if not record.is_counted:
            return []
        return [Increment(self.key(tasks.COUNT, record.subqueue), -1), *self.wakeup(record.subqueue)]

    def to_end(self, record: Record) -> list[AtomicOperation]:
        assert not record.is_counted
        return [Append(self.line_of(record), record.encode()), *self.wakeup(record.subqueue)]

    def to_front(self, record: Record) -> list[AtomicOperation]:
        """Put a job that was claimed before the waiting ones."""
        key = self.line_of(record) + FRONT + (record.id + record.nonce.hex()).encode()
        waiting = replace(record, is_counted=False)
        return [Put(key, waiting.encode()), *(self.uncount(record) or self.wakeup(record.subqueue))]

    def enqueue_in(self, transaction: TransactionBuffer, record: Record, delay_ms: int) -> None:
        if delay_ms or not (record.subqueue or record.tenant):
            super().enqueue_in(transaction, record, delay_ms)
            return
        transaction.append_unique(self.table, self.line_of(record), record.id.encode(), record.encode())
        for wakeup in self.wakeup(record.subqueue):
            transaction.write(self.table, wakeup)

    def _beside_delayed(self, record: Record, delay_ms: int, key: bytes) -> list[PutWithTtl]:
        return [PutWithTtl(self.key(tasks.WHEN, record.id), key.removeprefix(self.timed.start), delay_ms)]

    def to_date(self, record: Record, dated: bytes, queue_ms: int, left_ms: int) -> list[Put | PutWithTtl]:
        """Store a dated job with its index row. Its date is estimated to be `left_ms` after this time of the queue."""
        left_ms = min(max(left_ms, 1), limits.QUEUE_DELAY_MS_MAX)
        key = self.timed_key(queue_ms + left_ms + 1) + tasks.DATE_MARK + dated
        return [Put(key, record.encode()), self.index_date(key), *self._beside_delayed(record, left_ms, key)]

    def index_date(self, key: bytes) -> Put:
        """Write the index row of the dated job whose record has this key."""
        return Put(self.dates.start + self.dated(key), key.removeprefix(self.timed.start))

    def undate(self, key: bytes) -> list[Delete]:
        """Delete the index row of the record with this key, if its job is dated."""
        return [Delete(self.dates.start + dated)] if (dated := self.dated(key)) else []

    def dated(self, key: bytes) -> bytes:
        """The DATED in the key of a record, or b"" unless its job waits for a date."""
        rest = key[len(self.timed_key(0)) :] if key.startswith(self.timed.start) else b""
        return rest.removeprefix(tasks.DATE_MARK) if rest.startswith(tasks.DATE_MARK) else b""

    def date_ms(self, key: bytes) -> int | None:
        """The date for which the record with this key waits, if any."""
        return int.from_bytes(dated[: tasks.DATE_BYTES]) if (dated := self.dated(key)) else None

    def indexed_ms(self, key: bytes) -> int:
        """The date in the key of an index row."""
        return int.from_bytes(key.removeprefix(self.dates.start)[: tasks.DATE_BYTES])

    def dates_until(self, wall_ms: int) -> Span:
        """The index rows of the jobs that are due at this time of day."""
        return Span(self.dates.start, self.dates.start + (wall_ms + 1).to_bytes(tasks.DATE_BYTES))

    def after_delay(self, row: ScanRow) -> list[AtomicOperation]:
        if not row[2]:
            return [*self.wakeup(row[0][len(self.timed_key(0)) :].decode(errors="replace"))]
        record = self.record(row)
        return self.to_front(record) if record.is_counted else self.to_end(record)

    def discard(self, job_id: str) -> list[AtomicOperation]:
        notice = PutWithTtl(self.key(tasks.CANCELLED, job_id), b"", limits.TASK_CANCELLED_MS)
        return [Delete(self.body_key(job_id)), notice]

    def data_in(self, body: bytes) -> bytes:
        return body[tasks.NONCE_BYTES :]


def rows_of(table: str, name: str, app: str = "", partition: str = "") -> QueueRows:
    """Return the rows of a plain queue or of a queue of tasks, as the name says."""
    if app and isinstance(name, str) and name.startswith(tasks.QUEUE_PREFIX):
        return TaskRows(app, name.removeprefix(tasks.QUEUE_PREFIX), partition)
    return QueueRows(table, name, app=app)
