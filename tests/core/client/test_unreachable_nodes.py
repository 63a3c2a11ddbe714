"""Failed, silent, slow and unreachable nodes: when the client retries, and where."""

import pytest

from tests.core.client.fake_cluster import FakeCluster
from tests.core.client.fake_shards import REQUEST_LOST
from zkv import errors
from zkv.core.client import operations as ops
from zkv.core.protocol.messages import Hello
from zkv.core.shard.commands import WriteGroup
from zkv.core.shardmap.messages import NodeState


@pytest.fixture
def cluster() -> FakeCluster:
    return FakeCluster(shards=3)


def test_requests_of_failed_leader_reach_new_leader(cluster: FakeCluster) -> None:
    key = cluster.key_in(1)
    cluster.result(ops.put(key, b"1"))
    cluster.broadcasting = False  # the coordinator may have failed, too
    call = cluster.ask(ops.increment(key))
    cluster.run(for_ms=0)
    cluster.kill("n1:1")
    cluster.run(for_ms=900)
    assert not call.done
    elected_ms = cluster.now_ms
    cluster.set_leader(1, "n3", publish=False)
    cluster.run(call)
    assert call.outcome == 2
    assert call.ended_ms is not None
    assert call.ended_ms - elected_ms <= 250


def test_lost_connection_causes_immediate_retry(cluster: FakeCluster) -> None:
    key = cluster.key_in(1)
    cluster.result(ops.get(key))
    cluster.broadcasting = False
    cluster.silent.add("n1:1")
    call = cluster.ask(ops.increment(key))
    cluster.run(for_ms=10)
    cluster.set_leader(1, "n2", publish=False)
    cluster.kill("n1:1")
    cluster.run(call, for_ms=10)
    assert call.outcome == 1


def test_unreachable_cluster_causes_few_wakeups(cluster: FakeCluster, monkeypatch: pytest.MonkeyPatch) -> None:
    cluster.result(ops.get(b"k"))
    for address in ("n1:1", "n2:1", "n3:1"):
        cluster.kill(address)
    original, moments = cluster.router.tick, set[int]()

    def tick(now_ms: int) -> None:
        moments.add(now_ms)
        original(now_ms)

    monkeypatch.setattr(cluster.router, "tick", tick)
    calls = [cluster.ask(ops.get(b"k%d" % number), timeout_ms=2_000) for number in range(100)]
    cluster.run(*calls)
    assert all(isinstance(call.outcome, errors.Unavailable) for call in calls)
    assert len(moments) < 50


def test_broadcast_of_new_leader_causes_immediate_retry(cluster: FakeCluster) -> None:
    key = cluster.key_in(1)
    cluster.result(ops.get(key))
    cluster.silent.add("n1:1")
    call = cluster.ask(ops.increment(key))
    cluster.run(for_ms=100)
    assert not call.done
    cluster.set_leader(1, "n2")
    cluster.run(call, for_ms=10)
    assert call.outcome == 1


def test_node_marked_down_causes_immediate_retry(cluster: FakeCluster) -> None:
    key = cluster.key_in(1)
    cluster.result(ops.get(key))
    cluster.silent.add("n1:1")
    call = cluster.ask(ops.increment(key))
    cluster.run(for_ms=50)
    cluster.set_leader(1, "n2", publish=False)
    cluster.set_node_state("n1", NodeState.DOWN)
    cluster.run(call, for_ms=20)
    assert call.outcome == 1


def test_unreachable_leader_is_reached_by_forwarding(cluster: FakeCluster) -> None:
    key = cluster.key_in(1)
    cluster.result(ops.get(key))
    cluster.kill("n1:1")
    cluster.stopped.discard("n1:1")
    healthy = cluster.listens
    cluster.listens = lambda address: address != "n1:1" and healthy(address)  # type: ignore[method-assign]  # unreachable for the client
    call = cluster.ask(ops.increment(key))
    cluster.run(call)
    assert call.outcome == 1
    assert {address for address, _ in cluster.groups()} <= {"n2:1", "n3:1"}


def test_attempt_is_repeated_when_the_node_that_has_forwarded_it_is_elected(cluster: FakeCluster) -> None:
    key = cluster.key_in(1)
    cluster.result(ops.get(key))
    cluster.kill("n1:1")
    cluster.run(for_ms=1_100)
    cluster.silent.update(("n2:1", "n3:1"))  # as if they forwarded to the dead leader
    call = cluster.ask(ops.increment(key))
    cluster.run(for_ms=50)
    cluster.silent.clear()
    ((forwarder, _),) = cluster.groups()
    cluster.set_leader(1, forwarder.removesuffix(":1"))
    cluster.run(call, for_ms=10)
    assert call.outcome == 1


def test_resumed_leader_gets_requests_directly(cluster: FakeCluster) -> None:
    key = cluster.key_in(1)
    cluster.result(ops.get(key))
    cluster.silent.add("n1:1")
    lost = cluster.ask(ops.get(key), timeout_ms=600)
    cluster.run(lost)
    cluster.silent.discard("n1:1")
    cluster.run(for_ms=4_000)  # the silent connection is replaced
    cluster.sent.clear()
    assert cluster.result(ops.put(key, b"v")) == 1
    assert [address for address, _ in cluster.groups()] == ["n1:1"]


def test_silent_node_gets_hello(cluster: FakeCluster) -> None:
    key = cluster.key_in(1)
    cluster.result(ops.get(key))
    cluster.sent.clear()
    cluster.silent.add("n1:1")
    cluster.run(cluster.ask(ops.get(key), timeout_ms=600))
    assert [address for address, message in cluster.sent if isinstance(message, Hello)] == ["n1:1"]


def test_slow_node_gets_longer_timeout(cluster: FakeCluster) -> None:
    key = cluster.key_in(1)
    cluster.result(ops.get(key))
    cluster.router.endpoints.by_address["n1:1"].round_trip_ms = 300.0
    cluster.sent.clear()
    cluster.silent.add("n1:1")
    cluster.ask(ops.put(key, b"v"), timeout_ms=5_000)
    cluster.run(for_ms=1_150)
    assert len(cluster.groups()) == 1
    cluster.run(for_ms=100)
    assert len(cluster.groups()) > 1


def test_retry_interval_of_unanswered_write_doubles(cluster: FakeCluster) -> None:
    """For example, it waits for a copy on a failed replica. Each retry appends the whole write to its log."""
    key = cluster.key_in(1)
    cluster.result(ops.get(key))
    cluster.fault = lambda address, group: REQUEST_LOST if isinstance(group, WriteGroup) and address == "n1:1" else None
    cluster.result(ops.put(key, b"v", w="all"), timeout_ms=12_000)
    assert len([address for address, _ in cluster.groups() if address == "n1:1"]) == 6  # after 0.4, 0.8, 1.6, 3.2 s


def test_unsent_message_has_no_effect(cluster: FakeCluster) -> None:
    key = cluster.key_in(1)
    cluster.result(ops.get(key))
    cluster._linked.clear()  # every send queue is full, and the router has no notice of it
    cluster.listens = lambda address: False  # type: ignore[method-assign]
    error = cluster.result(ops.increment(key), timeout_ms=500)
    assert isinstance(error, errors.Unavailable)
    assert error.effect == "none"
    assert cluster.groups() == []
