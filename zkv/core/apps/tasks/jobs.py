"""What any process can do with the jobs of a task: enqueue, inspect, await and cancel them (rule 83)."""

from collections.abc import Callable
from contextlib import suppress
from copy import copy
from functools import partial
from math import inf
from typing import Final, NamedTuple

from zkv.core.apps.queues.rows import Record
from zkv.core.apps.queues.settings import Surroundings, delay_ms
from zkv.core.apps.queues.source import OUTAGE_PAUSE_S
from zkv.core.apps.queues.task_rows import TaskRows
from zkv.core.apps.tasks import pauses
from zkv.core.apps.tasks.dates import NewDates
from zkv.core.apps.tasks.follow_ups import add_follow_up, succession_in
from zkv.core.apps.tasks.held import TaskJob, completion, end_of_hold
from zkv.core.apps.tasks.inventory import stored_queues
from zkv.core.apps.tasks.moved_tasks import current_id, job_with_id, never_moved
from zkv.core.apps.tasks.options import TaskOptions
from zkv.core.apps.tasks.own_transactions import in_own_transaction
from zkv.core.apps.tasks.rates import count_late_start
from zkv.core.apps.tasks.stored_job import JobStatus, StoredJob
from zkv.core.client import operations as ops
from zkv.core.client.durations import Duration, optional_seconds, seconds
from zkv.core.client.retry_policy import is_temporary
from zkv.core.client.steps import Pause, Steps, TimeLimited
from zkv.core.client.transactions.change_waits import wait_for_any
from zkv.core.client.transactions.transaction import TransactionBuffer
from zkv.core.formats import tasks, tenants
from zkv.core.shard.atomic_batch import CheckVersion
from zkv.core.shard.commands import Delete, Put
from zkv.errors import InvalidRequest, Timeout, Unavailable, ZkvError

_COPIED_BYTES_MAX: Final = 256  # a record has a copy of such data, so that the first claim reads no body
_WAIT_S_MIN: Final = 0.1  # a leader answers a shorter wait almost at once, so the waiter pauses
_WAIT_S_MAX: Final = 60.0


class Enqueued(NamedTuple):
    """The `id` of a job. Unless it `is_new`, an earlier job has that id, and nothing was enqueued."""

    id: str
    is_new: bool


class Owner(NamedTuple):
    """The `name` and the `id` of the tenant of a job. Both are empty for a shared task."""

    name: str = ""
    id: str = ""
    holds_jobs: bool = False


NO_OWNER: Final = Owner()


def new_job(  # noqa: PLR0913 - most of them have defaults
    rows: TaskRows,
    options: TaskOptions,
    around: Surroundings,
    data: bytes,
    *,
    ready_ms: int,
    job_id: str = "",
    key: str = "",
    nonce: bytes = b"",
    owner: Owner = NO_OWNER,
) -> tuple[Record, Put]:
    """Return the record of a new job, and the put of its body."""
    record = Record(
        owner.id + tasks.job_id(job_id or around.token_bytes(tasks.DIGEST_BYTES).hex(), rows.queue, options.tag),
        note=str(ready_ms),
        task=options.name,
        nonce=nonce or around.token_bytes(tasks.NONCE_BYTES),
        subqueue=owner.id + tasks.subqueue_of(options.label, key) if options.has_limits else "",
        data=data if len(data) <= _COPIED_BYTES_MAX else None,
        tenant=owner.name,
    )
    return record, Put(rows.body_key(record.id), ops.value_bytes(record.nonce + data))


def new_tick_job(
    transaction: TransactionBuffer,
    rows: TaskRows,
    options: TaskOptions,
    around: Surroundings,
    times_ms: tuple[int, int],
    *,
    is_exempt: bool,
    owner: Owner = NO_OWNER,
) -> str:
    """Add the job of a schedule to a transaction, and return its ID. `times_ms` has the tick and the present time."""
    nonce, ready_ms = tasks.tick_nonce(times_ms[0]), times_ms[1]
    job_id = tasks.EXEMPT_ID + around.token_bytes(tasks.DIGEST_BYTES).hex() if is_exempt else ""
    record, body = new_job(
        rows, options, around, b"", ready_ms=ready_ms, job_id=job_id, key=options.tick_key, nonce=nonce, owner=owner
    )
    rows.enqueue_in(transaction, record, 0)
    transaction.write(rows.table, body)
    return record.id


class TaskJobs:
    """The jobs of one task. Their data and results are bytes, which the caller encodes.

    A `per_tenant` task has its jobs in partitions. `TenantJobs` reaches them through `of_tenant`.
    """

    def __init__(self, app: str, options: TaskOptions, around: Surroundings, partition: str = "") -> None:
        self._rows = TaskRows(app, options.queue, partition)
        self._owner = NO_OWNER
        self._partitions: dict[str, TaskJobs] = {}
        self._opened_for: object = None
        self._options = options
        self._around = around
        self._dates = NewDates(self._rows, around)

    def open_to_tenants(self, connection: object) -> Steps[None]:
        """Show operators that the partitions have jobs in the task's queue. This reads once for each connection."""
        if self._opened_for is not connection:
            yield from pauses.open_to_tenants(self._rows)
            self._opened_for = connection

    def of_tenant(self, partition: str, owner: Owner) -> "TaskJobs":
        """Return the jobs of one tenant. Its calls do not check the tenant row."""
        if partition not in self._partitions:
            self._partitions[partition] = TaskJobs(self._rows.app, self._options, self._around, partition)
        jobs = copy(self._partitions[partition])
        jobs._owner = owner
        return jobs

    def enqueue(
        self,
        data: bytes,
        *,
        key: str = "",
        id: str | None = None,
        delay_s: Duration = 0,
        at_ms: int | None = None,
        transaction: TransactionBuffer | None = None,
    ) -> Steps[Enqueued]:
        """Add a job, now or at the commit of a transaction. It is due after `delay_s`, or at the time of day `at_ms`.

        With an `id`, nothing is added while a job with that id is unfinished, is a dead letter, or has its result.
        With `unique="waiting"`, only a waiting job prevents that: a dead letter or a result is replaced, and a held job
        gets a follow-up.
        """
        again = partial(self.enqueue, data, key=key, id=id, delay_s=delay_s, at_ms=at_ms)
        is_repeatable = id is not None and self._options.unique == "waiting"
        if is_repeatable and transaction is None:
            return (yield from in_own_transaction(lambda own: again(transaction=own)))
        rows, wait_ms = self._rows, delay_ms(max(seconds(delay_s, "delay_s"), 0))
        if wait_ms and at_ms is not None:
            raise InvalidRequest("at and delay_s cannot be combined")
        if not isinstance(key, str):
            raise InvalidRequest(f"the key of a job must be a str, not {type(key).__name__}")
        job_id = "" if id is None else self._options.job_id(id)
        ready_ms, has_passed = self._around.wall_ms() + wait_ms, False
        if at_ms is not None:
            at_ms = max(at_ms, 0)
            has_passed = yield from self._dates.has_passed(at_ms)
            ready_ms = max(at_ms, self._dates.now_ms())
        record, body = new_job(
            rows, self._options, self._around, data, ready_ms=ready_ms, job_id=job_id, key=key, owner=self._owner
        )
        writes: list[Put | Delete] = [body, Delete(rows.key(tasks.CANCELLED, record.id))] if job_id else [body]
        if transaction is None:
            if (yield from self._write(record, writes, wait_ms, at_ms, has_id=bool(job_id), has_passed=has_passed)):
                return Enqueued(record.id, True)
            return (yield from in_own_transaction(lambda own: again(transaction=own)))  # it finds the cause
        if at_ms is not None and has_passed and (yield from self._dates.sees_none_until(transaction, at_ms)):
            at_ms = None
        try:
            transaction.require_open()
            if is_repeatable:
                is_new = yield from self._join_repeatable(transaction, record, wait_ms, at_ms, body)
                return Enqueued(record.id.removeprefix(self._owner.id), is_new)
            earlier = (yield from job_with_id(transaction, rows, record.id)) if job_id else None
            if earlier is None:
                self._join(transaction, record, wait_ms, at_ms, writes)
        except ZkvError as error:
            raise error.with_effect("none") from None  # no job was put
        return Enqueued((earlier or record.id).removeprefix(self._owner.id), earlier is None)

    def _write(
        self,
        record: Record,
        writes: list[Put | Delete],
        wait_ms: int,
        at_ms: int | None,
        *,
        has_id: bool,
        has_passed: bool,
    ) -> Steps[bool]:
        """Add a job by one batch. False: its id is in use, or can be so in another queue."""
        rows, checks = self._rows, []
        if has_id:
            unused = rows.body_key(record.id), rows.key(tasks.VALUE, record.id)
            checks = [*(CheckVersion(one, 0) for one in unused), *never_moved(rows, self._options.tag)]
        if at_ms is not None and has_passed:
            is_new = yield from self._dates.write_unless_waiting(at_ms, [*checks, *writes, *rows.to_end(record)])
            if is_new is not None:
                return is_new
        try:
            entry = yield from (rows.enqueue(record, wait_ms) if at_ms is None else self._dates.enqueue(record, at_ms))
        except ZkvError as error:
            raise error.with_effect("none") from None  # no job was put
        return (yield rows.batch(*checks, *writes, *entry)) is not None

    def _join(
        self,
        transaction: TransactionBuffer,
        record: Record,
        wait_ms: int,
        at_ms: int | None,
        writes: list[Put | Delete],
    ) -> None:
        """Add a job to a transaction."""
        transaction.begin_operation()
        if at_ms is None:
            self._rows.enqueue_in(transaction, record, wait_ms)
        else:
            self._dates.enqueue_in(transaction, record, at_ms)
        for write in writes:
            transaction.write(self._rows.table, write)
        transaction.end_operation()

    def _join_repeatable(
        self, transaction: TransactionBuffer, record: Record, wait_ms: int, at_ms: int | None, body: Put
    ) -> Steps[bool]:
        """Add a job to a transaction, unless one with its id waits. The commit then requires that it still waits."""
        rows = self._rows
        held, dead = rows.held_key(record.id), rows.dead_key(record.id)
        found = yield from transaction.mget(rows.table, [body.key, held, dead], check=True)
        if (value := found[held]) is not None:
            return add_follow_up(transaction, rows, rows.record((held, 0, value)), (record, body), wait_ms, at_ms)
        if found[body.key] is not None and found[dead] is None:
            return False
        replaced = dead, rows.key(tasks.VALUE, record.id), rows.key(tasks.CANCELLED, record.id)
        self._join(transaction, record, wait_ms, at_ms, [body, *map(Delete, replaced)])
        return True

    def confirm_start(self, job: TaskJob) -> Steps[bool]:
        """Return whether the task's rate lets a claimed job start now. Only a late start needs requests."""
        assert self._options.rate is not None
        try:
            return (yield from count_late_start(self._rows_of(job), self._options.rate, job, self._around))
        except ZkvError as error:
            if is_temporary(error):
                return False
            raise

    def _rows_of(self, job: TaskJob) -> TaskRows:
        app, tenant = self._rows.app, job.record.tenant
        if tenant:
            return TaskRows(app, job.queue, tenants.partition_of(app, tenant))
        return self._rows if job.queue == self._options.queue else TaskRows(app, job.queue)

    def read_follow_up(self, job: TaskJob, transaction: TransactionBuffer) -> Steps[None]:
        """Read whether a job has a follow-up. One that arrives between this and the commit is a conflict."""
        rows = self._rows_of(job)
        yield from transaction.get(rows.table, rows.held_key(job.record.id), check=True)

    def _hands_over(self, rows: TaskRows, job: TaskJob, transaction: TransactionBuffer) -> bool:
        """Replace a job by its follow-up, if the transaction has read one or has added it."""
        key = rows.held_key(job.record.id)
        if (value := transaction.value(rows.table, key)) is None:
            return False
        held = rows.record((key, 0, value))
        if held.follow_up is None or held.follow_up.token != job.token:
            return False
        transaction.begin_operation()
        transaction.write(rows.table, Delete(key))  # the read is its condition
        succession_in(transaction, rows, held, self._around)
        transaction.end_operation()
        return True

    def acknowledge(self, job: TaskJob, result: bytes | None, transaction: TransactionBuffer) -> None:
        """Finish a job at the commit of a transaction, which raises LeaseLost if the worker no longer holds the job.

        With `unique="waiting"`, `read_follow_up` comes first. Otherwise a follow-up also makes the commit raise that.
        """
        rows = self._rows_of(job)
        if self._options.unique == "waiting" and self._hands_over(rows, job, transaction):
            return
        writes = completion(rows, self._options, job.record, result)
        transaction.begin_operation()
        transaction.write_or_raise(rows.table, end_of_hold(rows, job), job.lost)
        for write in writes:
            transaction.write(rows.table, write)
        transaction.end_operation()

    def current_id(self, id: str) -> Steps[str]:
        """Return the ID of the job with an id of the caller's choice. A former queue of the task can have it."""
        job_id = self._options.job_id(id)
        if self._options.unique == "waiting":
            return job_id
        return (yield from current_id(self._rows, self._owner.id + job_id)).removeprefix(self._owner.id)

    def in_queue_of(self, job_id: str) -> Steps["TaskJobs"]:
        """Return the task's jobs in the queue that a job's id names. Only a former queue of the task needs requests."""
        options, app, partition = self._options, self._rows.app, self._rows.partition
        if tasks.job_id(job_id, options.queue, options.tag) == job_id:
            return self
        for queue in (yield from stored_queues(partition or app)):
            if tasks.job_id(job_id, queue, options.tag) == job_id:
                jobs = TaskJobs(app, options._replace(queue=queue), self._around, partition)
                jobs._owner = self._owner
                return jobs
        return self  # that queue has no rows, so the job is absent everywhere

    def job(self, id: str, transaction: TransactionBuffer | None = None) -> StoredJob:
        """Return the job with its own id, or with one of the caller's choice."""
        owner = self._owner
        return StoredJob(self._rows, owner.id + self._options.job_id(id), transaction, is_held=owner.holds_jobs)

    def status(self, id: str) -> Steps[JobStatus]:
        """Read the state of a job."""
        return self.job(id).status()

    def wait(
        self, id: str, timeout_s: Duration | None, on_found: Callable[[], None] = lambda: None
    ) -> Steps[JobStatus]:
        """Return the status when the job has ended, or after `timeout_s`. Until then, the wait outlasts outages.

        It calls `on_found` when it reads the job's body, because a finished job can leave no row.
        """
        job_id, limit_s = self._options.job_id(id), optional_seconds(timeout_s, "timeout_s")
        if limit_s is not None and limit_s < 0:
            raise InvalidRequest(f"timeout_s must be at least 0, not {timeout_s!r}")
        end_ms = inf if limit_s is None else self._around.now_ms() + limit_s * 1_000
        while True:
            try:
                status, version = yield from self.job(job_id).status_and_version()
                if version:
                    on_found()
                if status.has_ended or self._around.now_ms() >= end_ms:
                    return status
                yield from self._await_end(self._owner.id + job_id, version, end_ms)
            except ZkvError as error:
                if not is_temporary(error) or self._around.now_ms() >= end_ms:
                    raise
                yield Pause(OUTAGE_PAUSE_S)

    def _await_end(self, job_id: str, body_version: int, end_ms: float) -> Steps[None]:
        rows = self._rows
        unfinished = CheckVersion(rows.body_key(job_id), body_version), CheckVersion(rows.dead_key(job_id), 0)
        with suppress(Timeout, Unavailable):  # the next read shows whether the shard answers
            while (left_s := (end_ms - self._around.now_ms()) / 1_000) >= _WAIT_S_MIN:
                if (yield TimeLimited(wait_for_any(rows.table, *unfinished), min(left_s, _WAIT_S_MAX))):
                    return
            yield Pause(max(left_s, 0))

    def cancel(self, id: str, transaction: TransactionBuffer | None = None) -> Steps[bool]:
        """Cancel a job as `StoredJob.cancel` does."""
        return self.job(id, transaction).cancel()
