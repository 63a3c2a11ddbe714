"""The synchronous client: threads, forks, closing, pipelines, and imports."""

import gc
import os
import signal
import subprocess
import sys
import threading
import weakref
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from typing import Any

import pytest
from msgspec.structs import replace

import zkv
from tests.client.fake_server import FakeServer
from tests.cluster.waits import wait_until
from tests.core.client.fake_shards import REPLY_LOST
from zkv.client.future import ResultFuture
from zkv.client.io.io_thread import IoThread
from zkv.core.client import operations as ops
from zkv.core.client.request import READ, KeyRequest
from zkv.core.protocol.messages import MapAnswer, Welcome
from zkv.core.shard.commands import EFFECT_NONE, Reason, Rejected, ScanGroup, WriteGroup
from zkv.core.shard.request_groups import Group
from zkv.net import sockets
from zkv.testing.ports import ClaimedPorts


@pytest.fixture
def server() -> Iterator[FakeServer]:
    with FakeServer() as server:
        yield server


@pytest.fixture
def client(server: FakeServer) -> Iterator[zkv.Client]:
    with zkv.connect(server.coordinator) as client:
        yield client


def test_a_node_gets_the_introduction_before_its_welcome_as_it_can_get_requests(server: FakeServer) -> None:
    nodes = set(server.names) - {server.coordinator}
    server.silent |= nodes
    with zkv.connect(server.coordinator):
        wait_until(lambda: server.introduced == nodes, "the client names its program at each node")


@pytest.mark.slow
def test_requests_of_many_threads_share_messages(server: FakeServer, client: zkv.Client) -> None:
    def work(worker: int) -> list[int]:
        own = b"worker%d" % worker
        sums = []
        for number in range(100):
            client.put(own, b"%d" % number)
            assert client.get(own) == b"%d" % number
            sums.append(client.increment("shared"))
        return sums

    before = server.frames
    with ThreadPoolExecutor(16) as pool:
        sums = list(pool.map(work, range(16)))
    assert sorted(total for part in sums for total in part) == list(range(1, 1_601))
    assert all(part == sorted(part) for part in sums)
    assert server.frames - before < 4_800


def test_unreachable_addresses_are_named_in_error(server: FakeServer) -> None:
    with ClaimedPorts(2) as claimed:
        addresses = [f"127.0.0.1:{port}" for port in claimed.ports]
        with pytest.raises(zkv.Unavailable) as error:
            zkv.connect(*addresses, timeout_s=0.5)
    assert all(address in str(error.value) for address in addresses)
    assert error.value.effect == "none"


@pytest.mark.interpreted
def test_connect_has_one_deadline_for_all_addresses(monkeypatch: pytest.MonkeyPatch) -> None:
    timeouts_ms, ask = [], IoThread.ask

    def record(io: IoThread, request: Any, deadline_ms: int, now_ms: int) -> Any:
        timeouts_ms.append(deadline_ms - now_ms)
        return ask(io, request, deadline_ms, now_ms)

    monkeypatch.setattr(IoThread, "ask", record)
    with ClaimedPorts(2) as claimed, pytest.raises(zkv.Unavailable):
        zkv.connect(*[f"127.0.0.1:{port}" for port in claimed.ports], timeout_s=0.05)
    assert timeouts_ms == [50]


def test_one_reachable_address_is_enough(server: FakeServer) -> None:
    with ClaimedPorts(1) as claimed:
        addresses = f"127.0.0.1:{claimed.ports[0]}, {server.nodes['n2'].address}"
        with zkv.connect(addresses) as client:
            assert client.put("k", "v") == 1


@pytest.mark.parametrize(
    "address", ["", "nowhere", "host:", ":7400", "host:0", "host:99999", "host:seven", "host:²", 7, [7], b"host:7"]
)
def test_invalid_address_is_rejected_at_once(address: Any) -> None:
    with pytest.raises(zkv.InvalidRequest):
        zkv.connect(address)


def test_close_ends_call_in_flight_and_rejects_later_calls(server: FakeServer) -> None:
    server.fault = lambda address, group: REPLY_LOST if isinstance(group, WriteGroup) else None
    client = zkv.connect(server.coordinator)
    client.get("warm")
    waiting = client.ask(ops.put("k", "v"))
    while not server.effects:
        client.get("k")
    client.close()
    with pytest.raises(zkv.Unavailable) as closed:
        waiting.result()
    assert closed.value.effect == "unknown"
    with pytest.raises(zkv.InvalidRequest, match="closed"):
        client.get("k")
    client.close()


def test_garbage_collected_client_stops_its_thread(server: FakeServer) -> None:
    before = set(threading.enumerate())
    clients = [zkv.connect(server.coordinator)]
    thread = clients[0]._io._thread
    with pytest.warns(ResourceWarning, match="never closed"):
        clients.clear()
    thread.join(5)
    assert not thread.is_alive()
    assert set(threading.enumerate()) <= before


def test_request_during_close_ends_with_unavailable(client: zkv.Client, monkeypatch: pytest.MonkeyPatch) -> None:
    thread = client._io
    asked: list[ResultFuture[bytes | None]] = []

    def ask_then_close() -> None:
        thread._stopping = False  # the caller may have read the flag earlier
        asked.append(client.ask(ops.get("k")))
        thread._stopping = True
        close()

    close = thread._sockets.close
    monkeypatch.setattr(thread._sockets, "close", ask_then_close)
    client.close()
    assert asked[0].is_done
    assert isinstance(asked[0].error(), zkv.Unavailable)


def raised_in_a_child(call: Callable[[], object]) -> str:
    """Call the function in a forked child. Returns what it raised there, or ""."""
    reader, writer = os.pipe()
    child = os.fork()
    if not child:
        signal.alarm(10)  # the child must end before the test does
        try:
            call()
        except BaseException as error:
            os.write(writer, f"{type(error).__name__}: {error}".encode())
        finally:
            os._exit(0)
    os.close(writer)
    os.waitpid(child, 0)
    with os.fdopen(reader) as raised:
        return raised.read()


def test_forked_child_can_leave_inherited_pipeline(server: FakeServer, client: zkv.Client) -> None:
    server.fault = lambda address, group: REPLY_LOST
    pipeline = client.pipeline()
    put = pipeline.put("k", "v", timeout_s=60)

    def leave(*status: int) -> None:
        with pipeline:
            if status:
                sys.exit(*status)

    assert "fork" in raised_in_a_child(put.result)
    assert "fork" in raised_in_a_child(leave)
    assert raised_in_a_child(lambda: leave(7)) == "SystemExit: 7"
    assert not put.is_done, "the put must still be in progress"


def test_forked_child_stays_with_the_cluster_of_its_parent(
    server: FakeServer, client: zkv.Client, monkeypatch: pytest.MonkeyPatch
) -> None:
    reply_to = server.reply_to

    def reply_of_another_cluster(address: str, message: Any) -> object:
        reply = reply_to(address, message)
        if isinstance(reply, MapAnswer):
            return replace(reply, map=replace(reply.map, cluster=78))
        return replace(reply, cluster=78) if isinstance(reply, Welcome) else reply

    def until_connected(call: Callable[..., object], *args: str) -> object:
        while True:
            with suppress(zkv.Unavailable, zkv.Timeout):
                return call(*args, timeout_s=0.1)

    assert raised_in_a_child(lambda: client.get("k")) == ""
    monkeypatch.setattr(server, "reply_to", reply_of_another_cluster)
    assert raised_in_a_child(lambda: until_connected(client.put, "k", "v")).startswith("ClusterReplaced")
    assert raised_in_a_child(lambda: until_connected(client.create_table, "new")).startswith("ClusterReplaced")
    assert not server.effects
    assert len(server.tables) == 1


def test_malformed_request_fails_alone(client: zkv.Client) -> None:
    made_by_hand: KeyRequest[object] = KeyRequest(READ, "default", 0, (7,), lambda raw, reply: raw, 1)
    with pytest.raises(zkv.InvalidRequest, match="AttributeError"):
        client.ask(made_by_hand).result()
    assert client.get("k") is None


def test_restarted_node_is_used_again(server: FakeServer, client: zkv.Client) -> None:
    key, home = server.key_in(1), server.leader_address(1)
    client.put(key, "v")
    server.stop_node(home)
    with pytest.raises(zkv.ZkvError):
        client.put(key, "w", timeout_s=0.3)
    server.restart_node(home)
    assert client.get(key, timeout_s=5) is not None


def test_invalid_frame_is_counted_and_dropped(server: FakeServer) -> None:
    with ClaimedPorts(1) as claimed:
        context = sockets.context()
        foreign_router = sockets.router(context, f"127.0.0.1:{claimed.ports[0]}")
        with zkv.connect(server.coordinator, f"127.0.0.1:{claimed.ports[0]}") as client:
            peer = foreign_router.recv()
            foreign_router.recv()
            foreign_router.send_multipart([peer, b"\xc1garbage"])
            client.put("k", "v")
            while not client._io._sockets.bad_frames:
                client.get("k")
            assert client.get("k") == b"v"
        foreign_router.close(linger=0)
        context.term()


@pytest.mark.slow
def test_pipeline_sends_many_requests_in_few_messages(server: FakeServer, client: zkv.Client) -> None:
    before = server.frames
    with client.pipeline() as pipeline:
        puts = [pipeline.put(b"k%d" % number, b"%d" % number) for number in range(20_000)]
    assert all(put.is_done for put in puts)
    assert server.frames - before < 2_000
    assert client.get("k19999") == b"19999"


def test_pipeline_raises_only_unretrieved_error(client: zkv.Client) -> None:
    client.put("k", "v")
    with pytest.raises(zkv.ConditionFailed), client.pipeline() as pipeline:
        pipeline.put("k", "w", if_absent=True)
    with client.pipeline() as pipeline:
        rejected = pipeline.put("k", "w", if_absent=True)
        with pytest.raises(zkv.ConditionFailed):
            rejected.result()


def test_pipeline_releases_retrieved_errors(client: zkv.Client) -> None:
    client.put("k", "v")
    errors: list[weakref.ref[zkv.ConditionFailed]] = []
    with client.pipeline() as pipeline:
        for _ in range(100):
            with pytest.raises(zkv.ConditionFailed) as rejected:
                pipeline.put("k", "w", if_absent=True).result()
            errors.append(weakref.ref(rejected.value))
            del rejected
        gc.collect()
        assert sum(error() is not None for error in errors) < 5


def test_scan_prefetches_next_page(server: FakeServer, client: zkv.Client) -> None:
    keys = server.keys_in(1, 1_500)
    for start in range(0, len(keys), 1_000):
        client.mput(dict.fromkeys(keys[start : start + 1_000], b"v"))
    rows = client.scan()
    assert next(rows)[1] == b"v"
    coming = rows._prefetched
    assert coming is not None
    coming.wait()
    assert len(list(rows)) == len(keys) - 1
    assert rows.cursor is None


def test_failed_scan_can_resume_from_cursor(server: FakeServer, client: zkv.Client) -> None:
    client.create_table("log", "range")
    keys = [b"%05d" % number for number in range(2_500)]
    for start in range(0, len(keys), 1_000):
        client.mput(dict.fromkeys(keys[start : start + 1_000], b"v"), table="log")

    def refuse_last_page(address: str, group: Group) -> Rejected | None:
        is_last = isinstance(group, ScanGroup) and group.start >= keys[1_500]
        return Rejected(group.id, Reason.BAD_REQUEST, EFFECT_NONE, "injected") if is_last else None

    server.fault = refuse_last_page
    rows = client.scan(table="log")
    seen = [next(rows)[0] for _ in range(1_200)]
    with pytest.raises(zkv.ZkvError):
        seen.extend(key for key, _ in rows)
    server.fault = lambda address, group: None
    cursor = rows.cursor
    assert cursor is not None
    rest = [key for key, _ in client.scan(table="log", cursor=cursor)]
    assert len(seen) < len(keys)
    assert seen + rest == keys
    assert seen + [key for key, _ in rows] == keys, "the scan continues after an error"


def test_import_loads_no_heavy_modules() -> None:
    heavy = ("rich", "typer", "rocksdict", "sqlite3", "click")
    script = f"import sys, zkv; print([name for name in {heavy!r} if name in sys.modules])"
    done = subprocess.run([sys.executable, "-c", script], capture_output=True, text=True, check=True)
    assert done.stdout.strip() == "[]"


def test_every_exported_name_exists() -> None:
    assert [name for name in zkv.__all__ if not hasattr(zkv, name)] == []
