"""The operations of a work queue. `rows` describes what is stored."""

from collections.abc import Callable, Sequence
from contextlib import suppress
from dataclasses import dataclass, field
from typing import Final, NamedTuple

from zkv import limits
from zkv.core.apps.queues.claims import Claims
from zkv.core.apps.queues.held_job import HeldJob
from zkv.core.apps.queues.plain_source import PlainSource
from zkv.core.apps.queues.rows import Record, Span
from zkv.core.apps.queues.settings import Policy, Surroundings, delay_ms
from zkv.core.apps.queues.task_rows import TaskRows, rows_of
from zkv.core.apps.start import create_documents_table
from zkv.core.client import admin
from zkv.core.client import operations as ops
from zkv.core.client.codecs.noted_values import storable
from zkv.core.client.codecs.value_codec import AnyCodec, ValueCodec
from zkv.core.client.durations import Duration, optional_seconds
from zkv.core.client.retry_policy import is_temporary
from zkv.core.client.steps import Pause, Steps, result_of
from zkv.core.client.transactions.transaction import TransactionBuffer
from zkv.core.formats.queues import DELIMITER, LEASE
from zkv.core.shard.atomic_batch import ANY_VERSION, AtomicOperation, CheckVersion
from zkv.core.shard.commands import Delete, Put
from zkv.errors import (
    AccessDeniedError,
    InvalidRequest,
    NoSuchTable,
    OutOfDiskSpace,
    QuotaExceeded,
    TableExists,
    ZkvError,
)

_ID_BYTES: Final = 12
_OUTAGE_PAUSE_S: Final = 0.5


class QueueCounts(NamedTuple):
    """The jobs of a queue: `ready` to be claimed, `delayed` until later, `claimed` with a lease, and `dead` letters."""

    ready: int
    delayed: int
    claimed: int
    dead: int


def counts_of(*, ready: int, timed: int, due: int, held: int, leases: int, dead: int) -> QueueCounts:
    """Compute a queue's counts of jobs from its numbers of rows of each kind.

    A delayed job that is `due` counts as ready, and so does a held job without a lease.
    """
    return QueueCounts(max(ready + due, 0) + max(held - leases, 0), max(timed - due, 0), leases, dead)


@dataclass(frozen=True)
class DeadLetter[T]:
    """A job that is not tried again: its `id`, the number of its `attempts`, and the `error` of the last one.

    `failed_at` is its time in seconds since 1970, and `traceback` the end of the error's traceback. They are None and
    empty if the worker has stored none. `task` is the name of the job's task, if it has one.
    """

    id: str
    attempts: int
    error: str
    _key: bytes = field(repr=False)
    _data: bytes = field(repr=False)
    _codec: ValueCodec[T] = field(repr=False, compare=False)
    failed_at: float | None = None
    traceback: str = field(default="", repr=False)
    task: str = ""

    @property
    def value(self) -> T:
        """The value that was put. Raises CodecError."""
        return self._codec.decode(self._key, self._data)


class WorkQueue[T]:
    """One handle of a queue. Its first operation creates the table, or checks it. `app`: see `QueueRows`."""

    def __init__(
        self, name: str, table: str, codec: AnyCodec, policy: Policy, around: Surroundings, *, app: str = ""
    ) -> None:
        self.name = name
        self._codec = ValueCodec[T](table, codec)
        self._rows = rows_of(table, name, app)
        self._policy = policy
        self._around = around
        self._claims = Claims(self._rows, policy, around)
        self._checked_connection: int | None = None  # the connection on which the table was found

    def put(
        self, value: T, delay_s: Duration, transaction: TransactionBuffer | None, finished: int | None = None
    ) -> Steps[str]:
        """Add a job, now or at the commit of a transaction. Returns its id. For `finished`, see `storable`."""
        self._require_plain()
        rows, wait_ms = self._rows, delay_ms(delay_s)
        record = Record(self._around.token_bytes(_ID_BYTES).hex()).ready_from(self._around.wall_ms() + wait_ms)
        key = rows.body_key(record.id)
        data = yield from storable(self._codec.encode(key, value, keeps_unset=True), finished)
        body = Put(key, ops.value_bytes(data))
        try:
            yield from self._require_table()
            if transaction is not None:
                transaction.begin_operation()
                rows.enqueue_in(transaction, record, wait_ms)
                transaction.write(rows.table, body)
                transaction.end_operation()
                return record.id
            entry = yield from rows.enqueue(record, wait_ms)
        except ZkvError as error:
            raise error.with_effect("none") from None  # no job was put
        yield rows.batch(body, *entry)
        return record.id

    def claim(self, timeout_s: Duration | None) -> Steps[HeldJob | None]:
        """Claim a job, or return None if there is none within `timeout_s`. If that is None, wait without a limit."""
        self._require_plain()
        limit_s = optional_seconds(timeout_s, "timeout_s")
        if limit_s is not None and limit_s < 0:
            raise InvalidRequest(f"timeout_s must be at least 0, not {timeout_s!r}")
        yield from self._require_table()
        return (yield from self._claims.claim(limit_s))

    def next_job(self, timeout_s: Duration | None, report: Callable[[str, ZkvError], None]) -> Steps[HeldJob | None]:
        """Claim a job as `claim` does, but try again after each temporary error, with the whole `timeout_s`.

        Before each pause, `report` gets the queue's name and the error.
        """
        while True:
            try:
                return (yield from self.claim(timeout_s))
            except ZkvError as error:
                if not is_temporary(error):
                    raise
                report(self.name, error)
            yield Pause(_OUTAGE_PAUSE_S)

    def source(self) -> PlainSource:
        """Return the queue as a source for the `Dispatcher` of one worker."""
        self._require_plain()
        return PlainSource(self._rows, self._policy, self._around, self._require_table)

    def adopt(self, record: Record, token: int, data: bytes, expires_ms: int) -> HeldJob:
        """Return a job that another process has claimed; see `HeldJob.adopt`."""
        job = HeldJob(self._rows, self._policy, self._around, record)
        job.adopt(token, data, expires_ms)
        return job

    def value_of(self, job: HeldJob) -> T:
        """Decode the value of a claimed job with the queue's codec. Raises CodecError."""
        return self._codec.decode(self._rows.body_key(job.record.id), job.data)

    def counts(self) -> Steps[QueueCounts]:
        """Count the jobs by reading their records. Stored counters would make all transactions of a queue conflict."""
        yield from self._require_table()
        rows = self._rows
        timed = yield from self._count(rows.timed)
        due = 0
        if timed:
            due = yield from self._count(Span(rows.timed.start, rows.timed_key((yield from rows.now_ms()) + 1)))
        ready = yield from self._count(rows.ready)
        if isinstance(rows, TaskRows):
            ready += (yield from self._count(rows.subqueues)) - (
                yield from self._count(rows.cancels, counts_empty=True)
            )
        found = [row for row in (yield from rows.all_rows(rows.held)) if row[0] != rows.pause_key]
        held, leases = sum([not key.endswith(LEASE) for key, _, _ in found]), len((yield from rows.leased(found)))
        dead = yield from self._count(rows.dead)
        return counts_of(ready=ready, timed=timed, due=due, held=held, leases=leases, dead=dead)

    def dead_letters(self, limit: int, after: str | None) -> Steps[list[DeadLetter[T]]]:
        """Return up to `limit` dead letters in the order of their ids, from the first or after the id `after`."""
        if type(limit) is not int or limit < 1:
            raise InvalidRequest(f"limit must be an integer of at least 1, not {limit!r}")
        rows, letters = self._rows, list[DeadLetter[T]]()
        start: bytes | None = rows.dead.start if after is None else rows.dead_key(after) + b"\0"
        yield from self._require_table()
        while start is not None and len(letters) < limit:
            rows_max = min(limit - len(letters), self._around.page_rows, limits.BATCH_OPERATIONS_MAX)
            page = yield from result_of(rows.page(Span(start, rows.dead.end), rows_max))
            records = {rows.body_key(record.id): record for record in map(rows.record, page.rows)}
            bodies = (yield from result_of(ops.mget(records, table=rows.table))) if records else {}
            for key, record in records.items():
                if (data := bodies[key]) is not None:
                    letters.append(self._letter(record, key, data))
            start = page.position
        return letters

    def _letter(self, record: Record, key: bytes, body: bytes) -> DeadLetter[T]:
        details = record.time_ms / 1_000 or None, record.traceback, record.task
        return DeadLetter(record.id, record.attempts, record.note, key, self._rows.data_in(body), self._codec, *details)

    def requeue(self, job_id: str, version: int = ANY_VERSION) -> Steps[bool]:
        """Put a dead letter at the end of the queue, with no attempts. Returns whether one had this version."""
        key = self._rows.dead_key(job_id)
        yield from self._require_table()
        while (letter := (yield from result_of(ops.get_entry(key, table=self._rows.table)))) is not None:
            if version not in (ANY_VERSION, letter.version):
                return False
            record = self._rows.record((key, letter.version, letter.value)).restarted()
            again = self._rows.to_end(record.ready_from(self._around.wall_ms()))
            if (yield from self._end_dead_letter(key, letter.version, again)):
                return True
        return False

    def discard(self, job_id: str, version: int = ANY_VERSION) -> Steps[bool]:
        """Delete a dead letter. Returns whether one had this version."""
        key = self._rows.dead_key(job_id)
        return self._end_dead_letter(key, version, self._rows.discard(job_id))

    def _end_dead_letter(self, key: bytes, version: int, then: Sequence[AtomicOperation]) -> Steps[bool]:
        yield from self._require_table()
        try:
            return (yield self._rows.batch(CheckVersion(key, version), Delete(key), *then)) is not None
        except QuotaExceeded, OutOfDiskSpace:  # without the dead letter, the batch looks like a new job
            if (yield ops.get(key, table=self._rows.table)) is not None:
                raise
            return False

    def _count(self, span: Span, *, counts_empty: bool = False) -> Steps[int]:
        """Scan the span, and return its number of records, or with `counts_empty` of all rows."""
        start: bytes | None = span.start
        found = 0
        while start is not None:
            page = yield from result_of(self._rows.page(Span(start, span.end), self._around.page_rows))
            found += sum([counts_empty or self._rows.has_job(row) for row in page.rows])
            start = page.position
        return found

    def _require_plain(self) -> None:
        if isinstance(self._rows, TaskRows):
            raise InvalidRequest(f"queue {self.name} is reserved for tasks", advice="use a task, or another name")

    def _require_table(self) -> Steps[None]:
        name = self._rows.table
        while self._checked_connection != (connection := self._around.connection()):
            shard_map = yield from result_of(admin.shard_map())
            table = next((one for one in shard_map.tables if one.name == name), None)
            if table is None:
                yield from self._create_table()
            elif table.delimiter == DELIMITER:
                self._checked_connection = connection
            else:
                what = f'a queue needs a range table with the delimiter "/", but table {name} is not one'
                raise InvalidRequest(what, advice="name a table that does not exist, and the queue creates it")

    def _create_table(self) -> Steps[None]:
        name = self._rows.table
        with suppress(NoSuchTable):
            yield ops.get(self._rows.waiters, table=name)  # it needs no right to create, if the map was only outdated
            return
        nonce = int.from_bytes(self._around.token_bytes(8)) >> 2
        creation = admin.create_table(name, nonce, partitioner="range", delimiter=DELIMITER)
        if self._rows.app:
            creation = create_documents_table(self._around.random)
        try:
            with suppress(TableExists):
                yield creation
        except AccessDeniedError as error:
            error.advice = f"ask an administrator to run `zkv table create {name} --partitioner range --delimiter /`"
            raise
