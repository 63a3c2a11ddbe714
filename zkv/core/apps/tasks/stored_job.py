"""One job by its id: its status, cancellation, early start and discarding, at once or in a transaction (rule 83)."""

from collections.abc import Sequence
from contextlib import suppress
from typing import Final, Literal, NamedTuple, cast

from zkv.core.apps.queues.rows import Record
from zkv.core.apps.queues.task_rows import TaskRows
from zkv.core.apps.tasks import holds
from zkv.core.client import operations as ops
from zkv.core.client.concurrent_steps import concurrently
from zkv.core.client.large_values.reads import get_header, read_range
from zkv.core.client.scan import ScanRow
from zkv.core.client.steps import Steps, result_of
from zkv.core.client.transactions.transaction import TransactionBuffer
from zkv.core.formats import tasks
from zkv.core.shard.atomic_batch import ANY_VERSION, Append, AtomicOperation, CheckVersion, PutWithTtl
from zkv.core.shard.commands import Delete, Increment, Put
from zkv.errors import ValueReplaced

State = Literal["queued", "held", "delayed", "running", "done", "dead", "cancelled", "absent"]
_REFUSED: Final = "the job has finished, but a full table or disk has refused its result"


class JobStatus(NamedTuple):
    """What is stored of a job. It is "absent" without a result, after its result has expired, or if it never existed.

    `attempts` is 0 for a job that is queued, held, cancelled or absent. A dead job has the `error` of its last attempt.
    A job that is delayed for its retry has the beginning of that text. A due job of a restored copy is "held".
    """

    state: State
    result: bytes | None = None
    error: str = ""
    traceback: str = ""
    attempts: int = 0

    @property
    def has_ended(self) -> bool:
        """Whether no worker will run the job."""
        return self.state not in ("queued", "held", "delayed", "running")


def cancellation(rows: TaskRows, row: ScanRow) -> list[AtomicOperation]:
    """The operations that cancel the waiting job with this record."""
    record = rows.record(row)
    operations: list[AtomicOperation] = [Delete(row[0], row[1]), Delete(rows.key(tasks.WHEN, record.id))]
    if row[0] == rows.held_key(record.id):
        operations.append(CheckVersion(rows.key(tasks.WORKER, record.worker), 0))
    return [*operations, *rows.undate(row[0]), *rows.uncount(record), *rows.discard(record.id)]


def early_start(rows: TaskRows, row: ScanRow, wall_ms: int) -> list[AtomicOperation]:
    """The operations that end the delay of the job with this record."""
    record = rows.record(row).ready_from(wall_ms)
    moved = rows.after_delay((row[0], row[1], record.encode()))
    return [Delete(row[0], row[1]), Delete(rows.key(tasks.WHEN, record.id)), *rows.undate(row[0]), *moved]


class StoredJob:
    """A job of any task. With a `transaction`, the reads and writes are those of the transaction."""

    def __init__(
        self, rows: TaskRows, job_id: str, transaction: TransactionBuffer | None = None, *, is_held: bool = False
    ) -> None:
        self._is_held = is_held  # its tenant holds its jobs
        self._rows = rows
        self._id = job_id
        self._transaction = transaction
        self._seen: dict[bytes, bytes | None] = {}  # what the transaction has returned

    @property
    def is_changed(self) -> bool:
        """Whether the transaction queues, cancels or starts the job."""
        keys = self._rows.body_key(self._id), self._rows.key(tasks.WHEN, self._id)
        return self._transaction is not None and any(
            self._transaction.writes_all([(self._rows.table, key)]) for key in keys
        )

    def status(self) -> Steps[JobStatus]:
        """Read the state of the job."""
        status, _ = yield from self.status_and_version()
        return (yield from self.with_hold(status))

    def with_hold(self, status: JobStatus) -> Steps[JobStatus]:
        """Call a queued job held if its tenant or its app holds it."""
        is_held = status.state == "queued" and (self._is_held or (yield from holds.is_held(self._rows)))
        return JobStatus("held") if is_held else status

    def status_and_version(self) -> Steps[tuple[JobStatus, int]]:
        """Return the status without regard to a hold, and the version of the body.

        "queued" and "absent" rest on missing rows, so they count only if the body has not changed during the reads.
        """
        version = yield from self._body_version()
        while True:
            status = yield from (self._unfinished() if version else self._finished())
            earlier = version
            if status.state in ("queued", "absent"):
                version = yield from self._body_version()
            if version == earlier:
                return status, version

    def cancel(self) -> Steps[bool]:
        """Keep a queued or delayed job from running, and free its id. Returns False for a job in any other state."""
        rows, job_id = self._rows, self._id
        while True:
            if self._unwritten() is not None:
                return (yield from self._write_instead(rows.discard(job_id)))
            body = yield from self._body()
            state, row = yield from self._find()
            if body is None or state in ("running", "dead"):
                return False
            nonce = body[2][: tasks.NONCE_BYTES]
            if row is not None and rows.record(row).nonce == nonce:
                operations = cancellation(rows, row)
            else:  # the worker that reaches the record deletes it
                waits = CheckVersion(rows.held_key(job_id), 0), CheckVersion(rows.dead_key(job_id), 0)
                operations = [*waits, Put(rows.cancel_key(job_id, nonce), b""), *rows.discard(job_id)]
            if (yield from self._write([CheckVersion(body[0], body[1]), *operations])):
                return True

    def run_now(self, wall_ms: int) -> Steps[bool]:
        """End the delay of a job. Returns False if it is not delayed."""
        rows = self._rows
        while True:
            if (record := self._unwritten()) is not None:
                return (yield from self._write_instead(rows.to_end(record.ready_from(wall_ms))))
            body = yield from self._body()
            state, row = yield from self._find()
            if body is None or row is None or state != "delayed" or not body[2].startswith(rows.record(row).nonce):
                return False
            if (yield from self._write([CheckVersion(body[0], body[1]), *early_start(rows, row, wall_ms)])):
                return True

    def discard(self) -> Steps[bool]:
        """Delete the dead letter, and free its id. Returns False for a job in any other state."""
        while (letter := (yield from self._read(self._rows.dead_key(self._id)))[0]) is not None:
            if (yield from self._write([Delete(letter[0], letter[1]), *self._rows.discard(self._id)])):
                return True
        return False

    def _unwritten(self) -> Record | None:
        """The record of a delayed job that the transaction queues. It gets its key only at the commit."""
        if self._transaction is None:
            return None
        return cast(Record | None, self._transaction.timed_subject(self._rows.table, self._rows.body_key(self._id)))

    def _write_instead(self, operations: Sequence[AtomicOperation]) -> Steps[bool]:
        assert self._transaction is not None
        self._transaction.withdraw_timed(self._rows.table, self._rows.body_key(self._id))
        self._seen.clear()
        return self._write(operations)

    def _body(self) -> Steps[ScanRow | None]:
        """Read the row of the body, with at least its nonce. The client of a gateway loads no whole large value."""
        key, table = self._rows.body_key(self._id), self._rows.table
        if self._transaction is not None:
            return (yield from self._read(key))[0]
        while (body := (yield from result_of(get_header(key, table=table)))) is not None:
            with suppress(ValueReplaced):
                return key, body.version, (yield from read_range(key, body.value, 0, tasks.NONCE_BYTES, table=table))
        return None

    def _body_version(self) -> Steps[int]:
        body = yield from self._body()
        return 0 if body is None else body[1]

    def _finished(self) -> Steps[JobStatus]:
        rows = self._rows
        value, cancelled = yield from self._read(rows.key(tasks.VALUE, self._id), rows.key(tasks.CANCELLED, self._id))
        if value is None:
            return JobStatus("absent" if cancelled is None else "cancelled")
        outcome = rows.decode(value[0], value[2], tasks.Outcome)
        return JobStatus("done", outcome.result, _REFUSED if outcome.result is None else "", attempts=outcome.attempts)

    def _unfinished(self) -> Steps[JobStatus]:
        if self._unwritten() is not None:
            return JobStatus("delayed")
        state, row = yield from self._find()
        if row is None or state == "queued":
            return JobStatus(state)
        record = self._rows.record(row)
        error = record.note if state == "dead" else record.retry_error
        return JobStatus(state, None, error, record.traceback, record.attempts)

    def _find(self) -> Steps[tuple[State, ScanRow | None]]:
        """Return the state of a job that has a body, and its record if the id leads to it."""
        rows, job_id = self._rows, self._id
        keys = rows.held_key(job_id), rows.dead_key(job_id), rows.key(tasks.WHEN, job_id)
        held, dead, when = yield from self._read(*keys)
        if dead is not None:
            return "dead", dead
        if held is not None:
            return "running" if (yield from self._has_lease(held)) else "queued", held
        if when is not None:
            (timed,) = yield from self._read(rows.timed.start + when[2])
            if timed is not None:
                return "delayed", timed
        return "queued", None

    def _has_lease(self, held: ScanRow) -> Steps[bool]:
        """A transaction reads only a missing lease, because the reservation of a live one would delay its renewal."""
        key = self._rows.key(tasks.WORKER, self._rows.record(held).worker)
        if (yield ops.get(key, table=self._rows.table)) is not None:
            return True
        return (yield from self._read(key)) != [None]

    def _read(self, *keys: bytes) -> Steps[list[ScanRow | None]]:
        """A transaction checks the versions itself, so its rows have ANY_VERSION."""
        table = self._rows.table
        if self._transaction is not None:
            values = yield from self._transaction.mget(table, keys, check=True)
            self._seen.update(values)
            return [None if value is None else (key, ANY_VERSION, value) for key, value in values.items()]
        entries = yield from concurrently([result_of(ops.get_entry(key, table=table)) for key in keys])
        return [None if one is None else (key, one.version, one.value) for key, one in zip(keys, entries, strict=True)]

    def _write(self, operations: Sequence[AtomicOperation]) -> Steps[bool]:
        """Return whether the conditions hold. They are all on rows that were read, so a transaction needs none."""
        table, transaction = self._rows.table, self._transaction
        if transaction is None:
            return (yield self._rows.batch(*operations)) is not None
        if any(transaction.value(table, key) != value for key, value in self._seen.items()):
            self._seen.clear()  # a concurrent call in the same transaction has changed the job
            return False
        for one in operations:
            if isinstance(one, Append):
                transaction.append_unique(table, one.key, self._id.encode(), one.value)
            elif isinstance(one, Delete):
                transaction.write(table, Delete(one.key))
            elif isinstance(one, Put | PutWithTtl | Increment):
                transaction.write(table, one)
            else:
                assert isinstance(one, CheckVersion)
                assert not transaction.needs_read(table, one.key)
        return True
