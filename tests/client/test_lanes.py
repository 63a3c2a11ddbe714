"""Lone calls of the synchronous client use lanes, and end as in the I/O thread whatever happens meanwhile."""

import select
import signal
import threading
import time
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager

import pytest

import zkv
from tests.client.fake_server import FakeServer, open_lane
from tests.core.client.fake_shards import REPLY_LOST, REQUEST_LOST
from zkv import limits
from zkv.client import runners
from zkv.core.client.shortcut import IDS_PER_SHORTCUT
from zkv.core.client.steps import result_of
from zkv.core.shard.request_groups import Group

_DEADLINE_S = 20


class Server(FakeServer):
    """`seen`: the groups. `lose`: what happens to those of lanes."""

    def __init__(self) -> None:
        super().__init__()
        self.seen: list[Group] = []
        self.lose: str | None = None
        self.has_lost = threading.Event()
        self.fault = self._fault

    def _fault(self, address: str, group: Group) -> str | None:
        self.seen.append(group)
        if self.lose is None or group.id < IDS_PER_SHORTCUT:
            return None
        self.has_lost.set()
        return self.lose


@pytest.fixture
def server() -> Iterator[Server]:
    with Server() as server:
        yield server


@pytest.fixture
def client(server: Server) -> Iterator[zkv.Client]:
    with zkv.connect(server.coordinator, timeout_s=_DEADLINE_S) as client:
        open_lane(client, "n")
        server.seen.clear()
        yield client


@contextmanager
def alarms(handler: Callable[[], object], every_s: float) -> Iterator[None]:
    """Another thread sends signals to this one."""
    previous, stopped, thread = (
        signal.signal(signal.SIGUSR1, lambda *_: handler()),
        threading.Event(),
        threading.get_ident(),
    )

    def send() -> None:
        while not stopped.wait(every_s):
            signal.pthread_kill(thread, signal.SIGUSR1)

    sender = threading.Thread(target=send)
    sender.start()
    try:
        yield
    finally:
        stopped.set()
        sender.join()
        signal.signal(signal.SIGUSR1, previous)


@pytest.mark.usefixtures("long_attempts")
def test_lone_calls_use_one_lane(server: Server, client: zkv.Client) -> None:
    version = client.put("n", "1")
    with pytest.raises(zkv.ConditionFailed):
        client.put("n", "2", if_version=version + 1)
    assert (client.increment("n"), client.table("default", codec=int).get("n"), client.delete("n")) == (2, 2, True)
    assert [group.id // IDS_PER_SHORTCUT for group in server.seen] == [1] * 5


def test_call_does_not_overtake_a_request_of_the_io_thread(client: zkv.Client) -> None:
    for number in range(1, 100, 2):
        first = client.ask(zkv.requests.increment("n"))
        assert (client.increment("n"), first.result()) == (number + 1, number)


def test_lost_reply_is_retried_and_the_connection_replaced(server: Server, client: zkv.Client) -> None:
    server.lose = REPLY_LOST
    assert client.increment("n") == 1
    server.lose = None
    open_lane(client, "n")
    assert client.increment("n") == 2
    assert len({group.client for group in server.seen if hasattr(group, "client")}) == 1


def test_write_follows_a_new_leader(server: Server, client: zkv.Client) -> None:
    server.lose, shard = REPLY_LOST, server.shard_of(b"n")
    other = next(name for name, node in server.nodes.items() if node.address != server.leader_address(shard))
    with ThreadPoolExecutor(1) as pool:
        count = pool.submit(client.increment, "n")
        assert server.has_lost.wait(_DEADLINE_S)
        server.run_in_thread(lambda: server.set_leader(shard, other))
        assert count.result() == 1
    assert len(server.effects) == 1


def test_signals_do_not_postpone_the_deadline(server: Server, client: zkv.Client) -> None:
    server.lose, end_s = REQUEST_LOST, time.monotonic() + _DEADLINE_S

    def check_time() -> None:
        assert time.monotonic() < end_s

    with alarms(check_time, 0.0005), pytest.raises(zkv.Timeout) as late:
        client.increment("n", timeout_s=0.05)
    assert late.value.effect == "unknown"


@pytest.mark.usefixtures("long_attempts")
def test_close_in_another_thread_leaves_the_effect_unknown(server: Server, client: zkv.Client) -> None:
    server.lose = REQUEST_LOST
    with ThreadPoolExecutor(1) as pool:
        count = pool.submit(client.increment, "n")
        assert server.has_lost.wait(_DEADLINE_S)
        client.close()
        error = count.exception()
    assert isinstance(error, zkv.Unavailable)
    assert (error.effect, client._io._sockets.context.closed) == ("unknown", True)
    with pytest.raises(zkv.InvalidRequest, match="closed"):
        client.get("n")


@pytest.mark.usefixtures("long_attempts")
def test_signal_handler_can_call_and_close_during_a_call(server: Server, client: zkv.Client) -> None:
    server.lose = REPLY_LOST
    read: list[bytes | None] = []

    def read_and_close() -> None:
        if server.has_lost.is_set():
            server.lose = None
            server.has_lost.clear()
            read.append(client.get("other"))
            client.close()

    with alarms(read_and_close, 0.002), pytest.raises(zkv.Unavailable) as closed:
        client.increment("n")
    client._io._thread.join(_DEADLINE_S)
    assert (read, closed.value.effect, client._io._sockets.context.closed) == ([None], "unknown", True)


def test_threads_have_few_sessions_and_connections(
    server: Server, client: zkv.Client, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(limits, "LANE_CONNECTIONS_MAX", 4)
    with ThreadPoolExecutor(12) as pool:
        counts = sorted(pool.map(lambda number: client.increment(f"k{number % 6}"), range(600)))
    assert counts == sorted([*range(1, 101)] * 6)
    assert len({group.client for group in server.seen}) <= limits.CLIENT_LANES + 1
    assert len(client._io.lanes._lines) <= 4


def test_client_works_without_select_poll(server: Server, monkeypatch: pytest.MonkeyPatch) -> None:
    """eventlet removes the function."""
    monkeypatch.delattr(select, "poll")
    with zkv.connect(server.coordinator, timeout_s=_DEADLINE_S) as client:
        assert [client.increment("n") for _ in range(5)] == [1, 2, 3, 4, 5]
    assert client._io._sockets.context.closed


@pytest.mark.usefixtures("long_attempts")
def test_steps_use_the_io_thread_while_many_lanes_are_in_use(server: Server, client: zkv.Client) -> None:
    lanes = client._io.lanes
    for others in (3, 4):
        lanes._users |= {lane: [0] for lane in lanes._lanes[-others:]}
        runners.run(client.ask, result_of(zkv.requests.get("n")))
    lanes._users.clear()
    assert [group.id // IDS_PER_SHORTCUT for group in server.seen] == [1, 0]
