"""The keys of one queue of tasks, and the moves of its records. `zkv.core.formats.tasks` describes the rows.

Each move is a list of operations for one batch, to which the caller adds the deletion of the old record. A move that
can let a job of a subqueue start gives that subqueue a wakeup.
"""

from collections.abc import Sequence
from typing import Final, TypeVar

import msgspec
from msgspec.structs import replace

from zkv import limits
from zkv.core.client.queues.rows import QueueRows, Record, Span
from zkv.core.client.scan import ScanRow
from zkv.core.client.steps import Steps
from zkv.core.client.transactions.transaction import TransactionBuffer
from zkv.core.formats import apps, tasks
from zkv.core.formats.queues import DELIMITER
from zkv.core.shard.atomic_batch import Append, AtomicOperation, PutWithTtl
from zkv.core.shard.commands import Delete, Increment, Put
from zkv.errors import CodecError

T = TypeVar("T")
_FRONT: Final = bytes(8)  # in place of a version


class TaskRows(QueueRows):
    """`queue` is the name that the tasks give, without the prefix."""

    def __init__(self, app: str, queue: str) -> None:
        super().__init__(apps.TABLE, tasks.QUEUE_PREFIX + queue, app=app)
        self.queue = queue
        self.subqueues, self.wakeups, self.cancels = map(self._span, (tasks.SUBQUEUES, tasks.WAKEUP, tasks.CANCEL))
        self.workers, self.schedules = map(self._span, (tasks.WORKER, tasks.CRON))

    def key(self, kind: bytes, name: str) -> bytes:
        """The key of a row of one of the kinds in `formats.tasks`."""
        return self._prefix + kind + name.encode()

    def cancel_key(self, job_id: str, nonce: bytes) -> bytes:
        """The key of the row that keeps workers from claiming this job."""
        return self.key(tasks.CANCEL, job_id + nonce.hex())

    def subqueue(self, subqueue: str) -> Span:
        """The records of a subqueue. The jobs without a subqueue are the ready ones."""
        return self._span(tasks.SUBQUEUES + subqueue.encode() + DELIMITER) if subqueue else self.ready

    def decode(self, key: bytes, value: bytes, kind: type[T]) -> T:
        """Decode a row that is no record. Raises CodecError if another program has written it."""
        try:
            return msgspec.msgpack.decode(value, type=kind)
        except (ValueError, RecursionError) as error:
            what = f"the row {key!r} in table {self.table} is no {kind.__name__} of queue {self.name}"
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
        return [Append(self.subqueue(record.subqueue).start, record.encode()), *self.wakeup(record.subqueue)]

    def to_front(self, record: Record) -> list[AtomicOperation]:
        """Put a job that was claimed before the waiting ones."""
        key = self.subqueue(record.subqueue).start + _FRONT + (record.id + record.nonce.hex()).encode()
        waiting = replace(record, is_counted=False)
        return [Put(key, waiting.encode()), *(self.uncount(record) or self.wakeup(record.subqueue))]

    def enqueue_in(self, transaction: TransactionBuffer, record: Record, delay_ms: int) -> None:
        if delay_ms or not record.subqueue:
            super().enqueue_in(transaction, record, delay_ms)
            return
        transaction.append_unique(self.table, self.subqueue(record.subqueue).start, record.id.encode(), record.encode())
        transaction.write(self.table, *self.wakeup(record.subqueue))

    def _beside_delayed(self, record: Record, delay_ms: int, key: bytes) -> list[PutWithTtl]:
        return [PutWithTtl(self.key(tasks.WHEN, record.id), key.removeprefix(self.timed.start), delay_ms)]

    def after_delay(self, row: ScanRow) -> list[AtomicOperation]:
        if not row[2]:
            return [*self.wakeup(row[0][-tasks.SUBQUEUE_DIGITS :].decode(errors="replace"))]
        record = self.record(row)
        return self.to_front(record) if record.is_counted else self.to_end(record)

    def discard(self, job_id: str) -> list[AtomicOperation]:
        notice = PutWithTtl(self.key(tasks.CANCELLED, job_id), b"", limits.TASK_CANCELLED_MS)
        return [Delete(self.body_key(job_id)), notice]

    def data_in(self, body: bytes) -> bytes:
        return body[tasks.NONCE_BYTES :]


def rows_of(table: str, name: str, app: str = "") -> QueueRows:
    """Return the rows of a plain queue or of a queue of tasks, as the name says."""
    if app and isinstance(name, str) and name.startswith(tasks.QUEUE_PREFIX):
        return TaskRows(app, name.removeprefix(tasks.QUEUE_PREFIX))
    return QueueRows(table, name, app=app)
