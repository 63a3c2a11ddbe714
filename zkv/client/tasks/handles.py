"""The handle of one job of a task: its status, its result, its cancellation, its early start, and its dead letter."""

from abc import ABC, abstractmethod
from collections.abc import Callable
from typing import cast

from zkv.client.app_connections import AppConnection, AsyncAppConnection
from zkv.client.finished_protocol import known_finished
from zkv.client.queues.blocking import wall_ms
from zkv.client.runners import run, run_async
from zkv.client.shared_methods import twin_of
from zkv.client.tasks.definitions import TaskDefinition
from zkv.client.transactions.plain_writes import refuse_plain_write
from zkv.client.unawaited_writes import awaited_before_commit
from zkv.core.apps.tasks.jobs import TaskJobs
from zkv.core.apps.tasks.of_tenants.producers import TenantJobs
from zkv.core.apps.tasks.stored_job import JobStatus, StoredJob
from zkv.core.apps.tenants.tenant import Tenant
from zkv.core.client.durations import Duration
from zkv.core.client.steps import Steps
from zkv.core.client.transactions.transaction import TransactionBuffer
from zkv.core.formats.tasks import id_prefix
from zkv.core.protocol.new_forms import NOTED_VALUES
from zkv.errors import Conflict, InvalidRequest, JobFailed, ResultGone, Timeout


class _Handle[R](ABC):
    """The base of JobHandle and AsyncJobHandle, with all that sends no request.

    `job_id` can be an id of the caller's choice. All calls belong to the `transaction` until that has ended. The handle
    keeps the `tenant`, or else the one in which it was made.
    """

    def __init__(
        self,
        task: TaskDefinition,
        job_id: str,
        transaction: TransactionBuffer | None = None,
        tenant: Tenant | None = None,
        *,
        is_new: bool = False,
    ) -> None:
        self._task = task
        self._tenant = tenant or task.tenant()
        self._id = task.options.job_id(job_id)
        self._chosen = None if task.options.has_job(job_id) else job_id
        self._prefix = job_id.removesuffix(self._id) if self._chosen is None else self._prefix_of_chosen()
        self._is_new = is_new
        self._transaction = transaction
        self._was_queued = self._chosen is None and not (is_new and transaction is not None)

    @property
    def id(self) -> str:
        """The id by which `app.job` and `task.job` return this job in any process."""
        return self._prefix + self._id

    @property
    def is_new(self) -> bool:
        """Whether the call that returned this handle has queued the job, and has not found one with its id."""
        return self._is_new

    def __repr__(self) -> str:
        return f"<job {self.id} of task {self._task.name}>"

    @property
    def _open_transaction(self) -> TransactionBuffer | None:
        return None if self._transaction is None or self._transaction.is_finished else self._transaction

    @abstractmethod
    def _connection(self) -> AppConnection | AsyncAppConnection:
        """The connection that sends the handle's requests."""

    def _prefix_of_chosen(self) -> str:
        """The digits that `enqueue` would now put before a chosen id. A lookup ignores them."""
        if self._tenant is None:
            return ""
        finished = known_finished(self._connection().ask)
        is_allowed = finished is None or NOTED_VALUES.is_allowed(finished)
        return id_prefix(self._task.app.name, self._tenant.name) if is_allowed else ""

    def _with_jobs[T](self, call: Callable[[TaskJobs], Steps[T]], *, only_reads: bool) -> Steps[T]:
        """Make a call on the task's jobs in the handle's tenant, and in the queue that has this job."""

        def in_queue(jobs: TaskJobs) -> Steps[T]:
            if self._chosen is not None:
                self._id = yield from jobs.current_id(self._chosen)
            return (yield from call((yield from jobs.in_queue_of(self._id))))

        if self._tenant is None:
            return (yield from in_queue(self._task.jobs))
        of_tenant = TenantJobs(self._task.jobs, self._tenant, self._connection().known_tenants)
        if only_reads:
            return (yield from of_tenant.reading(self._open_transaction, in_queue))
        return (yield from in_queue((yield from of_tenant.resolved(self._open_transaction))))

    def _call[T](self, method: Callable[[StoredJob], Steps[T]], *, only_reads: bool = True) -> Steps[T]:
        transaction = self._open_transaction
        return self._with_jobs(lambda jobs: method(jobs.job(self._id, transaction)), only_reads=only_reads)

    def _change(self, method: Callable[[StoredJob], Steps[bool]]) -> Steps[bool]:
        """A coroutine that was made in the transaction can begin after its failure, and must not act alone then."""
        if self._transaction is not None and self._transaction.unawaited:
            self._transaction.require_open()
        if self._open_transaction is None:
            refuse_plain_write(self._connection().ask)
        return self._call(method, only_reads=False)

    def _final_status(self, jobs: TaskJobs, timeout_s: Duration | None) -> Steps[JobStatus]:
        """Wait for the end of the job. A transaction reads it only afterwards, or each wait would be a conflict."""
        transaction = self._open_transaction
        job = jobs.job(self._id, transaction)
        if not job.is_changed:
            status = yield from jobs.wait(self._id, timeout_s, self._note_queued)
            if transaction is None or not status.has_ended:
                return (yield from job.with_hold(status))
        status = yield from job.status()
        if status.has_ended:
            return status
        if job.is_changed:
            raise InvalidRequest(f"job {self._id} runs only after the commit", advice="commit before you call result")
        raise Conflict(f"job {self._id} has ended since the transaction read it")

    def _result(self, timeout_s: Duration | None) -> Steps[R]:
        name, signature = f"job {self._id} of task {self._task.name}", self._task.signature
        self._was_queued |= self._is_new and self._transaction is not None and self._transaction.has_committed
        status = yield from self._with_jobs(lambda jobs: self._final_status(jobs, timeout_s), only_reads=True)
        if status.state == "held":
            advice = "`zkv tenants release-jobs` lets the jobs of a tenant run, and `zkv queues resume` those of an app"
            raise Timeout(f"{name} is held, as a job of a restored copy", advice=advice)
        if not status.has_ended:
            raise Timeout(f"{name} is still {status.state}", advice="wait again, and check that a worker runs its task")
        if status.state == "dead":
            raise JobFailed(f"{name} has failed: {status.error}", error=status.error, traceback=status.traceback)
        if status.state == "cancelled":
            raise JobFailed(f"{name} was cancelled", advice="queue it again if it should run")
        if not status.result and signature.has_result:
            raise ResultGone(f"{name} has no result: {status.error or 'it has expired, or the job was never queued'}")
        if status.state == "absent" and not self._was_queued:
            what = f"{name} was never queued, or has finished without a result"
            raise ResultGone(what, advice='let the task return a value, or declare it with `unique="once"`')
        return cast(R, signature.decode_result(status.result))

    def _note_queued(self) -> None:
        self._was_queued = True


class JobHandle[R](_Handle[R]):
    """A job of a task. `Task.enqueue`, `Task.job` and `App.job` return it."""

    def _connection(self) -> AppConnection:
        return self._task.app.blocking()

    def status(self) -> JobStatus:
        """Return the present state of the job, with the error of a dead letter."""
        return run(self._task.app.blocking().ask, self._call(StoredJob.status))

    def result(self, *, timeout_s: Duration | None = None) -> R:
        """Wait for the end of the job, and return its result. Without `timeout_s`, it waits forever.

        Raises Timeout, JobFailed for a dead letter or a cancelled job, and ResultGone. For a task without a result, it
        returns None as soon as no job has this id, but raises ResultGone if nothing shows that the job was queued.
        """
        return run(self._task.app.blocking().ask, self._result(timeout_s))

    def cancel(self) -> bool:
        """Keep a waiting job from running. Returns False if it is running or has ended."""
        return run(self._task.app.blocking().ask, self._change(StoredJob.cancel))

    def run_now(self) -> bool:
        """Queue a job that waits for its time or its retry. Returns False for a job in any other state."""
        return run(self._task.app.blocking().ask, self._change(_run_now))

    def discard(self) -> bool:
        """Delete the job's dead letter. Returns False for a job in any other state."""
        return run(self._task.app.blocking().ask, self._change(StoredJob.discard))


def _run_now(job: StoredJob) -> Steps[bool]:
    return job.run_now(wall_ms())


def _unawaited(handle: _Handle[object]) -> list[str] | None:
    return None if handle._open_transaction is None else handle._open_transaction.unawaited


@twin_of(JobHandle)
class AsyncJobHandle[R](_Handle[R]):
    """`JobHandle` for asyncio."""

    def _connection(self) -> AsyncAppConnection:
        return self._task.app.aio()

    async def status(self) -> JobStatus:
        return await run_async(self._task.app.aio().ask, self._call(StoredJob.status))

    async def result(self, *, timeout_s: Duration | None = None) -> R:
        return await run_async(self._task.app.aio().ask, self._result(timeout_s))

    @awaited_before_commit("job", _unawaited)
    async def cancel(self) -> bool:
        return await run_async(self._task.app.aio().ask, self._change(StoredJob.cancel))

    @awaited_before_commit("job", _unawaited)
    async def run_now(self) -> bool:
        return await run_async(self._task.app.aio().ask, self._change(_run_now))

    @awaited_before_commit("job", _unawaited)
    async def discard(self) -> bool:
        return await run_async(self._task.app.aio().ask, self._change(StoredJob.discard))
