"""The program of `zkv worker MODULE`: the tasks of an app."""

import inspect
import os
import socket
from collections.abc import Iterator, Sequence
from contextlib import AbstractContextManager, ExitStack, contextmanager
from pathlib import Path
from typing import Any, Final

import msgspec

from zkv.client import tracing
from zkv.client.aio import AsyncClient
from zkv.client.finished_protocol import known_finished
from zkv.client.io.socket_loop import target_of
from zkv.client.lazy import addresses_of
from zkv.client.queues.blocking import surroundings
from zkv.client.runners import run, run_async
from zkv.client.tasks.definitions import AppTasks, TaskDefinition
from zkv.client.tasks.running_job import RUNNING, RunningJob
from zkv.client.tasks.signature import Call, WouldDrop
from zkv.client.tasks.tracing import continued
from zkv.client.tenants.context import only
from zkv.client.transactions.aio import AsyncTransaction
from zkv.client.transactions.blocking import Transaction
from zkv.core.apps.queues.endings import Ending, Way, ending_of
from zkv.core.apps.queues.source import Source
from zkv.core.apps.tasks.held import TaskJob
from zkv.core.apps.tasks.source import task_sources
from zkv.core.apps.tenants.tenant import Tenant
from zkv.core.client.codecs.noted_values import Noted, storable
from zkv.core.client.steps import Steps
from zkv.core.client.transactions.hot_rows import of_kind
from zkv.core.client.transactions.transaction import TransactionBuffer
from zkv.core.formats.tasks import PER_TENANT, tenant_in, tick_in, without_tenant
from zkv.errors import CodecError, InvalidRequest
from zkv.worker.attempt import Attempt
from zkv.worker.left_jobs import LeftJobs
from zkv.worker.log import LOG
from zkv.worker.settings import Settings

_CONCURRENCY: Final = 10
_CLIENT_CODE: Final = str(Path(inspect.getfile(AsyncClient)).parent) + os.sep
_DECODER: Final = msgspec.msgpack.Decoder(TaskJob)


class AppProgram:
    """The tasks of an app in the queues that the settings name, or in all. Raises InvalidRequest.

    An app that `needs_upkeep` may have no tasks.
    """

    def __init__(self, app: AppTasks, settings: Settings, *, needs_upkeep: bool = False) -> None:
        _refuse_unused_options(app, settings)
        known = list(dict.fromkeys(task.options.queue for task in app.by_name.values()))
        if not known and (not needs_upkeep or settings.is_burst or settings.queues):
            raise InvalidRequest(f"app {app.name} has no tasks", advice="import the modules that define them")
        self.app_name = app.name
        self.queues: Sequence[str] = settings.queues or known
        self.concurrency = settings.concurrency or _CONCURRENCY
        self._app = app
        self._lease_s = settings.lease_s
        self._tasks = list(app.by_name.values())
        self.callees = {task.options.label: _TaskCallee(task, settings.time_limit_s) for task in self._tasks}

    def sources(self) -> Sequence[Source[Any]]:
        used = {task.options.queue for task in self._tasks}
        for queue in set(self.queues) - used:
            LOG.warning(
                "no task uses the queue %s; only jobs from earlier versions of the app can be in it; the tasks need %s",
                queue,
                " ".join(f"--queue {name}" for name in sorted(used)),
            )
        return task_sources(
            self._app.name,
            [task.worker_options() for task in self._tasks],
            self.queues,
            surroundings(),
            host=socket.gethostname(),
            pid=os.getpid(),
            slots=self.concurrency,
            lease_s=self._lease_s,
        )

    def callee_of(self, job: TaskJob) -> "_TaskCallee":
        return self.callees[job.record.task + PER_TENANT if job.record.tenant else job.record.task]

    def connect(self) -> object:
        return self._app.blocking().started()

    async def connect_async(self) -> AsyncClient:
        await self._app.aio().client.shard_map()  # this reports an outage sooner than the app's start
        return await self._app.aio().started()


class _TaskCallee:
    def __init__(self, task: TaskDefinition, time_limit_s: float | None) -> None:
        self.task = task
        self.name = task.options.label  # a runner whose task has the other mode leaves the job to others
        self.title = f"task {task.name}"
        self.is_async = task.signature.transaction is AsyncTransaction or inspect.iscoroutinefunction(task.function)
        self.acknowledges = task.signature.transaction is not None
        self.time_limit_s = min(filter(None, (task.time_limit_s, time_limit_s)), default=None)
        self.left = LeftJobs()

    def lend(self, job: TaskJob) -> bytes:
        return msgspec.msgpack.encode(job)

    def take_back(self, job: TaskJob) -> None:
        """Do nothing, because the supervisor renews the leases of tasks all the time."""

    def attempt(self, claim: bytes) -> Attempt:
        return _TaskAttempt(self, _DECODER.decode(claim))


class _TaskAttempt(Attempt):
    def __init__(self, callee: _TaskCallee, job: TaskJob) -> None:
        title = f"job {job.record.reference} of {callee.title}"
        super().__init__(callee.task.function, title, job.record.attempts, callee.time_limit_s)
        self._task = callee.task
        self._left = callee.left
        self._job = job
        self._final = callee.task.final
        self._result: bytes | None = None
        self._transaction: TransactionBuffer | None = None
        self._may_start = True
        record = job.record
        self._tenant = Tenant(callee.task.app.name, record.tenant, tenant_in(record.id)) if record.tenant else None

    @property
    def may_have_finished(self) -> bool:
        transaction = self._transaction
        return transaction is not None and transaction.may_have_effect

    def _run(self) -> None:
        if self._task.options.rate is not None:
            self._may_start = run(self._task.app.blocking().ask, self._task.jobs.confirm_start(self._job))
        if not self._may_start:
            return
        with self._in_tenant(), self._in_hooks() as call:
            if self._task.signature.transaction is None:
                self._keep(self._call(*call.args, **call.kwargs))
            else:
                self._task.app.blocking().started().transact(of_kind(self._transact, self._task.function))

    async def _run_async(self) -> None:
        if self._task.options.rate is not None:
            self._may_start = await run_async(self._task.app.aio().ask, self._task.jobs.confirm_start(self._job))
        if not self._may_start:
            return
        with self._in_tenant(), self._in_hooks() as call:
            if self._task.signature.transaction is None:
                await self._keep_async(await self._limited(self._call_async(*call.args, **call.kwargs)))
            else:
                client = await self._task.app.aio().started()
                await self._limited(client.transact(of_kind(self._transact_async, self._task.function)))

    def _transact(self, txn: Transaction) -> None:
        if self._tenant is not None:  # also a job that writes only shared data stores nothing after a drop
            connection = self._task.app.blocking()
            run(connection.ask, self._tenant.within(connection.known_tenants, txn._buffer))
        with self._acknowledging(txn) as call:
            self._keep(self._call(txn, *call.args, **call.kwargs))
            if self._can_have_follow_up and not txn._buffer.is_finished:
                run(txn._ask, self._task.jobs.read_follow_up(self._job, txn._buffer), txn._timeout_s)

    async def _transact_async(self, txn: AsyncTransaction) -> None:
        if self._tenant is not None:
            connection = self._task.app.aio()
            await run_async(connection.ask, self._tenant.within(connection.known_tenants, txn._buffer))
        with self._acknowledging(txn) as call:
            await self._keep_async(await self._call_async(txn, *call.args, **call.kwargs))
            if self._can_have_follow_up and not txn._buffer.is_finished:
                await run_async(txn._ask, self._task.jobs.read_follow_up(self._job, txn._buffer), txn._timeout_s)

    @property
    def _can_have_follow_up(self) -> bool:
        return self._task.options.unique == "waiting"

    @contextmanager
    def _acknowledging(self, txn: Transaction | AsyncTransaction) -> Iterator[Call]:
        """Add the acknowledgement after the block. A repeated block gets new arguments, since it can change them."""
        buffer, self._transaction = txn._buffer, None
        buffer.is_of_running_task = True
        yield self._task.signature.decode(self._job.data, checks_fields=False)
        buffer.is_of_running_task = False
        if self._unawaited:
            txn.cancel()
        if not buffer.is_finished:
            self._task.jobs.acknowledge(self._job, self._result, buffer)
            self._transaction = buffer

    def _in_tenant(self) -> AbstractContextManager[None]:
        """A shared task has no tenant, even if `run_jobs` runs it inside a block."""
        return only(self._tenant)

    @contextmanager
    def _in_hooks(self) -> Iterator[Call]:
        """Run the block as the current job, in its span and the app's hooks."""
        task, record, options = self._task, self._job.record, self._task.options
        call = task.signature.decode(self._job.data)
        job = RunningJob(
            call.id_prefix + without_tenant(record.id) if record.tenant else record.id,
            task.name,
            self._job.queue,
            record.attempts,
            options.policy.max_attempts,
            call.args,
            call.kwargs,
            record.ready_ms or 0,
            None if self._job.data else tick_in(record.nonce) or record.ready_ms,  # an old nonce has no tick
            record.tenant or None,
        )
        RUNNING.set(job)
        if not task.app.hooks and not tracing.is_in_use():
            yield call
            return
        with ExitStack() as stack:
            if tracing.is_in_use():
                stack.enter_context(continued(call.trace, job))
            for hook in task.app.hooks:
                stack.enter_context(_Unsuppressing(hook(job)))
            yield call

    def _keep(self, returned: object) -> None:
        if (noted := self._encode(returned)) is not None:
            ask = self._task.app.blocking().ask
            run(ask, self._keep_noted(noted, known_finished(ask)))

    async def _keep_async(self, returned: object) -> None:
        if (noted := self._encode(returned)) is not None:
            ask = self._task.app.aio().ask
            await run_async(ask, self._keep_noted(noted, known_finished(ask)))

    def _encode(self, returned: object) -> Noted | None:
        """Set the result, and return it if its form depends on the cluster."""
        try:
            self._result = self._task.signature.encode_result(returned)
        except InvalidRequest as error:
            self._final += (type(error),)  # a further attempt would repeat the job's effects, and fail likewise
            raise
        return self._result if type(self._result) is Noted else None

    def _keep_noted(self, noted: Noted, finished: int | None) -> Steps[None]:
        try:
            self._result = yield from storable(noted, finished)
        except CodecError:
            self._final += (CodecError,)
            raise

    def _must_await(self, code: Any) -> bool:
        """A task must also await each call of zkv. Otherwise it would be acknowledged without that write or job."""
        return code.co_filename.startswith(_CLIENT_CODE) or super()._must_await(code)

    def _ending(self, error: BaseException | None) -> Ending:
        if not self._may_start:
            return Ending(Way.RELEASED)
        if isinstance(error, WouldDrop):
            self.error = error
            return self._left.leave(self._job.record.reference, error, self._job.claim_answered_ms)
        return ending_of(
            error, result=self._result, final=self._final, unawaited=self._unawaited, transaction=self._transaction
        )


class _Unsuppressing:
    """The context manager of a hook. If it could suppress an error, a job that has failed would be acknowledged."""

    def __init__(self, inner: Any) -> None:
        self._inner = inner

    def __enter__(self) -> None:
        self._inner.__enter__()

    def __exit__(self, *error: object) -> None:
        self._inner.__exit__(*error)


def _refuse_unused_options(app: AppTasks, settings: Settings) -> None:
    for option in ("table", "max_attempts", "backoff"):
        if option in settings.given:
            advice = "leave it out; `@app.task` takes max_attempts and backoff_s"
            raise InvalidRequest(f"--{option.replace('_', '-')} does not apply to the tasks of an app", advice=advice)
    if "address" in settings.given and set(addresses_of(app.client)).isdisjoint(target_of((), None)[0]):
        what = f"--address does not apply, because the code of app {app.name} names another address"
        raise InvalidRequest(what, advice="remove one of the two")
