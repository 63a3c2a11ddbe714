"""A child process of the worker. It runs each job in a `with job:` block, which renews its lease and finishes it."""

import asyncio
import inspect
import os
import signal
import sys
import threading
from contextlib import closing, suppress
from socket import socket

import msgspec

from zkv.client.aio import AsyncClient
from zkv.client.async_queues import AsyncJob
from zkv.client.client import Client
from zkv.client.queues import Job
from zkv.errors import InvalidRequest
from zkv.net.keys import PROCESS_KEYS
from zkv.worker.job_function import JobFunction, load, when_available
from zkv.worker.messages import IDLE, LENGTH_BYTES, RETURNED, Settings, decode_job


def command(settings: Settings, descriptors: list[int]) -> list[str]:
    """The command line of a runner. See `_main` for the descriptors."""
    return [sys.executable, "-u", "-m", __name__, msgspec.json.encode(settings).decode(), *map(str, descriptors)]


def _main(settings: Settings, descriptors: list[int]) -> None:
    """Run jobs until their sockets are closed. The first descriptor is a socket that ends with the supervisor."""
    # A service manager can signal all processes, but the supervisor decides when a job ends.
    signal.signal(signal.SIGTERM, lambda number, frame: None)
    os.register_at_fork(after_in_child=lambda: signal.signal(signal.SIGTERM, signal.SIG_DFL))
    for descriptor in descriptors:
        os.set_inheritable(descriptor, False)
    supervisor, *slots = [socket(fileno=descriptor) for descriptor in descriptors]
    threading.Thread(target=_end_with, args=(supervisor,), daemon=True).start()
    PROCESS_KEYS.use_variable()
    function = load(settings.function)
    if function.is_async:
        asyncio.run(_serve_tasks(settings, function, slots))
    else:
        (slot,) = slots
        with slot, when_available(Client) as client:
            _serve(settings, function, slot, client)


def _end_with(supervisor: socket) -> None:
    supervisor.recv(1)
    os.killpg(os.getpid(), signal.SIGKILL)


def _serve(settings: Settings, function: JobFunction, slot: socket, client: Client) -> None:
    queue = settings.open_queue(function.codec)
    slot.sendall(IDLE)
    with slot.makefile("rb") as reader:
        while length := int.from_bytes(reader.read(LENGTH_BYTES)):
            with Job(client.ask, queue, decode_job(queue, reader.read(length))) as job:
                _call(function, job, client, slot)
            slot.sendall(IDLE)


def _call(function: JobFunction, job: Job[object], client: Client, slot: socket) -> None:
    try:
        result = function.call(job, client)
    finally:
        slot.sendall(RETURNED)
    if inspect.isawaitable(result):
        raise InvalidRequest("the function returned an awaitable that has not run", advice="define it by `async def`")


async def _serve_tasks(settings: Settings, function: JobFunction, slots: list[socket]) -> None:
    async with AsyncClient() as client:
        await asyncio.gather(*[_serve_task(settings, function, slot, client) for slot in slots])


async def _serve_task(settings: Settings, function: JobFunction, slot: socket, client: AsyncClient) -> None:
    queue = settings.open_queue(function.codec)
    reader, writer = await asyncio.open_connection(sock=slot)
    with closing(writer), suppress(asyncio.IncompleteReadError):
        while True:
            writer.write(IDLE)
            data = await reader.readexactly(int.from_bytes(await reader.readexactly(LENGTH_BYTES)))
            async with AsyncJob(client.ask, queue, decode_job(queue, data)) as job:
                await _call_async(settings, function, job, client, writer)


async def _call_async(
    settings: Settings, function: JobFunction, job: AsyncJob[object], client: AsyncClient, slot: asyncio.StreamWriter
) -> None:
    limit = asyncio.timeout(settings.time_limit_s)
    try:
        async with limit:
            await function.call(job, client)
    except TimeoutError as error:
        if limit.expired():
            raise settings.time_limit_error() from error
        raise
    except (asyncio.CancelledError, SystemExit) as error:  # these would end the other jobs of this process too
        if (task := asyncio.current_task()) is not None and task.cancelling():
            raise
        raise RuntimeError(f"the job raised {error!r}") from error
    finally:
        slot.write(RETURNED)


if __name__ == "__main__":
    _main(msgspec.json.decode(sys.argv[1], type=Settings), [*map(int, sys.argv[2:])])
