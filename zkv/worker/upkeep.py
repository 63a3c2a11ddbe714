"""Runs the upkeep of an app in the worker's main process: expiry, abandoned index builds, and garbage.

It computes in time slices, so the exchanges of jobs go on. While jobs run, it also has only a share of the time.
"""

import asyncio
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import asynccontextmanager, suppress
from functools import partial
from typing import Any, Final

from zkv.client.documents.async_metering import run_metered
from zkv.client.documents.blocking import environment
from zkv.client.queues.blocking import surroundings
from zkv.client.runners import AsyncAsk, run_async, start, submit
from zkv.core.apps.tasks.cluster_time import ClusterTime
from zkv.core.client.request import Request
from zkv.core.client.steps import Steps
from zkv.documents.store.document_store import DocumentStore
from zkv.documents.store.operations.upkeep_duties import Duty
from zkv.errors import ZkvError
from zkv.net import machine
from zkv.worker.log import LOG

ROUND_S = 10.0  # between two rounds of a duty
BUSY_SHARE: Final = 0.2  # of the time, for the computations of all duties while jobs run
_CLOSE_S: Final = 1.0


class AppUpkeep:
    """The upkeep of one app. `is_busy` says whether jobs are running.

    All duties use the cluster's time, so a worker whose clock is ahead deletes no live document.
    """

    def __init__(self, app: str, ask: AsyncAsk, is_busy: Callable[[], bool]) -> None:
        time = self._time = ClusterTime(surroundings())
        self._upkeep = DocumentStore(lambda: environment()._replace(now_ms=time.now_ms()), runs_together=True).upkeep(
            app
        )
        self._ask = ask
        self._is_busy = is_busy
        self._resume_s = 0.0  # until then, the duties have used up their share

    @asynccontextmanager
    async def running(self) -> AsyncIterator[None]:
        """Repeat all duties during the block, and log their errors. After it, another worker can take over at once."""
        task = start(self._run())
        try:
            yield
        finally:
            task.cancel()
            await asyncio.wait([task])
        with suppress(ZkvError):
            await run_async(self._ask, self._upkeep.close(), _CLOSE_S)

    async def _run(self) -> None:
        lease, *others = self._upkeep.duties
        await self._run_once(lease, partial(submit, self._ask))
        await asyncio.gather(self._keep_lease(lease), *map(self._repeat, others))

    async def _keep_lease(self, lease: Duty) -> None:
        while True:
            await asyncio.sleep(ROUND_S)
            await self._run_once(lease, partial(submit, self._ask))

    async def _repeat(self, duty: Duty) -> None:
        while True:
            if not await self._run_once(duty, self._within_share()):
                await asyncio.sleep(ROUND_S)

    async def _run_once(self, duty: Duty, ask: Callable[[Request[Any]], Awaitable[Any]]) -> bool:
        (outcome,) = await asyncio.gather(run_metered(self._round_of(duty), ask), return_exceptions=True)
        if isinstance(outcome, ZkvError):
            LOG.warning("the worker cannot %s: %s", duty.what, outcome)
        elif isinstance(outcome, BaseException):  # a bug must end neither the jobs nor the next rounds
            LOG.error("the worker cannot %s", duty.what, exc_info=outcome)
        return outcome is True

    def _round_of(self, duty: Duty) -> Steps[object]:
        yield from self._time.read_ms()
        return (yield from duty.run())

    def _within_share(self) -> Callable[[Request[Any]], Awaitable[Any]]:
        """Return an `ask` for one round, which first waits for as long as the computation before it demands."""
        answered_s = machine.monotonic_s()

        async def ask(request: Request[Any]) -> Any:
            nonlocal answered_s
            if self._is_busy():
                now_s = machine.monotonic_s()
                self._resume_s = max(self._resume_s, answered_s) + (now_s - answered_s) / BUSY_SHARE
                await asyncio.sleep(self._resume_s - now_s)
            try:
                return await submit(self._ask, request)
            finally:
                answered_s = machine.monotonic_s()

        return ask
