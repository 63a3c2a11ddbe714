"""The synchronous, the asyncio and the pipeline client return the same results and errors."""

import time
from collections.abc import Iterator

import pytest

import zkv
from tests.client.client_adapters import ADAPTERS, ClientAdapter, check_errors, check_keys, check_tables
from tests.client.fake_server import FakeServer
from tests.core.client.fake_shards import REPLY_LOST
from zkv.client.callback_client import CallbackClient
from zkv.core.client import operations as ops
from zkv.core.shard.commands import WriteGroup


@pytest.fixture
def server() -> Iterator[FakeServer]:
    with FakeServer() as server:
        yield server


@pytest.fixture(params=ADAPTERS, ids=["sync", "asyncio", "pipeline"])
def adapter(request: pytest.FixtureRequest, server: FakeServer) -> Iterator[ClientAdapter]:
    adapter: ClientAdapter = request.param(server.coordinator)
    yield adapter
    adapter.close()


def test_key_operations_are_equal_in_all_clients(adapter: ClientAdapter) -> None:
    check_keys(adapter, "default")


def test_table_operations_are_equal_in_all_clients(adapter: ClientAdapter) -> None:
    check_tables(adapter)


def test_errors_are_equal_in_all_clients(adapter: ClientAdapter) -> None:
    check_errors(adapter, "default")


def test_status_is_equal_in_all_clients(adapter: ClientAdapter) -> None:
    assert adapter.call("status") == {name: {"name": name} for name in ("n1", "n2", "n3", "coordinator")}


@pytest.mark.slow
def test_lost_reply_is_timeout_with_unknown_effect(adapter: ClientAdapter, server: FakeServer) -> None:
    server.fault = lambda address, group: REPLY_LOST if isinstance(group, WriteGroup) else None
    adapter.call("get", "k")  # a write has no effect while its connection is still missing
    with pytest.raises(zkv.Timeout) as late:
        adapter.call("put", "k", "w", timeout_s=0.5)
    assert late.value.effect == "unknown"


def test_call_survives_leader_failure_and_is_applied_once(adapter: ClientAdapter, server: FakeServer) -> None:
    key = server.key_in(1)
    assert adapter.call("increment", key) == 1
    server.stop_node(server.leader_address(1))
    server.run_in_thread(lambda: server.set_leader(1, "n2"))
    assert adapter.call("increment", key) == 2
    assert len(server.effects) == 2


def test_client_finds_table_of_other_client(adapter: ClientAdapter, server: FakeServer) -> None:
    with zkv.connect(server.coordinator) as other:
        other.create_table("new")
    assert adapter.call("put", "k", "v", table="new") == 1


def test_callback_client_returns_equal_results(server: FakeServer) -> None:
    results: list[object] = []
    with CallbackClient(server.coordinator) as client:
        client.ready()
        for request in (ops.put("k", "v"), ops.get("k"), ops.put("k", "w", if_absent=True)):
            client.submit(request, results.append)
            client.drain()
    version, value, error = results
    assert (version, value) == (1, b"v")
    assert isinstance(error, zkv.ConditionFailed)


def test_callback_client_works_after_long_pause(server: FakeServer, monkeypatch: pytest.MonkeyPatch) -> None:
    results: list[object] = []
    read_clock = time.clock_gettime_ns
    with CallbackClient(server.coordinator, timeout_s=20) as client:
        client.ready()
        monkeypatch.setattr(time, "clock_gettime_ns", lambda clock: read_clock(clock) + 30 * 10**9)
        client.submit(ops.put("k", "v"), results.append)
        client.drain()
    assert results == [1]


def test_callback_can_submit_next_request(server: FakeServer) -> None:
    with CallbackClient(server.coordinator) as client:
        client.ready()
        sums: list[object] = []

        def again(result: object) -> None:
            sums.append(result)
            if len(sums) < 50:
                client.submit(ops.increment("n"), again)

        client.submit(ops.increment("n"), again)
        client.drain()
    assert sums == list(range(1, 51))
