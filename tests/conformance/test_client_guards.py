"""The guards of `zkv.client.guards`, for the synchronous and the asyncio client."""

import asyncio
import gc
import os
import signal
import threading
import time
from collections import deque
from collections.abc import Callable, Iterator
from statistics import median
from typing import Any

import pytest

import zkv
from tests.client.client_adapters import AsyncAdapter, SyncAdapter
from tests.client.fake_server import FakeServer
from tests.conformance.forks import _DEADLINE_S, run_in_child
from tests.core.client.fake_shards import REPLY_LOST
from zkv.client import guards
from zkv.core.shard.commands import ScanGroup
from zkv.core.shard.request_groups import Group

Adapter = SyncAdapter | AsyncAdapter
_RETRY_S = 0.4  # a client that misses the signal of a reply notices the reply at its next retry


@pytest.fixture
def server() -> Iterator[FakeServer]:
    with FakeServer() as server:
        yield server


@pytest.fixture(params=[SyncAdapter, AsyncAdapter], ids=["sync", "asyncio"])
def adapter(request: pytest.FixtureRequest, server: FakeServer) -> Iterator[Adapter]:
    adapter: Adapter = request.param(server.coordinator)
    yield adapter
    adapter.close()


class InGarbage:
    """An object that only the cyclic garbage collector frees, and that then calls a function."""

    def __init__(self, call: Callable[[], object]) -> None:
        self.call = call
        self.itself = self

    def __del__(self) -> None:
        self.call()


def collect_in_next_turn(adapter: Adapter, call: Callable[[], object]) -> None:
    """Let the garbage collector free an object with this `__del__` in the middle of the client's next turn."""
    router = adapter.client._io._sockets.router
    original = router.take_messages

    def take_messages(now_ms: int) -> Any:
        del router.take_messages  # type: ignore[method-assign]  # the instance attribute
        InGarbage(call)
        gc.collect()
        return original(now_ms)

    router.take_messages = take_messages  # type: ignore[method-assign]


def errors_of(call: Callable[[], object], errors: list[zkv.ZkvError]) -> Callable[[], None]:
    """A function that runs the call and appends its ZkvError."""

    def run() -> None:
        try:
            call()
        except zkv.ZkvError as error:
            errors.append(error)

    return run


def run_in_thread(call: Callable[[], object]) -> None:
    """Run the call in another thread and wait for it."""
    thread = threading.Thread(target=call, daemon=True)
    thread.start()
    thread.join(_DEADLINE_S)
    assert not thread.is_alive(), "the call hangs"


def usual_call_s(adapter: Adapter, server: FakeServer) -> float:
    """The median duration of several calls. Each reply arrives after the turn that sent the request."""
    server.fault = lambda address, group: time.sleep(0.01)
    durations = []
    for number in range(8):
        began = time.monotonic()
        adapter.call("put", "k", str(number))
        durations.append(time.monotonic() - began)
    return median(durations)


# Fork -----------------------------------------------------------------------------------------------------------------


@pytest.mark.parametrize("forget", [False, True], ids=["closes", "forgets"])
@pytest.mark.slow
def test_forked_child_that_drops_client_does_not_delay_parent(
    adapter: Adapter, server: FakeServer, forget: bool
) -> None:
    def drop() -> None:
        if not forget and isinstance(adapter, SyncAdapter):
            adapter.client.close()
        elif not forget:
            asyncio.run(adapter.client.close())  # type: ignore[arg-type]  # the asyncio client
        del adapter.client
        gc.collect()

    assert run_in_child(drop) == 0
    assert usual_call_s(adapter, server) < _RETRY_S / 2


# Event loops and threads ----------------------------------------------------------------------------------------------


@pytest.fixture
def running(server: FakeServer) -> Iterator[tuple[zkv.AsyncClient, Callable[[Any], Any]]]:
    """An asyncio client whose event loop runs in another thread, and a function that runs a coroutine there."""
    loop = asyncio.new_event_loop()
    thread = threading.Thread(target=loop.run_forever, daemon=True)
    thread.start()

    def there(coroutine: Any) -> Any:
        return asyncio.run_coroutine_threadsafe(coroutine, loop).result(_DEADLINE_S)

    client = there(zkv.connect_async(server.coordinator))
    yield client, there
    there(client.close())
    loop.call_soon_threadsafe(loop.stop)
    thread.join(_DEADLINE_S)
    loop.close()


def test_call_from_other_event_loop_raises_and_sends_nothing(running: Any) -> None:
    client, there = running

    async def first_row() -> None:
        await anext(client.scan())

    for call in (lambda: client.increment("n"), client.close, first_row):
        with pytest.raises(zkv.InvalidRequest, match="event loop") as error:
            asyncio.run(call())
        assert error.value.effect == "none"
    assert there(client.get("n")) is None


def test_call_from_thread_without_event_loop_raises(running: Any) -> None:
    client, there = running
    with pytest.raises(zkv.InvalidRequest, match="event loop"):
        client.ask(zkv.requests.increment("n"))
    assert there(client.get("n")) is None


def test_scan_of_other_event_loop_raises(running: Any, server: FakeServer) -> None:
    client, there = running
    server.fault = lambda address, group: REPLY_LOST if isinstance(group, ScanGroup) else None

    async def begin() -> Any:
        return client.scan(timeout_s=5)

    async def next_row(rows: Any) -> None:
        await anext(rows)

    rows = there(begin())
    with pytest.raises(zkv.InvalidRequest, match="event loop"):
        asyncio.run(next_row(rows))


def test_client_of_ended_event_loop_raises_and_can_be_closed(server: FakeServer) -> None:
    client = asyncio.run(zkv.connect_async(server.coordinator))
    with pytest.raises(zkv.InvalidRequest, match="event loop"):
        asyncio.run(client.get("k"))
    with pytest.raises(zkv.InvalidRequest, match="event loop"):
        client.ask(zkv.requests.get("k"))
    asyncio.run(client.close())


# Code of the program that runs in the middle of a turn ----------------------------------------------------------------


def test_del_method_can_submit_request_in_turn(adapter: Adapter) -> None:
    submitted: list[Any] = []
    collect_in_next_turn(adapter, lambda: submitted.append(adapter.client.ask(zkv.requests.increment("n"))))
    while adapter.call("get", "n") != b"1":
        pass
    assert len(submitted) == 1


def test_del_method_that_waits_in_io_thread_gets_error_at_once(server: FakeServer) -> None:
    with zkv.connect(server.coordinator) as client, zkv.connect(server.coordinator) as other:
        for called in (client, other):
            errors: list[zkv.ZkvError] = []
            adapter = SyncAdapter.__new__(SyncAdapter)
            adapter.client = client
            collect_in_next_turn(adapter, errors_of(lambda: called.increment("n"), errors))  # noqa: B023  it has ended
            run_in_thread(lambda: client.ask(zkv.requests.put("k", "v")).result())
            (error,) = errors
            assert isinstance(error, zkv.InvalidRequest)
            assert (error.effect, "__del__" in str(error)) == ("none", True)
            assert client.get("n") is None


@pytest.mark.parametrize(
    "call",
    [lambda client: client.put("k", "v"), lambda client: client.mput({"k": "v"}), lambda client: client.tables()],
    ids=["one key", "batch", "steps"],
)
def test_call_that_cannot_wait_submits_nothing(server: FakeServer, monkeypatch: pytest.MonkeyPatch, call: Any) -> None:
    with zkv.connect(server.coordinator) as client, monkeypatch.context() as patch:
        patch.setattr(client._io, "_inbox", deque(maxlen=0))  # a submitted request could not be withdrawn
        guards.io_thread_began()
        try:
            with pytest.raises(zkv.InvalidRequest, match="__del__") as error:
                call(client)
        finally:
            guards.io_thread_ended()
        assert error.value.effect == "none"


@pytest.mark.slow
def test_blocked_io_thread_ends_calls_soon_after_deadline(server: FakeServer) -> None:
    lock, errors = threading.Lock(), list[zkv.ZkvError]()
    with zkv.connect(server.coordinator) as client:
        adapter = SyncAdapter.__new__(SyncAdapter)
        adapter.client = client
        with lock:  # as a thread that waits for the client does
            collect_in_next_turn(adapter, lock.acquire)
            for call in (client.put, client.put):
                run_in_thread(errors_of(lambda: call("k", "v", timeout_s=0.1), errors))  # noqa: B023  it has ended
            run_in_thread(errors_of(lambda: client.get("k", timeout_s=0.1), errors))
        assert client.put("k", "w") > 0
    assert [type(error) for error in errors] == [zkv.Timeout] * 3
    effects = [error.effect for error in errors]
    assert effects[1:] == ["none", "none"], "the first call may have reached the blocked thread"


@pytest.mark.slow
def test_signal_handler_can_submit_request_at_any_point(adapter: Adapter) -> None:
    handled: list[Any] = []

    def handler(number: int, frame: object) -> None:
        if isinstance(adapter, SyncAdapter):
            handled.append(adapter.client.increment("n"))
        else:
            handled.append(adapter.client.ask(zkv.requests.increment("n")))

    previous = signal.signal(signal.SIGUSR1, handler)
    try:
        for count in range(1, 100):
            threading.Timer(count % 10 / 2_000, os.kill, (os.getpid(), signal.SIGUSR1)).start()
            while len(handled) < count:
                adapter.call("put", "k", "v")
    finally:
        signal.signal(signal.SIGUSR1, previous)
    while int(adapter.call("get", "n")) < 99:
        pass


# Scans ----------------------------------------------------------------------------------------------------------------


@pytest.mark.usefixtures("long_attempts")
def test_unread_scan_requests_two_pages_and_delays_no_call(adapter: Adapter, server: FakeServer) -> None:
    keys = server.keys_in(1, 3_500)
    for start in range(0, len(keys), 1_000):
        adapter.call("mput", dict.fromkeys(keys[start : start + 1_000], b"v"))
    pages: list[Group] = []
    server.fault = lambda address, group: pages.append(group) if isinstance(group, ScanGroup) else None

    async def first(rows: Any) -> Any:
        return await anext(rows)

    async def scan() -> Any:
        return adapter.client.scan()

    if isinstance(adapter, SyncAdapter):
        rows: Any = adapter.client.scan()
        next(rows)
    else:
        rows = adapter.loop.run_until_complete(scan())
        adapter.loop.run_until_complete(first(rows))
    for _ in range(50):
        adapter.call("put", "k", "v")
    assert len(pages) <= 2
