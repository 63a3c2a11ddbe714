"""The supervisor's side of one runner: it starts the process, passes jobs to it, and ends those that it leaves."""

import asyncio
import os
import signal
from contextlib import ExitStack, closing, suppress
from socket import socket, socketpair
from typing import Any, Final

from zkv.client.aio import AsyncClient
from zkv.client.runners import run_async, start
from zkv.core.client.queues.held_job import HeldJob
from zkv.core.client.queues.queue import WorkQueue
from zkv.errors import LeaseLost, StartError, ZkvError
from zkv.worker import runner
from zkv.worker.claimer import Claimer
from zkv.worker.job_function import LOG
from zkv.worker.messages import IDLE, RETURNED, Settings, encode_job

_CANCEL_S: Final = 2.0  # for a coroutine to end after its time limit
_EXIT_S: Final = 2.0  # for a runner to exit after its sockets are closed


class RunnerProcess:
    """One runner, from its start to its exit. It has a slot for each job that it can run at a time.

    Invariant: a job that the runner has received is put back only after the runner's exit.
    """

    _exit: asyncio.Task[int]  # from the start of the process

    def __init__(self, settings: Settings, client: AsyncClient, queue: WorkQueue[Any], *, is_async: bool) -> None:
        self._settings = settings
        self._client = client
        self._claimer = Claimer(client, queue, is_burst=settings.is_burst)
        self._slots = settings.concurrency if is_async else 1
        self._limit_s = settings.time_limit_s
        if is_async and self._limit_s is not None:
            self._limit_s += _CANCEL_S
        self._kill = asyncio.Event()
        self._has_started = False
        self._is_interrupted = False

    def stop(self) -> None:
        """Claim no further jobs. Kill a runner that is still starting, because it can be waiting for the cluster."""
        self._claimer.stop()
        if not self._has_started:
            self._kill.set()

    def interrupt(self) -> None:
        """Kill the runner, and give its jobs back without counting their attempts."""
        self._is_interrupted = True
        self._claimer.stop()
        self._kill.set()

    async def run(self) -> bool:
        """Run jobs until the runner has exited. Returns whether that was the end of a burst.

        Raises StartError if the runner cannot start, and ZkvError if the cluster refuses claims.
        """
        with ExitStack() as stack:
            pairs = [[*map(stack.enter_context, socketpair())] for _ in range(1 + self._slots)]
            passed = [theirs.fileno() for _, theirs in pairs]
            command = runner.command(self._settings, passed)
            process = await asyncio.create_subprocess_exec(
                *command, stdin=asyncio.subprocess.DEVNULL, pass_fds=passed, start_new_session=True
            )
            for _, theirs in pairs:
                theirs.close()
            self._exit = start(self._watch(process))
            slots = [start(self._serve(ours)) for ours, _ in pairs[1:]]
            await asyncio.wait(slots, return_when=asyncio.FIRST_EXCEPTION)
            is_drained = not self._claimer.is_stopped
            self._claimer.stop()
            await asyncio.wait(slots)
            status = await self._exit_status()
        for slot in slots:
            slot.result()
        if not self._has_started:
            raise StartError(f"the process for jobs exited with status {status} at its start", advice="see its output")
        return is_drained

    async def _watch(self, process: asyncio.subprocess.Process) -> int:
        """Wait until the runner exits or must be killed. Kill its whole group, and return its exit status."""
        status = start(process.wait())
        status.add_done_callback(lambda _: self._kill.set())
        await self._kill.wait()
        self._claimer.stop()
        with suppress(ProcessLookupError, PermissionError):  # macOS refuses a group of which all have exited
            os.killpg(process.pid, signal.SIGKILL)
        return await status

    async def _exit_status(self) -> int:
        await asyncio.wait([self._exit], timeout=_EXIT_S)
        self._kill.set()
        return await self._exit

    async def _serve(self, slot: socket) -> None:
        reader, writer = await asyncio.open_connection(sock=slot)
        with closing(writer):
            if not await self._receive(reader, IDLE):
                return
            self._has_started = True
            while (job := await self._claimer.next_job()) is not None:
                if self._claimer.is_stopped:
                    await self._put_back(job, None)
                else:
                    writer.write(encode_job(job))
                    await self._supervise(job, reader)

    async def _supervise(self, job: HeldJob, reader: asyncio.StreamReader) -> None:
        try:
            async with asyncio.timeout(self._limit_s):
                has_returned = await self._receive(reader, RETURNED)
        except TimeoutError:
            self.interrupt()
            await self._exit
            await self._put_back(job, self._settings.time_limit_error())
            return
        if not (has_returned and await self._receive(reader, IDLE)):
            crash = ChildProcessError(f"the process of the job exited with status {await self._exit_status()}")
            await self._put_back(job, None if self._is_interrupted else crash)

    async def _receive(self, reader: asyncio.StreamReader, expected: bytes) -> bool:
        """Wait for the next message. If the runner has closed the socket, stop claiming and return False."""
        with suppress(ConnectionError):
            if message := await reader.read(1):
                assert message == expected
                return True
        self._claimer.stop()
        return False

    async def _put_back(self, job: HeldJob, error: Exception | None) -> None:
        """Retry a job after `error`, or else release it."""
        name = f"job {job.record.id} of queue {self._settings.queue}"
        try:
            if error is None:
                await run_async(self._client.ask, job.release())
                LOG.info("%s was given back", name)
            else:
                LOG.error("%s has failed in attempt %d: %s", name, job.record.attempts, error)
                await run_async(self._client.ask, job.retry(None, f"{type(error).__name__}: {error}"))
        except LeaseLost:
            pass  # the runner has finished the job, or it is free already
        except ZkvError as failure:
            LOG.warning("%s is free only when its lease expires: %s", name, failure)
