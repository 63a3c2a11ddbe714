"""A worker of the load of tenants. It has the dispatcher and the attempts of `zkv worker`, in one process."""

import asyncio
import logging
from collections import Counter
from collections.abc import Coroutine
from typing import Any, Final

from zkv.client.queues.blocking import surroundings
from zkv.client.runners import run_async
from zkv.core.apps.queues.dispatcher import Dispatcher
from zkv.core.apps.tasks.held import TaskJob
from zkv.core.apps.tasks.of_tenants.shares import QUICK_MS
from zkv.core.apps.tasks.source import task_sources
from zkv.core.client.retry_policy import is_temporary
from zkv.core.client.steps import Steps
from zkv.errors import Conflict, LeaseLost, NoSuchTenant, OutOfDiskSpace, QuotaExceeded, ZkvError
from zkv.lab.loads.tenants.billing import JOB_CALL, Billing, Records
from zkv.worker.app_program import AppProgram
from zkv.worker.settings import Settings

_SLOTS: Final = 3
_RETRY_S: Final = 0.2
_SLOW_SHARE: Final = 0.1  # of the attempts; they keep their slots so long that the worker divides its slots by tenant
_FAILURES: Final = logging.getLogger("zkv.queue")


class Worker:
    """Runs from its construction until `kill`. Errors that no fault explains are failures of the load."""

    def __init__(self, billing: Billing, records: Records, counts: Counter[str], lease_s: float) -> None:
        tasks = billing.app._tasks
        self._records = records
        self._counts = counts
        self._ask = tasks.aio().ask
        self._program = program = AppProgram(tasks, Settings(target=tasks.name))
        known = [task.worker_options() for task in tasks.by_name.values()]
        sources = task_sources(
            tasks.name, known, program.queues, surroundings(), host="load", pid=1, slots=_SLOTS, lease_s=lease_s
        )
        self._dispatcher = Dispatcher(sources)
        self._idle = _SLOTS
        self._has_news = asyncio.Event()
        self._tasks: list[asyncio.Task[None]] = []
        _FAILURES.addFilter(self._is_logged)
        self._begin(self._exchange())
        for steps in self._dispatcher.upkeep(lambda queue, error: self._note(error)):
            self._begin(run_async(self._ask, steps))

    def kill(self) -> None:
        """End the worker at once. It keeps its jobs until its lease expires."""
        for task in self._tasks:
            task.cancel()
        asyncio.gather(*self._tasks, return_exceptions=True).add_done_callback(self._restore_log)

    def _is_logged(self, _: logging.LogRecord) -> bool:
        """Faults make attempts fail, so `_note` judges their errors."""
        return False

    def _restore_log(self, _: object) -> None:
        _FAILURES.removeFilter(self._is_logged)

    def _begin(self, work: Coroutine[Any, Any, None]) -> None:
        self._tasks = [task for task in self._tasks if not task.done()]
        self._tasks.append(asyncio.create_task(work))
        self._tasks[-1].add_done_callback(lambda task: None if task.cancelled() else self._note(task.exception()))

    def _note(self, error: BaseException | None) -> None:
        if error is None or isinstance(error, NoSuchTenant | asyncio.CancelledError):
            return
        if not isinstance(error, ZkvError) or not is_caused_by_faults(error):
            self._records.fail(f"a worker has met {error!r}")

    async def _exchange(self) -> None:
        dispatcher = self._dispatcher
        while True:
            if not dispatcher.has_work(self._idle):
                self._has_news.clear()
                await self._has_news.wait()
                continue
            jobs, lost, errors = await run_async(self._ask, dispatcher.exchange(self._idle))
            self._idle -= len(jobs)
            for job in jobs:
                self._begin(self._attempt(job))
            for watch in dispatcher.watches():
                self._begin(self._watch(watch))
            for _, error in (*lost, *errors):
                self._note(error)
            await asyncio.sleep(_RETRY_S if errors else 0)

    async def _watch(self, watch: Steps[None]) -> None:
        await run_async(self._ask, watch)
        self._has_news.set()

    async def _attempt(self, job: TaskJob) -> None:
        callee, history = self._program.callee_of(job), self._records.history
        attempt = callee.attempt(callee.lend(job))
        JOB_CALL.set(call := history.begin())
        ending = await attempt.run_async()
        if call.statements and attempt.may_have_finished:
            history.end(call, attempt.error)
        self._note(attempt.error)
        self._counts[f"attempts of {job.record.task}"] += 1
        if self._records.rng.random() < _SLOW_SHARE:
            await asyncio.sleep(QUICK_MS / 1_000)
        self._dispatcher.finish(job, ending)
        self._idle += 1
        self._has_news.set()


def is_caused_by_faults(error: ZkvError) -> bool:
    """Whether outages, other callers or a lack of space explain this error."""
    return is_temporary(error) or isinstance(error, Conflict | LeaseLost | OutOfDiskSpace | QuotaExceeded)
