"""The two kinds of workers: a process, and for simulations and tests an engine in the process of the gateway."""

import asyncio
import os
import signal
import socket
import subprocess
import sys
from pathlib import Path
from typing import Final, Protocol, cast

import msgspec

import zkv
from zkv.gateway.redis.commands.scripts import messages as m
from zkv.gateway.redis.protocol import limits
from zkv.gateway.redis.protocol.pauses import can_pause, own_cpu_s
from zkv.gateway.redis.protocol.time_slices import TimeSlice
from zkv.net import machine

_MAIN: Final = "zkv.gateway.redis.commands.scripts.worker_main"
_INHERITED: Final = ("PYTHONHOME", "PYTHONDONTWRITEBYTECODE", "LD_LIBRARY_PATH", "DYLD_LIBRARY_PATH")
_EXIT_POLL_S: Final = 0.005
_UNEXPECTED: Final = "it has sent an unexpected message"


class WorkerFailed(Exception):
    """A worker has ended or cannot be used. The text says why."""


class Worker(Protocol):
    """Runs one request at a time. `used_s`: the CPU time of the last one, in the worker and in the gateway."""

    used_s: float

    @property
    def is_usable(self) -> bool:
        """Whether it can run another request."""

    async def run(self, request: m.Request, ask: m.Ask, left_s: float) -> m.Outcome:
        """Run a request with at most `left_s` of CPU time. Raises WorkerFailed, and what `ask` raises."""

    def interrupt(self, error: Exception) -> None:
        """Make a pending `run` raise `error`. The worker cannot be used afterwards."""

    async def stop(self) -> None:
        """End the worker, and return when it has ended."""

    def close(self) -> None:
        """End the worker without the event loop."""


def _settings() -> m.Settings:
    return m.Settings(
        limits.SCRIPT_MEMORY_BYTES_MAX,
        limits.SCRIPT_WORKER_BYTES_MAX,
        limits.SCRIPT_MESSAGE_BYTES_MAX,
        limits.LUA_STATE_BYTES,
        limits.LUA_STATES,
    )


class WorkerProcess(asyncio.Protocol):
    """The gateway's handle of a worker process, which the first request starts, and which it reaches by a socket.

    The process is a new interpreter, which has none of the memory, descriptors and environment of the gateway.
    """

    def __init__(self) -> None:
        self.used_s = 0.0
        self._process: subprocess.Popen[bytes] | None = None
        self._transport: asyncio.Transport | None = None
        self._is_usable = True
        self._input = bytearray()
        self._ask: m.Ask | None = None
        self._left_s = 0.0
        self._has_input: asyncio.Event | None = None  # set if `run` answers the questions itself
        self._outcome: asyncio.Future[m.Outcome | None] | None = None  # None: the process has closed its socket

    @property
    def is_usable(self) -> bool:
        """Whether the worker can run another request: it was not killed, and its socket has not closed."""
        return self._is_usable

    async def run(self, request: m.Request, ask: m.Ask, left_s: float) -> m.Outcome:
        """Send a request, answer the worker's questions with `ask`, and return the outcome. Raises WorkerFailed.

        The first request starts the process. It may use `left_s` of CPU time, but at most SCRIPT_S_MAX.
        """
        if not self._is_usable:
            raise WorkerFailed("it has ended")
        self.used_s, self._ask, self._left_s = 0.0, ask, left_s
        waiting = self._outcome = asyncio.get_running_loop().create_future()
        try:
            if self._process is None:
                await self._start()
            self._send(request, min(left_s, limits.SCRIPT_S_MAX))
            if can_pause():
                await self._answer_until(waiting)
            outcome = await waiting
        finally:
            self._ask = self._outcome = self._has_input = None
        return await self._cause_of_exit() if outcome is None else outcome

    async def _answer_until(self, outcome: "asyncio.Future[m.Outcome | None]") -> None:
        """Answer the questions in the task of the script, where a command can pause for a load."""
        has_input = self._has_input = asyncio.Event()
        outcome.add_done_callback(lambda _: has_input.set())
        while not outcome.done():
            has_input.clear()
            self._answer()
            await has_input.wait()

    async def _start(self) -> None:
        environment = {name: os.environ[name] for name in _INHERITED if name in os.environ}
        paths = [*filter(os.path.isabs, sys.path), str(Path(zkv.__file__).parents[1])]
        environment["PYTHONPATH"] = os.pathsep.join(paths)
        try:
            ours, theirs = socket.socketpair()
            with ours, theirs:
                self._process = subprocess.Popen(
                    [sys.executable, "-S", "-P", "-m", _MAIN, msgspec.json.encode(_settings()).decode()],
                    stdin=subprocess.PIPE,
                    stdout=theirs.fileno(),
                    stderr=subprocess.DEVNULL,
                    env=environment,
                    process_group=0,  # so that it can finish its script after Ctrl-C
                )
                kept = ours.dup()
            await asyncio.get_running_loop().create_connection(lambda: self, sock=kept)
        except OSError as error:
            raise WorkerFailed(f"it cannot be started: {error.strerror}") from error

    async def _cause_of_exit(self) -> m.Outcome:
        await self.stop()
        status = cast("subprocess.Popen[bytes]", self._process).returncode
        if status == -signal.SIGPROF:
            self.used_s += min(self._left_s, limits.SCRIPT_S_MAX)
            return m.Exceeded("time")
        if status == m.OUT_OF_MEMORY_STATUS:
            return m.Exceeded("memory")
        raise WorkerFailed(f"it has ended with the status {status}")

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        """Keep the socket."""
        self._transport = cast(asyncio.Transport, transport)

    def connection_lost(self, error: Exception | None) -> None:
        """Mark the worker as unusable, and wake a pending `run`, which then finds out why the process has ended."""
        self._is_usable = False
        if self._outcome is not None and not self._outcome.done():
            self._outcome.set_result(None)

    def data_received(self, data: bytes) -> None:
        """Answer the worker's complete questions, or pass its outcome to `run`. Any exception kills the worker.

        Answering here, and not in `run`, saves a pass of the loop.
        """
        self._input += data
        if self._has_input is None:
            self._answer()
        else:
            self._has_input.set()

    def _answer(self) -> None:
        time_slice = TimeSlice()
        try:
            while self._handle_next() and self._input:
                if time_slice.is_over():
                    asyncio.get_running_loop().call_soon(self.data_received, b"")
                    return
        except Exception as error:  # `run` raises it
            self.interrupt(error)

    def _handle_next(self) -> bool:
        """Answer the worker's next question, or pass its outcome to `run`. Returns False if no message is complete.

        Once the commands have used up their CPU time, a question ends the request with Exceeded. Raises WorkerFailed.
        """
        if len(self._input) < m.HEADER.size:
            return False
        size, reported_s = m.HEADER.unpack_from(self._input)
        end, room = m.HEADER.size + size, limits.SCRIPT_MESSAGE_BYTES_MAX + m.ITEM_BYTES
        is_too_much = size > room or len(self._input) > m.STATEMENTS_BYTES_MAX + m.HEADER.size + room
        if self._outcome is None or self._outcome.done() or self._ask is None or is_too_much:
            raise WorkerFailed(_UNEXPECTED)
        if len(self._input) < end:
            return False
        began_s = own_cpu_s()
        message = self._take_message(end)
        if not isinstance(message, m.Question):
            self.used_s += reported_s if reported_s >= 0 else self._left_s  # also for nan
            self._outcome.set_result(message)
        elif self.used_s > min(self._left_s, limits.SCRIPT_COMMANDS_S_MAX):
            self._outcome.set_result(m.Exceeded("time"))
        else:
            answer = self._ask(message)
            if type(message) is not m.Statement:
                self._send(answer, 0)
            self.used_s += own_cpu_s() - began_s
        return True

    def _take_message(self, end: int) -> m.Question | m.Outcome:
        try:
            message: m.Question | m.Outcome = m.decode_in_gateway(memoryview(self._input)[m.HEADER.size : end])
        except ValueError, msgspec.DecodeError, RecursionError:
            raise WorkerFailed("it has sent a damaged message") from None
        del self._input[:end]
        if self._input and type(message) is not m.Statement:
            raise WorkerFailed(_UNEXPECTED)
        return message

    def _send(self, message: m.Request | m.Answer, seconds: float) -> None:
        assert self._transport is not None
        if self._transport.get_write_buffer_size() > limits.SCRIPT_MESSAGE_BYTES_MAX:
            raise WorkerFailed("it does not read its messages")
        if not self._transport.is_closing():
            data = m.encode(message)
            self._transport.write(m.HEADER.pack(len(data), seconds) + data)

    def interrupt(self, error: Exception) -> None:
        """Kill the process, and make a pending `run` raise `error`."""
        if self._outcome is not None and not self._outcome.done():
            self._outcome.set_exception(error)
        self._kill()

    async def stop(self) -> None:
        """Kill the process, and wait until it has ended."""
        self._kill()
        while self._process is not None and self._process.poll() is None:
            await asyncio.sleep(_EXIT_POLL_S)

    def close(self) -> None:
        """Kill the process, and block until it has ended. A pending `run` raises WorkerFailed."""
        self.interrupt(WorkerFailed("the gateway is stopping"))
        if self._process is not None:
            self._process.wait()

    def _kill(self) -> None:
        self._is_usable = False
        if self._process is not None and self._process.stdin is not None:
            self._process.kill()
            self._process.stdin.close()
        if self._transport is not None:
            self._transport.abort()


class LocalWorker:
    """A worker within the gateway's process, for simulations and tests.

    It uses the same engine and messages. But it blocks the event loop, and can end only simple endless loops.
    """

    def __init__(self) -> None:
        from zkv.gateway.redis.commands.scripts.lua_states import Engine  # a gateway with processes needs none of it

        self.used_s = 0.0
        self.is_usable = True
        self._engine = Engine(_settings(), self._answer, lambda: machine.monotonic_s() > self._deadline_s)
        self._deadline_s = 0.0
        self._ask: m.Ask | None = None
        self._error: BaseException | None = None

    async def run(self, request: m.Request, ask: m.Ask, left_s: float) -> m.Outcome:
        """Run a request in this process, with `ask` for its questions and at most `left_s`, and return the outcome."""
        await asyncio.sleep(0)  # other commands run meanwhile, as with a process
        granted_s = min(left_s, limits.SCRIPT_S_MAX)
        self._ask, self._deadline_s = ask, machine.monotonic_s() + granted_s
        outcome = self._engine.handle(m.decode_in_worker(m.encode(request)))
        self._ask, self.used_s = None, machine.monotonic_s() - self._deadline_s + granted_s
        if self._error is not None:
            raise self._error
        return cast(m.Outcome, m.decode_in_gateway(m.encode(outcome)))

    def _answer(self, question: m.Question) -> m.Answer:
        assert self._ask is not None
        asked_s = machine.monotonic_s()
        try:
            answer: m.Answer = m.decode_in_worker(m.encode(self._ask(m.decode_in_gateway(m.encode(question)))))
        except BaseException as error:  # `run` raises it
            self._error = error
            return m.Answer(None, is_aborted=True)
        if can_pause():
            self._deadline_s += machine.monotonic_s() - asked_s
        return m.NO_ANSWER if type(question) is m.Statement else answer

    def interrupt(self, error: Exception) -> None:
        """Make `run` raise `error` once its script has ended, and mark the worker as unusable."""
        self._error, self.is_usable = error, False

    async def stop(self) -> None:
        """Mark the worker as unusable. It has no process to end."""
        self.close()

    def close(self) -> None:
        """Mark the worker as unusable. It has no process to end."""
        self.is_usable = False
