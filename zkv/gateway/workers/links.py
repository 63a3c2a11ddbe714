"""Lets a worker call functions of the other workers, over Unix sockets in a directory that only their user can open.

Arguments and results are what MessagePack can encode. The calls from one worker to another begin in their order.
"""

import asyncio
import os
from collections.abc import Awaitable, Callable, Coroutine
from contextlib import suppress
from itertools import count
from typing import Any, Final

from msgspec import msgpack

from zkv.errors import StartError, Unavailable
from zkv.net import machine
from zkv.server.process_group import ALONE, Place

_LENGTH_BYTES: Final = 4
_UNSENT_BYTES: Final = 256 * 1024 * 1024  # with more for one worker, further calls fail
_OPEN_CALLS: Final = 50_000  # likewise
_ANSWER_S: Final = 3.0
_RETRY_S: Final = 0.05


class Workers:
    """This process among the workers of its gateway. A gateway with one process has no `others`.

    `handlers` has the functions that the others can call, by name. Workers are numbered from 1.
    """

    def __init__(self, place: Place = ALONE) -> None:
        self.number, self.total, directory = place
        # The path of a socket has at most 107 bytes, and that of the directory can be longer.
        self._directory = directory and f"/proc/self/fd/{os.open(directory, os.O_RDONLY)}"
        self.others = [number for number in range(1, place.total + 1) if number != place.number]
        self.handlers: dict[str, Callable[..., Awaitable[Any]]] = {}
        self._links: dict[int, asyncio.Task[_Link | None]] = {}
        self._tasks: set[asyncio.Task[Any]] = set()
        self._server: asyncio.Server | None = None

    def own_id(self, serial: int) -> int:
        """Turn a positive number into an id that no other worker has. With one worker, it stays as it is."""
        return (serial - 1) * self.total + self.number

    def worker_of(self, identity: int) -> int:
        """Return the worker whose `own_id` this is."""
        return (identity - 1) % self.total + 1

    async def start(self) -> None:
        """Accept the calls of the others. Raises StartError."""
        if not self.others:
            return
        try:
            self._server = await asyncio.start_unix_server(self._accept, f"{self._directory}/{self.number}")
        except OSError as error:
            what = f"cannot open a socket for the other workers: {error}"
            raise StartError(what, advice="set TMPDIR to a writable directory") from error

    def close(self) -> None:
        """End all calls in both directions."""
        if self._server is not None:
            self._server.close()
        for task in self._tasks:
            task.cancel()

    async def ask(self, worker: int, name: str, *arguments: object, start_s: float = 0.0) -> Any:
        """Call a function of another worker, which has `start_s` to start. Raises Unavailable."""
        end_s = machine.monotonic_s() + start_s
        while (link := await self._link(worker)) is None:
            if machine.monotonic_s() >= end_s:
                raise Unavailable(f"worker {worker} of the gateway is not running", advice="try again")
            await asyncio.sleep(_RETRY_S)
        return await link.call(name, arguments)

    def tell(self, worker: int, name: str, *arguments: object) -> asyncio.Task[Any]:
        """Call a function of another worker in a task. Its result is None if that worker is not available."""

        async def result() -> Any:
            with suppress(Unavailable):
                return await self.ask(worker, name, *arguments)

        return self._run(result())

    def tell_others(self, name: str, *arguments: object) -> list[asyncio.Task[Any]]:
        """Do `tell` for each of the other workers."""
        return [self.tell(worker, name, *arguments) for worker in self.others]

    async def ask_others(self, name: str, *arguments: object) -> list[Any]:
        """Return the results of the other workers. One that does not answer in time still gets the call."""
        calls = self.tell_others(name, *arguments)
        if calls:
            await asyncio.wait(calls, timeout=_ANSWER_S)
        return [call.result() for call in calls if call.done() and call.result() is not None]

    def _run(self, work: Coroutine[Any, Any, Any]) -> asyncio.Task[Any]:
        task = asyncio.get_running_loop().create_task(work)
        self._tasks.add(task)
        task.add_done_callback(self._tasks.discard)
        return task

    async def _link(self, worker: int) -> "_Link | None":
        task = self._links.get(worker)
        if task is None or (task.done() and not ((link := task.result()) and link.is_open)):
            task = self._links[worker] = self._run(self._connect(worker))
        return await asyncio.shield(task)

    async def _connect(self, worker: int) -> "_Link | None":
        try:
            reader, writer = await asyncio.open_unix_connection(f"{self._directory}/{worker}")
        except OSError:
            return None
        link = _Link(worker, writer)
        self._run(link.read_results(reader))
        return link

    def _accept(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        self._run(self._serve(reader, writer))

    async def _serve(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        try:
            while call := await _read(reader):
                self._run(self._answer(writer, *call))
                del call  # it can be large
        finally:
            writer.close()

    async def _answer(self, writer: asyncio.StreamWriter, serial: int, name: str, arguments: list[Any]) -> None:
        try:
            _write(writer, [serial, await self.handlers[name](*arguments)])
        except Exception:
            _write(writer, [serial])
            raise  # the event loop logs it


class _Link:
    """The connection for the calls to one worker."""

    def __init__(self, worker: int, writer: asyncio.StreamWriter) -> None:
        self._name = f"worker {worker} of the gateway"
        self._writer = writer
        self._serials = count()
        self._calls: dict[int, asyncio.Future[list[Any]]] = {}  # each gets a list with its result, or an empty one

    @property
    def is_open(self) -> bool:
        return not self._writer.is_closing()

    async def call(self, name: str, arguments: tuple[object, ...]) -> Any:
        is_full = len(self._calls) >= _OPEN_CALLS
        if not self.is_open or is_full or self._writer.transport.get_write_buffer_size() > _UNSENT_BYTES:
            raise Unavailable(f"{self._name} does not answer", advice="try again")
        serial = next(self._serials)
        _write(self._writer, [serial, name, arguments])
        answer = self._calls[serial] = asyncio.get_running_loop().create_future()
        if results := await answer:
            return results.pop()
        raise Unavailable(f"{self._name} has failed", effect="unknown", advice="try again")

    async def read_results(self, reader: asyncio.StreamReader) -> None:
        try:
            while answer := await _read(reader):
                self._finish(answer.pop(0), answer)
        finally:
            self._writer.close()
            for serial in list(self._calls):
                self._finish(serial, [])

    def _finish(self, serial: int, results: list[Any]) -> None:
        call = self._calls.pop(serial)
        if not call.cancelled():
            call.set_result(results)


def _write(writer: asyncio.StreamWriter, message: list[object]) -> None:
    if not writer.is_closing():
        data = msgpack.encode(message)
        writer.writelines([len(data).to_bytes(_LENGTH_BYTES), data])


async def _read(reader: asyncio.StreamReader) -> list[Any]:
    """Return the next message, or an empty list at the end of the connection."""
    try:
        length = int.from_bytes(await reader.readexactly(_LENGTH_BYTES))
        return list(msgpack.decode(await reader.readexactly(length)))
    except OSError, EOFError:
        return []
