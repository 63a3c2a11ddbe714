"""Runs the due jobs of an app in the process of a test, where its mocks and its debugger apply."""

import asyncio
from contextvars import Context
from typing import Any, Final

from zkv.client.app import App
from zkv.client.async_app import AsyncApp
from zkv.client.runners import run, run_async
from zkv.core.apps.queues.dispatcher import Dispatcher
from zkv.core.apps.queues.endings import Ending
from zkv.core.apps.tasks.queue_source import TaskSource
from zkv.core.client.steps import Steps
from zkv.errors import JobFailed
from zkv.worker.app_program import AppProgram
from zkv.worker.attempt import Attempt
from zkv.worker.dropped_coroutines import notice_dropped_coroutines
from zkv.worker.settings import Settings

_LEASE_S: Final = 3_600  # it is not renewed, and a job can stop in a debugger


def run_jobs(app: App | AsyncApp, *, raises: bool = True) -> int:
    """Run the app's jobs one by one until none is due, and return the number of attempts.

    That includes the jobs that they queue. A failed attempt counts as in a worker, and its error is then raised here,
    unless `raises` is False. Plain functions have no time limit. Dates follow the clock of this process.
    A job does not see the caller's context variables, but those after pytest has imported the tests. Without pytest,
    or after a later declaration, it sees those with which the app's last task or hook was declared.
    """
    jobs, ask = _DueJobs(app, raises=raises), app._tasks.blocking().ask
    loop = asyncio.Runner(loop_factory=asyncio.new_event_loop)
    try:
        while (attempt := run(ask, jobs.next_attempt())) is not None:
            variables = app._tasks.variables.copy()
            ending = loop.run(_in_own_task(attempt, variables)) if jobs.is_async else variables.run(attempt.run)
            jobs.finish(attempt, ending)
    finally:
        loop.close()
        run(ask, jobs.dispatcher.close())
    return jobs.count


async def run_jobs_async(app: App | AsyncApp, *, raises: bool = True) -> int:
    """`run_jobs` for asyncio. Coroutines run in the caller's event loop, and plain functions in a thread."""
    jobs, ask = _DueJobs(app, raises=raises), app._tasks.aio().ask
    try:
        while (attempt := await run_async(ask, jobs.next_attempt())) is not None:
            variables = app._tasks.variables.copy()
            ending = (
                _in_own_task(attempt, variables) if jobs.is_async else asyncio.to_thread(variables.run, attempt.run)
            )
            jobs.finish(attempt, await ending)
    finally:
        await run_async(ask, jobs.dispatcher.close())
    return jobs.count


async def _in_own_task(attempt: Attempt, variables: Context) -> Ending:
    async with asyncio.TaskGroup() as group:  # it passes on a cancellation of the caller, which the attempt catches
        task = group.create_task(attempt.run_async(), context=variables)
    return task.result()


class _DueJobs:
    """A worker with one slot. `is_async` describes the attempt that runs."""

    def __init__(self, app: App | AsyncApp, *, raises: bool) -> None:
        notice_dropped_coroutines()
        self._program = AppProgram(app._tasks, Settings(target=app.name, concurrency=1, lease_s=_LEASE_S))
        sources = self._program.sources()
        for source in sources:
            assert isinstance(source, TaskSource)
            source.trust_own_clock()
        self.dispatcher = Dispatcher(sources)
        self._has_partitions = any(source.turns is not None for source in sources)
        self.count = 0
        self.is_async = False
        self._raises = raises
        self._job: Any = None
        self._error: BaseException | None = None

    def next_attempt(self) -> Steps[Attempt | None]:
        """Store the last ending, and claim a job if one is due."""
        if not self.count:
            yield from self.dispatcher.tick()
        yield from self._claim(0)
        if self._error is not None:
            raise self._error
        self.dispatcher.look_again(in_partitions=False)  # they are many, so all are read only if no other job is due
        self._job = yield from self._claim(1)
        if self._job is None and self._has_partitions and self.count:
            self.dispatcher.look_again()
            self._job = yield from self._claim(1)
        if self._job is None:
            return None
        callee = self._program.callee_of(self._job)
        self.count += 1
        self.is_async = callee.is_async
        return callee.attempt(callee.lend(self._job))

    def finish(self, attempt: Attempt, ending: Ending) -> None:
        self.dispatcher.finish(self._job, ending).look_again()
        is_interrupt = not isinstance(attempt.error, Exception | SystemExit | asyncio.CancelledError | None)
        if ending.error and (self._raises or is_interrupt):
            self._error = attempt.error or JobFailed(ending.error, error=ending.error, advice="change the task's code")

    def _claim(self, idle: int) -> Steps[Any]:
        while self.dispatcher.has_work(idle):
            jobs, _, errors = yield from self.dispatcher.exchange(idle)
            if errors:
                raise errors[0][1]
            if jobs:
                return jobs[0]
        return None
