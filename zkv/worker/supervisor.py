"""The main process of a worker. It replaces runners that exit, and stops them after a signal."""

import asyncio
import signal
from typing import Final

from zkv.client.aio import AsyncClient
from zkv.client.runners import start
from zkv.errors import StartError
from zkv.worker.job_function import LOG, JobFunction
from zkv.worker.messages import Settings
from zkv.worker.runner_process import RunnerProcess

_FAILED_STARTS_MAX: Final = 3  # in a row; a single one can come from a kill or a brief lack of memory


class Supervisor:
    """Keeps one runner for a coroutine, or one for each concurrent job of a plain function."""

    def __init__(self, settings: Settings, function: JobFunction) -> None:
        self._settings = settings
        self._is_async = function.is_async
        self._queue = settings.open_queue(function.codec)
        self._runners: set[RunnerProcess] = set()
        self._is_stopping = False

    async def run(self) -> None:
        """Run jobs until a signal or the end of a burst. After a lasting error, stop likewise and raise it."""
        settings = self._settings
        for number in (signal.SIGTERM, signal.SIGINT):
            asyncio.get_running_loop().add_signal_handler(number, self._on_signal, number)
        LOG.info("%s runs the jobs of queue %s, %d at a time", settings.function, settings.queue, settings.concurrency)
        async with AsyncClient() as client:
            tasks = [start(self._keep_runner(client)) for _ in range(1 if self._is_async else settings.concurrency)]
            await asyncio.wait(tasks, return_when=asyncio.FIRST_EXCEPTION)
            self._stop()
            await asyncio.wait(tasks)
        for task in tasks:
            task.result()

    async def _keep_runner(self, client: AsyncClient) -> None:
        is_drained, failed_starts = False, 0
        while not (is_drained or self._is_stopping):
            runner = RunnerProcess(self._settings, client, self._queue, is_async=self._is_async)
            self._runners.add(runner)
            try:
                is_drained, failed_starts = await runner.run(), 0
            except StartError:
                failed_starts += 1
                if failed_starts == _FAILED_STARTS_MAX and not self._is_stopping:
                    raise
            self._runners.remove(runner)

    def _on_signal(self, number: int) -> None:
        if not self._is_stopping:
            self._stop()
            LOG.info("stopping: running jobs have %g s to finish", self._settings.grace_s)
        elif number == signal.SIGINT:  # one SIGTERM can arrive twice: for the process group, and through a parent
            self._interrupt()

    def _stop(self) -> None:
        self._is_stopping = True
        for runner in self._runners:
            runner.stop()
        asyncio.get_running_loop().call_later(self._settings.grace_s, self._interrupt)

    def _interrupt(self) -> None:
        for runner in self._runners:
            runner.interrupt()
