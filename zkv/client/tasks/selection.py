"""The jobs of an app that a caller has selected by task, state and queue, and the pauses of its queues."""

from collections.abc import AsyncIterator, Callable, Iterator
from typing import TypeAlias

from zkv.client.queues.blocking import wall_ms
from zkv.client.runners import run, run_async
from zkv.client.shared_methods import twin_of
from zkv.client.tasks.definitions import AppTasks
from zkv.client.tenants.coverage import Coverage
from zkv.client.transactions.plain_writes import refuse_plain_write
from zkv.core.apps.queues.task_rows import TaskRows
from zkv.core.apps.tasks import pauses
from zkv.core.apps.tasks.bulk import Action, change_all, states_for
from zkv.core.apps.tasks.inventory import stored_queues
from zkv.core.apps.tasks.listing import JobFilter, ListedJob, list_jobs, with_arguments
from zkv.core.apps.tasks.of_tenants.whole_queue import parts_of
from zkv.core.apps.tenants.tenant import KnownTenants
from zkv.core.client.concurrent_steps import concurrently
from zkv.core.client.steps import Steps
from zkv.errors import InvalidRequest

JobProgress: TypeAlias = Callable[[int], object]


class _Selection:
    """The base of JobSelection and AsyncJobSelection. It keeps the tenant in which it was made."""

    def __init__(
        self, app: AppTasks, task: str | None, state: str | None, queue: str | None, all_tenants: bool | None = None
    ) -> None:
        for name in task, queue:
            if not isinstance(name, str | None):
                raise InvalidRequest(f"task and queue must be names (str), not {name!r}")
        self._app = app
        self._chosen = JobFilter(task, state)
        self._chosen.states()
        self._queue = queue
        is_per_tenant = any(one.options.per_tenant for one in app.by_name.values())
        self._covered = Coverage(app.name, "app.jobs", all_tenants, is_per_tenant=is_per_tenant)

    def _queues(self) -> Steps[list[TaskRows]]:
        """Return the queues to read. In a tenant, this also narrows the filter, and raises NoSuchTenant."""
        app, partition, tenant = self._app.name, "", self._covered.tenant
        yield from self._covered.confirm()
        if tenant is not None:
            found = yield from tenant.read(KnownTenants())
            self._chosen, partition = self._chosen._replace(tenant_id=found.record.id), tenant.partition
        names = (yield from stored_queues(partition or app)) if self._queue is None else [self._queue]
        queues = [TaskRows(app, name, partition) for name in names]
        if not self._covered.is_all:
            return queues
        return [part for parts in (yield from concurrently([*map(parts_of, queues)])) for part in parts]

    def _change(self, action: Action, progress: JobProgress | None) -> Steps[int]:
        states_for(action, self._chosen)
        refuse_plain_write(self._app.client.ask)
        queues = yield from self._queues()
        report = progress or (lambda _: None)
        return (yield from change_all(queues, action, self._chosen, wall_ms, lambda _, count: report(count)))


class JobSelection(_Selection):
    """Iterates over ListedJob objects, which it reads in pages. `App.jobs` returns it.

    It keeps the tenant in which it was made.

    Each method changes the jobs in batches, and returns their number. `progress` gets the number so far.
    After an error, the earlier batches stay committed.
    """

    def __iter__(self) -> Iterator[ListedJob]:
        ask = self._app.blocking().ask
        for rows in run(ask, self._queues()):
            cursor: str | None = ""
            while cursor is not None:
                jobs, cursor = run(ask, list_jobs(rows, self._chosen, cursor))
                yield from filter(None, (run(ask, with_arguments(rows, job)) for job in jobs))

    def cancel(self, *, progress: JobProgress | None = None) -> int:
        """Cancel the jobs that are queued, held, delayed or retrying."""
        return run(self._app.blocking().ask, self._change("cancel", progress))

    def run_now(self, *, progress: JobProgress | None = None) -> int:
        """Queue the jobs that are delayed or retrying."""
        return run(self._app.blocking().ask, self._change("run_now", progress))

    def requeue(self, *, progress: JobProgress | None = None) -> int:
        """Queue the dead letters again, with their attempts reset."""
        return run(self._app.blocking().ask, self._change("requeue", progress))

    def discard(self, *, progress: JobProgress | None = None) -> int:
        """Delete the dead letters."""
        return run(self._app.blocking().ask, self._change("discard", progress))


@twin_of(JobSelection)
class AsyncJobSelection(_Selection):
    """`JobSelection` for asyncio. It is read with `async for`."""

    async def __aiter__(self) -> AsyncIterator[ListedJob]:
        ask = self._app.aio().ask
        for rows in await run_async(ask, self._queues()):
            cursor: str | None = ""
            while cursor is not None:
                jobs, cursor = await run_async(ask, list_jobs(rows, self._chosen, cursor))
                async for job in self._whole(rows, jobs):
                    yield job

    async def _whole(self, rows: TaskRows, jobs: list[ListedJob]) -> AsyncIterator[ListedJob]:
        for job in jobs:
            if whole := await run_async(self._app.aio().ask, with_arguments(rows, job)):
                yield whole

    async def cancel(self, *, progress: JobProgress | None = None) -> int:
        return await run_async(self._app.aio().ask, self._change("cancel", progress))

    async def run_now(self, *, progress: JobProgress | None = None) -> int:
        return await run_async(self._app.aio().ask, self._change("run_now", progress))

    async def requeue(self, *, progress: JobProgress | None = None) -> int:
        return await run_async(self._app.aio().ask, self._change("requeue", progress))

    async def discard(self, *, progress: JobProgress | None = None) -> int:
        return await run_async(self._app.aio().ask, self._change("discard", progress))


def set_paused(app: AppTasks, queue: str, *, is_paused: bool) -> Steps[None]:
    """Pause or resume a queue. Raises InvalidRequest for an unknown one, so that a typing error drops no pause."""
    refuse_plain_write(app.client.ask)
    known = {task.options.queue for task in app.by_name.values()} | set((yield from stored_queues(app.name)))
    if queue not in known:
        advice = f"its queues of tasks are: {', '.join(sorted(known)) or 'none'}"
        raise InvalidRequest(f"app {app.name} has no task, job or worker in a queue {queue!r}", advice=advice)
    rows = TaskRows(app.name, queue)
    yield from (pauses.pause(rows) if is_paused else pauses.resume(rows))


def paused_queues(app: AppTasks) -> Steps[list[str]]:
    """Return the names of the paused queues."""
    paused = []
    for queue in (yield from stored_queues(app.name)):
        if (yield from pauses.is_paused(TaskRows(app.name, queue))):
            paused.append(queue)
    return paused
