"""A task as its callers use it: they queue jobs, at once or in a transaction."""

from collections.abc import Callable
from datetime import datetime
from functools import partial, update_wrapper
from math import ceil
from typing import Any, NamedTuple, Self, overload

from zkv.client.app_connections import AppConnection, AsyncAppConnection
from zkv.client.finished_protocol import known_finished
from zkv.client.runners import run, run_async
from zkv.client.shared_methods import twin_of
from zkv.client.tasks import tracing
from zkv.client.tasks.definitions import TaskDefinition
from zkv.client.tasks.handles import AsyncJobHandle, JobHandle
from zkv.client.tasks.signature import Call
from zkv.client.tenants.context import in_tenants_of_call
from zkv.client.transactions.aio import AsyncTransaction
from zkv.client.transactions.blocking import Transaction
from zkv.client.transactions.plain_writes import refuse_plain_write
from zkv.client.unawaited_writes import awaited_before_commit
from zkv.core.apps.tasks.jobs import Enqueued
from zkv.core.apps.tasks.of_tenants.producers import TenantJobs
from zkv.core.apps.tenants.tenant import Tenant
from zkv.core.client.codecs.noted_values import Noted, storable
from zkv.core.client.durations import Duration, seconds
from zkv.core.client.steps import Steps
from zkv.core.client.transactions.transaction import TransactionBuffer
from zkv.core.formats.tasks import id_prefix
from zkv.errors import InvalidRequest


class _Choices(NamedTuple):
    """What `using` and `within` have chosen for the next jobs."""

    id: str | None = None
    at_ms: int | None = None
    delay_s: float = 0
    txn: Transaction | AsyncTransaction | None = None
    tenant: Tenant | None = None

    @property
    def buffer(self) -> TransactionBuffer | None:
        return None if self.txn is None else self.txn._buffer


class TaskAttributes[**P, R]:
    """The base of Task and AsyncTask, with all that sends no request."""

    def __init__(self, definition: TaskDefinition, choices: _Choices | None = None) -> None:
        self._definition = definition
        self._choices = choices or _Choices()
        update_wrapper(self, definition.function, updated=())

    @property
    def name(self) -> str:
        """The name by which stored jobs refer to the task."""
        return self._definition.name

    @property
    def blocking(self) -> "Task[P, R]":
        """This task for a caller that blocks."""
        return Task(self._definition, self._choices)

    @property
    def aio(self) -> "AsyncTask[P, R]":
        """This task for a caller that awaits."""
        return AsyncTask(self._definition, self._choices)

    def __call__(self, /, *args: Any, **kwargs: Any) -> Any:
        return self._definition.function(*args, **kwargs)

    def using(self, *, id: str | None = None, at: datetime | None = None, delay_s: Duration | None = None) -> Self:
        """Return this task with options for `enqueue`.

        - `id` prevents duplicates, as the task's option `unique` says. A task without a result needs that option.
        - `at` or `delay_s`: the job does not run earlier. `at` needs a time zone. A time in the past means now.
        """
        choices = self._choices if id is None else self._choices._replace(id=id)
        if at is not None and delay_s is not None:
            raise InvalidRequest("a job takes either `at` or `delay_s`, not both")
        if at is not None:
            if not isinstance(at, datetime) or at.utcoffset() is None:
                raise InvalidRequest(f"at must be a datetime with a time zone, not {at!r}")
            choices = choices._replace(at_ms=ceil(at.timestamp() * 1_000), delay_s=0)
        if delay_s is not None:
            choices = choices._replace(at_ms=None, delay_s=max(seconds(delay_s, "delay_s"), 0))
        return type(self)(self._definition, choices)

    @overload
    def within(self, txn: Transaction) -> "Task[P, R]": ...
    @overload
    def within(self, txn: AsyncTransaction) -> "AsyncTask[P, R]": ...
    def within(self, txn: Transaction | AsyncTransaction) -> "Task[P, R] | AsyncTask[P, R]":
        """Return this task in a transaction, whose commit queues the jobs: `mail.within(txn).enqueue(order)`.

        The handles of `enqueue` and `job` belong to it until it ends. In an AsyncTransaction, calls are awaited.
        """
        app, choices = self._definition.app, self._choices._replace(txn=txn, tenant=self._definition.tenant())
        if isinstance(txn, Transaction):
            txn._admit(app.blocking().ask)
            return Task(self._definition, choices)
        if isinstance(txn, AsyncTransaction):
            txn._admit(app.aio().ask)
            return AsyncTask(self._definition, choices)
        raise InvalidRequest(f"within needs a transaction, not {type(txn).__name__}")

    def _enqueue(
        self, args: tuple[Any, ...], kwargs: dict[str, Any], connection: AppConnection | AsyncAppConnection
    ) -> Steps[Enqueued]:
        task, choices = self._definition, self._choices
        if choices.txn is None:
            refuse_plain_write(connection.ask)
        if choices.id is not None:
            task.require_meaning_of_id()
        tenant = choices.tenant or task.tenant()
        jobs = task.jobs if tenant is None else TenantJobs(task.jobs, tenant, connection.known_tenants)
        prefix = "" if tenant is None or choices.id is None else id_prefix(task.app.name, tenant.name)
        call = Call(args, kwargs, tracing.current_headers(), prefix)
        data = task.signature.encode(call)
        enqueue = partial(
            jobs.enqueue,
            key=task.key_of(call),
            id=choices.id,
            at_ms=choices.at_ms,
            delay_s=choices.delay_s,
            transaction=choices.buffer,
        )
        return _enqueue_noted(enqueue, data, prefix, connection) if type(data) is Noted else enqueue(data)


def _enqueue_noted(
    enqueue: Callable[[bytes], Steps[Enqueued]],
    data: Noted,
    prefix: str,
    connection: AppConnection | AsyncAppConnection,
) -> Steps[Enqueued]:
    stored = yield from storable(data, known_finished(connection.ask))
    job = yield from enqueue(stored)
    return job._replace(id=prefix + job.id) if stored == data else job


class Task[**P, R](TaskAttributes[P, R]):
    """A function that workers run. `App.task` makes it. A direct call runs the function here, without a job."""

    def enqueue(self, /, *args: P.args, **kwargs: P.kwargs) -> JobHandle[R]:
        """Queue a job with these arguments. Raises InvalidRequest if they do not fit the function's annotations.

        After an error with the effect "unknown", the job may exist.
        """
        connection = self._definition.app.blocking()
        steps = self._enqueue(args, kwargs, connection)
        job = run(connection.started().ask, steps)
        return JobHandle(self._definition, job.id, self._choices.buffer, self._choices.tenant, is_new=job.is_new)

    def job(self, id: str) -> JobHandle[R]:
        """Return the handle of a job, by its own id or by the one that was given to `using`. This sends no request."""
        return JobHandle(self._definition, id, self._choices.buffer, self._choices.tenant)


def _unawaited(task: TaskAttributes[..., Any], *_: object) -> list[str] | None:
    return None if task._choices.txn is None else task._choices.txn._buffer.unawaited


@twin_of(Task)
class AsyncTask[**P, R](TaskAttributes[P, R]):
    """`Task` for callers that await. Its function need not be a coroutine."""

    @awaited_before_commit("task", _unawaited)
    @in_tenants_of_call
    async def enqueue(self, /, *args: P.args, **kwargs: P.kwargs) -> AsyncJobHandle[R]:
        connection = self._definition.app.aio()
        steps = self._enqueue(args, kwargs, connection)
        client = await connection.started()
        job = await run_async(client.ask, steps)
        return AsyncJobHandle(self._definition, job.id, self._choices.buffer, self._choices.tenant, is_new=job.is_new)

    def job(self, id: str) -> AsyncJobHandle[R]:
        return AsyncJobHandle(self._definition, id, self._choices.buffer, self._choices.tenant)
