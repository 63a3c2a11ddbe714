"""Dead nodes with a coordinator that pauses, and shards that cannot recover."""

import pytest

from tests.core.coordinator.fake_cluster import HASH, FakeCluster, create
from zkv.core.coordinator.schedulers.leaders import excess_leaders
from zkv.core.placement.sliced_work import at_once
from zkv.core.protocol import messages as m
from zkv.core.shard.descriptor import ShardState


def replica_count(cluster: FakeCluster, node: str) -> int:
    return sum(voter.node == node for info in cluster.map.shards for voter in info.membership.voters)


@pytest.mark.slow
@pytest.mark.parametrize("pause_ms", [0, 600, 5_000])
def test_coordinator_with_pauses_declares_dead_node(pause_ms: int) -> None:
    cluster = FakeCluster("n1", "n2", "n3", "n4")
    cluster.run(8_000)
    cluster.kill("n1")
    for _ in range(5):  # the grace period is one minute
        cluster.run(30_000)
        cluster.turn(max(pause_ms, 1))
    assert not replica_count(cluster, "n1")


def test_node_back_during_long_pause_is_not_declared_dead() -> None:
    cluster = FakeCluster("n1", "n2", "n3", "n4")
    cluster.run(8_000)
    before = replica_count(cluster, "n1")
    cluster.kill("n1")
    cluster.run(10_000)
    cluster.now_ms += 600_000
    cluster.turn()
    cluster.restart("n1")
    cluster.run(20_000)
    assert replica_count(cluster, "n1") == before
    assert not cluster.state.operators


@pytest.mark.slow
def test_shard_without_majority_does_not_block_balancing() -> None:
    cluster = FakeCluster("n1", "n2", "n3", "n4", "n5")
    cluster.run(8_000)
    cluster.ask(m.CreateTable(2, 8, "scratch", HASH, 1, 5))
    cluster.run(5_000)
    cluster.kill("n1")
    cluster.run(200_000)
    assert replica_count(cluster, "n1") == 1, "a shard without any live replica cannot be repaired"
    assert at_once(excess_leaders(cluster.state.map)) is not None, "leaders are balanced all the same"
    cluster.join("n6")
    cluster.run(60_000)
    assert replica_count(cluster, "n6")


@pytest.mark.rule(24)
def test_shard_in_creation_is_kept_while_its_nodes_do_not_answer() -> None:
    """Two replicas serve before the third exists, so they can have acknowledged writes."""
    cluster = FakeCluster("n1", "n2", "n3", "n4", "n5")
    cluster.run(8_000)
    ordered: dict[str, None] = {}

    def obeys(node, order) -> bool:
        if isinstance(order, m.CreateReplica):
            ordered[node.name] = None
        return node.name not in list(ordered)[2:]

    cluster.on_order = obeys
    cluster.ask(create(1, "t", shards=1))
    cluster.run_until(lambda: cluster.serves("t"))
    (before,) = cluster.shards_of("t")
    for name in list(ordered)[:2]:
        cluster.kill(name)
    cluster.run(5_000)
    assert [(info.shard, info.state) for info in cluster.shards_of("t")] == [(before.shard, ShardState.CREATING)]
