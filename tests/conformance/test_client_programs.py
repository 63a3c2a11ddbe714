"""How a program ends or goes on that forgets its client, is interrupted, or calls the client at its end."""

import signal
import subprocess
import sys
from collections.abc import Iterator

import pytest

from tests.client.fake_server import FakeServer
from tests.core.client.fake_shards import REPLY_LOST

_DEADLINE_S = 30

_IMPORTS = """
import asyncio, atexit, gc, signal, sys
import zkv
signal.signal(signal.SIGINT, signal.default_int_handler)  # a shell in the background ignores it
address = sys.argv[1]
"""
_FORGET_SYNC = """
for _ in range(3):
    client = zkv.connect(address, timeout_s=20)
    client.put("a", "b")
    client = None
    gc.collect()
    print("done", flush=True)
"""
_FORGET_IN_EACH_LOOP = """
async def main():
    client = await zkv.connect_async(address, timeout_s=20)
    await client.put("a", "b")

for _ in range(3):
    asyncio.run(asyncio.wait_for(main(), 20))
    gc.collect()
    print("done", flush=True)
"""
_FORGET_IN_RUNNING_LOOP = """
async def use():
    client = await zkv.connect_async(address, timeout_s=20)
    await client.put("a", "b")

async def main():
    for _ in range(3):
        await use()
        gc.collect()
        print("done", flush=True)

asyncio.run(main())
"""
_FORGET_WITH_CALL_IN_PROGRESS = """
async def main():
    client = await zkv.connect_async(address, timeout_s=20)
    asyncio.ensure_future(client.put("a", "b"))
    await asyncio.sleep(0)

for _ in range(3):
    loop = asyncio.new_event_loop()
    loop.run_until_complete(main())
    loop.close()
    gc.collect()
    print("done", flush=True)
"""
_AT_EXIT = """
def use():
    try:
        client.put("a", "b", timeout_s=20)
        print("done", flush=True)
    except zkv.ZkvError as error:
        print("done", type(error).__name__, flush=True)

atexit.register(use)
client = zkv.connect(address)
atexit.register(use)
print("done", flush=True)
"""
_AFTER_EXIT = """
class Late:
    def __del__(self, errors=zkv.ZkvError):
        try:
            self.client.put("a", "b", timeout_s=600)
        except errors as error:
            print(type(error).__name__, error.effect, flush=True)
        self.client.close()

late = Late()
late.client = zkv.connect(address)
"""
_WAIT_SYNC = """
client = zkv.connect(address)
print("waits", flush=True)
client.put("a", "b", timeout_s=600)
"""
_WAIT_ASYNC = """
async def main():
    client = await zkv.connect_async(address)
    print("waits", flush=True)
    await client.put("a", "b", timeout_s=600)

asyncio.run(main())
"""


@pytest.fixture
def server() -> Iterator[FakeServer]:
    with FakeServer() as server:
        yield server


def start(program: str, server: FakeServer) -> subprocess.Popen[str]:
    command = [sys.executable, "-W", "always", "-c", _IMPORTS + program, server.coordinator]
    return subprocess.Popen(command, stdout=subprocess.PIPE, stderr=subprocess.PIPE, text=True)


def output(program: subprocess.Popen[str]) -> tuple[str, str]:
    """Wait for the end of the program. Returns its stdout and stderr."""
    with program:
        try:
            streams = program.communicate(timeout=_DEADLINE_S)
        finally:
            program.kill()
    return streams


@pytest.mark.slow
@pytest.mark.parametrize(
    "program",
    [_FORGET_SYNC, _FORGET_IN_EACH_LOOP, _FORGET_IN_RUNNING_LOOP, _FORGET_WITH_CALL_IN_PROGRESS],
    ids=["sync", "asyncio", "running-loop", "call-in-progress"],
)
def test_program_with_unclosed_clients_goes_on_with_warning(program: str, server: FakeServer) -> None:
    started = start(program, server)
    out, err = output(started)
    assert (out, started.returncode) == ("done\n" * 3, 0), err
    assert "ResourceWarning: a zkv client was never closed" in err


@pytest.mark.slow
def test_each_exit_handler_can_use_the_client(server: FakeServer) -> None:
    started = start(_AT_EXIT, server)
    out, err = output(started)
    assert (out, started.returncode) == ("done\n" * 3, 0), err


@pytest.mark.slow
def test_call_after_the_exit_handlers_is_refused(server: FakeServer) -> None:
    started = start(_AFTER_EXIT, server)
    out, err = output(started)
    assert (out, started.returncode) == ("InvalidRequest none\n", 0), err


@pytest.mark.slow
@pytest.mark.parametrize("program", [_WAIT_SYNC, _WAIT_ASYNC], ids=["sync", "asyncio"])
def test_interrupt_ends_program_with_call_in_progress(program: str, server: FakeServer) -> None:
    server.fault = lambda address, group: REPLY_LOST
    started = start(program, server)
    assert started.stdout is not None
    assert started.stdout.readline() == "waits\n"
    started.send_signal(signal.SIGINT)
    _, err = output(started)
    assert "KeyboardInterrupt" in err
