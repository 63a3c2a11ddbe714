"""Shards that have lost a majority of their disks, as the coordinator sees them."""

import pytest

from tests.core.coordinator.fake_cluster import FakeCluster, serving_cluster, status_of
from zkv.core.coordinator.operators.recovery import (
    needs_recovery,
    order_for_recovery,
    recovery_messages,
    recovery_reject_reason,
)
from zkv.core.protocol.messages import ChangeMember, PromoteReplica, RecoverShard
from zkv.ids import NodeId


@pytest.fixture
def cluster() -> FakeCluster:
    return serving_cluster("n1", "n2", "n3")


def request(cluster: FakeCluster, node: str) -> PromoteReplica | str:
    return order_for_recovery(cluster.state.map, RecoverShard(1, cluster.map.shards[0].shard, NodeId(node)))


def test_recovery_with_live_majority_is_refused(cluster: FakeCluster) -> None:
    assert "is alive" in str(request(cluster, "n1"))
    cluster.electing = False
    cluster.wipe("n2")
    cluster.run(500)
    assert "is alive" in str(request(cluster, "n1"))


def test_recovery_while_disks_may_return_is_refused(cluster: FakeCluster) -> None:
    cluster.kill("n2")
    cluster.kill("n3")
    cluster.run(3_000)
    assert "the disks of n2 and n3 may still hold shard" in str(request(cluster, "n1"))


def test_lost_majority_is_named_with_command_and_can_be_recovered(cluster: FakeCluster) -> None:
    cluster.on_order = lambda node, order: not isinstance(order, ChangeMember)  # the group has no majority
    for name in ("n2", "n3"):
        cluster.kill(name)
    cluster.run(3_000)
    for name in ("n2", "n3"):
        cluster.wipe(name)
    cluster.run(1_000)
    info = cluster.state.map.shards[cluster.map.shards[0].shard]
    assert needs_recovery(cluster.state.map, info)
    command = "zkv recover cluster"
    rows = [row for row in status_of(cluster)["operators"] if row["shard"] == info.shard]
    assert rows
    assert all(row["step"] == "blocked" and command in str(row["why"]) for row in rows)
    assert isinstance(request(cluster, "n1"), PromoteReplica)
    assert recovery_reject_reason(cluster.state.map, info, NodeId("n2")) == f"n2 has no copy of shard {info.shard}"
    [(_, refusal)] = recovery_messages(b"client", RecoverShard(1, info.shard, NodeId("n1")), cluster.state.map, {})
    assert "n1 is not connected to this coordinator" in repr(refusal)


def test_recovery_of_an_only_copy_on_a_lost_disk_is_refused() -> None:
    cluster = serving_cluster("n1")
    assert isinstance(request(cluster, "n1"), PromoteReplica)
    cluster.kill("n1")
    cluster.run(3_000)
    cluster.wipe("n1")
    cluster.run(1_000)
    assert "n1 has no copy" in str(request(cluster, "n1"))
