"""The keys of one work queue, and the requests on them. `zkv.core.formats.queues` describes its rows."""

from collections.abc import Sequence
from contextlib import suppress
from functools import partial
from typing import Final, NamedTuple
from urllib.parse import quote

import msgspec
from msgspec.structs import replace

from zkv import limits
from zkv.core.apps.start import require_app_name
from zkv.core.client import operations as ops
from zkv.core.client.large_values.reads import get_header
from zkv.core.client.request import WRITE, AtomicRequest, KeyRequest, ReplyInfo, Request
from zkv.core.client.scan import Scan, ScanPage, ScanRow, start_at
from zkv.core.client.steps import Steps, Together, result_of
from zkv.core.client.transactions.size_limit import operation_bytes
from zkv.core.client.transactions.transaction import TransactionBuffer
from zkv.core.formats import apps, tenants
from zkv.core.formats.queues import (
    BODY,
    CLOCK,
    DEAD,
    DELIMITER,
    HELD,
    LEASE,
    PAUSE,
    PLAIN_PAUSE,
    READY,
    TIMED,
    WAITERS,
    is_task_bookkeeping,
    prefix_of,
)
from zkv.core.formats.redis import is_redis_database
from zkv.core.formats.tasks import LAST_DEAD, SUBQUEUE_DIGITS, SUBQUEUES, WHEN, without_tenant
from zkv.core.shard.atomic_batch import Append, AtomicOperation, CheckRange, PutWithTtl
from zkv.core.shard.commands import MAJORITY, Delete, Failed, Put
from zkv.core.shardmap.partitioner import after_prefix
from zkv.errors import CodecError, ConditionFailed, InvalidRequest, ZkvError

_CLOCK_MS: Final = limits.TTL_MS_MAX
_TIME_BYTES: Final = 8
_TIME_DIGITS_MAX: Final = 18


class FollowUp(msgspec.Struct, frozen=True, array_like=True):
    """A job that waits for the end of the held one with its id. `token` is the version of that job's claim."""

    token: int
    subqueue: str
    delay_ms: int  # from that end
    date_ms: int | None


class Record(msgspec.Struct, frozen=True, array_like=True):
    """The stored state of a job.

    `attempts` counts its claims so far, except those that an interrupt has ended, which `interrupts` counts.

    The `note` of a dead letter is its error. That of any other job is the time of day from which it is ready, in
    decimal milliseconds, or empty in a record without a time. Only statistics use that time.

    Only dead letters and the jobs of tasks have the further fields; see `formats.tasks`.
    """

    id: str
    attempts: int = 0
    note: str = ""
    interrupts: int = 0
    time_ms: int = 0  # the time of day at which the job became a dead letter, or else of its claim
    traceback: str = ""
    task: str = ""
    nonce: bytes = b""
    subqueue: str = ""
    data: bytes | None = None  # a copy of the body's data until the first claim, if that is short
    worker: str = ""  # it holds the job, or has held it without storing an ending
    is_counted: bool = False  # against the concurrency of the subqueue
    retry_error: str = ""  # why the last attempt has failed or was left to others, until the next claim
    tenant: str = ""  # the name of the job's tenant
    follow_up: FollowUp | None = (
        None  # only in a held record. It is the 15th field, and `formats.queues` allows no more
    )

    @property
    def ready_ms(self) -> int | None:
        """The time of day from which the job is ready, if the record has it."""
        return int(self.note) if self.note.isdecimal() and len(self.note) <= _TIME_DIGITS_MAX else None

    @property
    def reference(self) -> str:
        """The job as logs and operators name it."""
        return reference_of(self.id, self.tenant)

    def ready_from(self, wall_ms: int) -> "Record":
        """Return the record of this job for a wait that begins at this time of day."""
        return replace(self, note=str(wall_ms))

    def uncharged(self) -> "Record":
        """Return the record of this claimed job without its present attempt."""
        return replace(self, attempts=self.attempts - 1)

    def restarted(self) -> "Record":
        """Return the record of this job before any attempt."""
        return Record(self.id, task=self.task, nonce=self.nonce, subqueue=self.subqueue, tenant=self.tenant)

    def encode(self) -> bytes:
        """The value of the row."""
        is_short = not (self.task or self.time_ms or self.traceback)
        return msgspec.msgpack.encode((self.id, self.attempts, self.note, self.interrupts) if is_short else self)


class Span(NamedTuple):
    """Keys from `start` up to, but without, `end`."""

    start: bytes
    end: bytes


class Front(NamedTuple):
    """The first `rows` of a span. Further ones can follow at `position`. The `condition` holds until these change."""

    rows: Sequence[ScanRow]
    position: bytes | None
    condition: CheckRange


class QueueRows:
    """The keys of one queue, and the requests on them. `app` names the app to which it belongs, if any.

    With a `partition` of that app, it is the queue of this name that has the jobs of the partition's tenants.
    """

    def __init__(self, table: str, name: str, *, app: str = "", partition: str = "") -> None:
        most = limits.QUEUE_NAME_CHARACTERS_MAX
        if not isinstance(name, str) or not 0 < len(name) <= most or "/" in name:
            raise InvalidRequest(f'queue name must be a str of 1 to {most} characters without "/", not {name!r}')
        if isinstance(table, str) and is_redis_database(table):
            raise InvalidRequest(f"table {table} is a Redis database, which can evict rows", advice="use another table")
        self.table = table
        self.name = name
        self.app = app
        self.partition = partition
        self._prefix = ops.key_bytes(name) + DELIMITER
        if app:
            require_app_name(app)
            assert table == apps.TABLE
            self._prefix = apps.queue_prefix(partition or app, ops.key_bytes(name))
        self.dead, self.held, self.ready, self.timed = map(self._span, (DEAD, HELD, READY, TIMED))
        self.waiters = self._prefix + WAITERS
        self.pause_key = self._prefix + PLAIN_PAUSE
        self._clock = self._prefix + CLOCK

    def body_key(self, job_id: str) -> bytes:
        """The key of a job's value."""
        return self._prefix + BODY + job_id.encode()

    def held_key(self, job_id: str) -> bytes:
        """The key of the record of a claimed job."""
        return self.held.start + job_id.encode()

    def dead_key(self, job_id: str) -> bytes:
        """The key of the record of a dead letter. Raises InvalidRequest."""
        if not isinstance(job_id, str):
            raise InvalidRequest(f"job id must be a str, not {type(job_id).__name__}")
        return ops.key_bytes(self.dead.start + ops.plain_bytes(job_id, "id"))

    def timed_key(self, due_ms: int, job_id: str = "") -> bytes:
        """The key of the record of a job that is due at this time of the queue."""
        return self.timed.start + due_ms.to_bytes(_TIME_BYTES) + job_id.encode()

    def due_ms(self, key: bytes) -> int:
        """Return the time of the queue at which a delayed job is due, which is a part of its record's `key`."""
        return int.from_bytes(key[len(self.timed.start) :][:_TIME_BYTES])

    def has_job(self, row: ScanRow) -> bool:
        """Whether a row among the records is one of them, and neither the timer of a subqueue nor the pause."""
        return row[2] != b"" and row[0] != self.pause_key

    def record(self, row: ScanRow) -> Record:
        """Decode the job record in a scanned row. Raises CodecError if another program has written the row."""
        key, _, value = row
        try:
            return msgspec.msgpack.decode(value, type=Record)
        except (ValueError, TypeError, RecursionError) as error:  # TypeError: the header of a large value
            what = f"the row {key!r} in table {self.table} is not a record of queue {self.name}"
            raise CodecError(what, table=self.table, key=key, advice="delete it, or use another table") from error

    def data_in(self, body: bytes) -> bytes:
        """The encoded value of the job with this body."""
        return body

    def enqueue(self, record: Record, delay_ms: int) -> Steps[list[AtomicOperation]]:
        """Return the operations that put a record at the end of the queue, or among the delayed jobs.

        The caller sends them. With a delay, this first sends requests to learn the time of the queue.
        """
        if not delay_ms:
            return self.to_end(record)
        return [*self._delayed(record, delay_ms, (yield from self._start_ms()), b"")]

    def _delayed(self, record: Record, delay_ms: int, now_ms: int, place: bytes) -> list[Put | PutWithTtl]:
        key = self.timed_key(now_ms + delay_ms + 1) + place + record.id.encode()
        return [Put(key, record.encode()), *self._beside_delayed(record, delay_ms, key)]

    def to_end(self, record: Record) -> list[AtomicOperation]:
        """The operations that put a record behind the waiting ones."""
        return [Append(self.ready.start, record.encode())]

    def after_delay(self, row: ScanRow) -> list[AtomicOperation]:
        """The operations that replace a timed row when it is due."""
        return [Append(self.ready.start, row[2])]

    def discard(self, job_id: str) -> list[AtomicOperation]:
        """The operations that end an unfinished job, beside the deletion of its record."""
        return [Delete(self.body_key(job_id))]

    def _beside_delayed(self, record: Record, delay_ms: int, key: bytes) -> list[PutWithTtl]:
        """The further writes for a delayed record that gets this key."""
        return []

    def enqueue_in(self, transaction: TransactionBuffer, record: Record, delay_ms: int) -> None:
        """Enqueue a record at the commit of a transaction. A delay counts from the beginning of that commit."""
        if delay_ms:
            writes, name = partial(self._delayed, record, delay_ms), self.body_key(record.id)
            transaction.write_timed(self.table, self.timed.start, self._start_ms, writes, name=name, subject=record)
        else:
            transaction.append_unique(self.table, self.ready.start, record.id.encode(), record.encode())

    def now_ms(self) -> Steps[int]:
        """Read the time of the queue from its clock row, and create that row if it is missing.

        The time passes by the shard clock (rule 34), and can go back at a change of leader.
        """
        while True:
            clock = yield from result_of(ops.get_entry(self._clock, table=self.table))
            if clock is not None and clock.ttl_s is not None:
                return _clock_time_ms(clock.ttl_s)
            yield from self._create_clock(0 if clock is None else clock.version)  # it was deleted, or imported

    def read_now_ms(self) -> Steps[int]:
        """Read the time of the queue without a write. A queue that has no clock yet is at time 0."""
        clock = yield from result_of(get_header(self._clock, table=self.table))
        return 0 if clock is None or clock.ttl_s is None else _clock_time_ms(clock.ttl_s)

    def page(self, span: Span, rows_max: int) -> KeyRequest[ScanPage]:
        """The request for the first rows of a span."""
        limit = min(rows_max, limits.SCAN_PAGE_ROWS_MAX)
        request = Scan(self.table, start=span.start, end=span.end, limit=limit).next_request()
        assert request is not None
        return request

    def front(self, span: Span, rows_max: int) -> Steps[Front]:
        """Read the first rows of a span: at least one, unless it is empty."""
        page = yield from result_of(self.page(span, rows_max))
        while not page.rows and page.position is not None:  # the page has ended among deleted rows
            page = yield from result_of(self.page(Span(start_at(page.position), span.end), rows_max))
        return Front(page.rows, page.position, unchanged(Span(span.start, page.position or span.end), page.rows))

    def all_rows(self, span: Span) -> Steps[list[ScanRow]]:
        """Read a span whose length follows the workers, and not the waiting jobs."""
        pages = yield from Scan(self.table, start=span.start, end=span.end).pages()
        return [row for page in pages for row in page.rows]

    def leased(self, held: Sequence[ScanRow]) -> Steps[set[bytes]]:
        """Return the keys of the records among these rows of `held` whose jobs have a lease."""
        yield from ()
        return {key.removesuffix(LEASE) for key, _, _ in held if key.endswith(LEASE)}

    def claim(
        self, operations: Sequence[AtomicOperation], job_ids: Sequence[str]
    ) -> Steps[tuple[Sequence[object] | None, dict[str, bytes | None]]]:
        """Send a batch that claims jobs, and read the bodies of these jobs in the same round trip."""
        batch, keys = self._claim_request(operations), [self.body_key(job_id) for job_id in job_ids]
        if not keys:
            return (yield batch), {}
        results, *bodies = yield Together([batch, *[ops.get(key, table=self.table) for key in keys]])
        if results is None:
            return None, {}
        for error in (results, *bodies):
            if isinstance(error, ZkvError):
                raise _perhaps_claimed(error, is_claimed=error is not results)
        return results, dict(zip(job_ids, bodies, strict=True))

    def _claim_request(self, operations: Sequence[AtomicOperation]) -> Request[Sequence[object] | None]:
        return self.batch(*operations)

    def batch(self, *operations: AtomicOperation) -> AtomicRequest[Sequence[object] | None]:
        """The request for an atomic batch. Its result is that of each operation, or None if a condition fails."""
        size = sum(map(operation_bytes, operations))
        return AtomicRequest(WRITE, self.table, MAJORITY, operations, _results, size, single=False)

    def _start_ms(self) -> Steps[int]:
        """Return a time of the queue from which a delay can safely count.

        A new leader shows an earlier time until it logs its clock, and the next leader can show the later time again.
        So this first sends a write with a TTL, which logs the clock even if its condition fails.
        """
        yield from self._create_clock(0)
        return (yield from self.now_ms())

    def _create_clock(self, version: int) -> Steps[None]:
        with suppress(ConditionFailed):
            yield ops.put(self._clock, b"", table=self.table, if_version=version, ttl_s=_CLOCK_MS // 1_000)

    def _span(self, kind: bytes) -> Span:
        return Span(self._prefix + kind, after_prefix(self._prefix + kind))


def reference_of(job_id: str, tenant: str | None) -> str:
    """The id that operators know, and for a job of a tenant "@" and its name as in a URL."""
    return f"{without_tenant(job_id)}@{quote(tenant, safe='@')}" if tenant else job_id


def unchanged(span: Span, rows: Sequence[ScanRow]) -> CheckRange:
    """The condition that a span still has exactly these rows."""
    return CheckRange(span.start, span.end, len(rows), max([version for _, version, _ in rows], default=0))


def is_clock(key: bytes) -> bool:
    """Whether this is the key of the clock of a queue."""
    return key[len(prefix_of(key)) :] == CLOCK


def name_of(key: bytes) -> bytes:
    """The name of the queue that has this key."""
    return key.partition(DELIMITER)[0]


def is_appended_job(key: bytes) -> bool:
    """Whether this is the key of a ready job that was appended: it ends with a version, not with the job's id."""
    rest = key[len(prefix_of(key)) :]
    tenant_digits = tenants.ID_DIGITS if apps.partition_of(key) else 0
    if rest.startswith(SUBQUEUES):
        return len(rest) == len(SUBQUEUES) + tenant_digits + SUBQUEUE_DIGITS + len(DELIMITER) + _TIME_BYTES
    if tenant_digits:
        return rest.startswith(READY) and len(rest) == len(READY) + tenant_digits + len(DELIMITER) + _TIME_BYTES
    return rest.startswith(READY) and len(rest) == len(READY) + _TIME_BYTES


def key_with_id(key: bytes, value: bytes) -> bytes:
    """Add the job's id to the key of an appended job, so that no other job can get the same key.

    A row that is not a record keeps its key.
    """
    try:
        return key + msgspec.msgpack.decode(value, type=Record).id.encode()
    except ValueError, RecursionError:
        return key


def shifted_row(key: bytes, value: bytes, by_ms: int) -> tuple[bytes, bytes]:
    """Move the due time by `by_ms` in the row of a delayed job, and in those that point to it. Others stay."""
    prefix = prefix_of(key)
    if key.startswith(prefix + TIMED) and key != prefix + PAUSE:
        return prefix + TIMED + _shifted(key.removeprefix(prefix + TIMED), by_ms), value
    if key.startswith(prefix + WHEN) and not key.startswith(prefix + LAST_DEAD) and is_task_bookkeeping(key):
        return key, _shifted(value, by_ms)
    return key, value


def _shifted(timed: bytes, by_ms: int) -> bytes:
    time, job_id = timed[:_TIME_BYTES], timed[_TIME_BYTES:]
    if not job_id:
        return timed
    due_ms = min(max(int.from_bytes(time) + by_ms, 0), 256**_TIME_BYTES - 1)
    return due_ms.to_bytes(_TIME_BYTES) + job_id


def _clock_time_ms(ttl_s: float) -> int:
    return _CLOCK_MS - round(ttl_s * 1_000)


def _results(results: Sequence[object], reply: ReplyInfo) -> Sequence[object] | None:
    return None if Failed in map(type, results) else results


def _perhaps_claimed(error: ZkvError, *, is_claimed: bool) -> ZkvError:
    error = error.with_effect("done" if is_claimed else error.effect)
    if error.effect != "none":
        error.advice = "claim again; a job that this call has claimed returns to the queue when its lease expires"
    return error
