"""A client with too few file descriptors: each call ends, and the client works again when there are enough."""

import asyncio
import resource
from collections.abc import Iterator
from threading import Thread
from types import TracebackType

import pytest
import zmq

import zkv
from tests.client.fake_server import FakeServer
from zkv.client.io import open_sockets
from zkv.client.io.io_thread import IoThread
from zkv.client.io.socket_loop import SocketLoop
from zkv.net import sockets
from zkv.net.poller import Socket
from zkv.testing.ports import ClaimedPorts

_MOST = 64
_LINK = 3  # sockets: a connection, and the two ends of its monitor
_LINKS = 4  # to the coordinator and three nodes; the publisher needs one more socket
_DEADLINE_S = 10


class Shortage:
    """A context with room for `room` more sockets until the block ends."""

    def __init__(self, room: int) -> None:
        self.context: zmq.Context[Socket] = zmq.Context()
        self.context.set(zmq.MAX_SOCKETS, _MOST)
        self._others = [self.context.socket(zmq.PAIR) for _ in range(_MOST - room)]

    def __enter__(self) -> "Shortage":
        return self

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        for socket in self._others:
            socket.close(linger=0)


@pytest.fixture
def server() -> Iterator[FakeServer]:
    with FakeServer() as server:
        yield server


@pytest.fixture
def unused_address() -> Iterator[str]:
    with ClaimedPorts(1) as claimed:
        yield f"127.0.0.1:{claimed.ports[0]}"


@pytest.fixture(params=[_LINK, _LINK + 1, _LINK + 2, _LINK * _LINKS])
def shortage(request: pytest.FixtureRequest, monkeypatch: pytest.MonkeyPatch) -> Shortage:
    shortage = Shortage(request.param)
    monkeypatch.setattr(open_sockets, "_new_context", lambda keys: shortage.context)
    return shortage


@pytest.mark.interpreted
@pytest.mark.slow
def test_client_recovers_from_socket_shortage(server: FakeServer, shortage: Shortage) -> None:
    with zkv.connect(server.coordinator) as client:
        with shortage:
            asked = [client.ask(zkv.requests.put(key, "v"), timeout_s=0.1) for key in server.keys_in(1, 3)]
            assert all(one.error() is None or isinstance(one.error(), zkv.Unavailable) for one in asked)
        client.put("k", "v")
        while len(client._io._sockets._links) < _LINKS or not client._io._sockets._subscribers:
            client.get("k")


@pytest.mark.interpreted
@pytest.mark.slow
def test_async_client_recovers_from_socket_shortage(server: FakeServer, shortage: Shortage) -> None:
    async def work() -> None:
        async with await zkv.connect_async(server.coordinator) as client:
            with shortage:
                puts = [client.put(key, "v", timeout_s=0.1) for key in server.keys_in(1, 3)]
                results = await asyncio.gather(*puts, return_exceptions=True)
                assert all(isinstance(result, int | zkv.Unavailable) for result in results)
            await client.put("k", "v")
            while len(client._io._sockets._links) < _LINKS or not client._io._sockets._subscribers:
                await client.get("k")

    asyncio.run(asyncio.wait_for(work(), _DEADLINE_S))


@pytest.mark.parametrize(("room", "address"), [(1, None), (2, None), (3, "no address")])
def test_partly_created_connection_is_closed(room: int, address: str | None, unused_address: str) -> None:
    context: zmq.Context[Socket] = zmq.Context()
    context.set(zmq.MAX_SOCKETS, room)
    with pytest.raises(zkv.StartError):
        sockets.monitored_dealer(context, address or unused_address, zmq.EVENT_ALL)
    end = Thread(target=context.term, daemon=True)  # waits until every socket is closed
    end.start()
    end.join(_DEADLINE_S)
    assert not end.is_alive()


def test_connect_without_file_descriptors_raises_start_error(unused_address: str) -> None:
    """Otherwise libzmq aborts the process."""
    connect = zkv.connect  # import it now: later there is no file descriptor for that
    soft, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (3, hard))
    try:
        with pytest.raises(zkv.StartError, match="descriptors"):
            connect(unused_address)
    finally:
        resource.setrlimit(resource.RLIMIT_NOFILE, (soft, hard))


def test_failed_thread_start_raises_start_error(unused_address: str, monkeypatch: pytest.MonkeyPatch) -> None:
    def fail(thread: Thread) -> None:
        raise RuntimeError("can't start new thread")

    half = SocketLoop((unused_address,), direct=True)
    monkeypatch.setattr(Thread, "start", fail)
    with pytest.raises(zkv.StartError, match="thread"):
        IoThread(half)
    assert half._open.context.closed


def test_async_call_ends_by_deadline_after_failed_turn(server: FakeServer, monkeypatch: pytest.MonkeyPatch) -> None:
    async def work() -> None:
        async with await zkv.connect_async(server.coordinator) as client:

            def fail(now: int) -> None:
                raise OSError("no luck today")

            asyncio.get_running_loop().set_exception_handler(lambda loop, context: None)
            monkeypatch.setattr(client._io._sockets, "send", fail)
            monkeypatch.setattr(client._io._sockets, "send_shortcut", lambda *_: False)  # it would need no turn
            with pytest.raises(zkv.ZkvError):
                await client.put("k", "v", timeout_s=0.2)

    asyncio.run(asyncio.wait_for(work(), _DEADLINE_S))
