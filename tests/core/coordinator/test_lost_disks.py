"""Lost disks: the coordinator replaces their replicas under new ids."""

from collections import Counter

import pytest

from tests.core.coordinator.fake_cluster import FakeNode, serving_cluster, status_of
from zkv.core.message import Message
from zkv.core.protocol import messages as m
from zkv.core.protocol.versions import PROTOCOL_VERSION
from zkv.ids import NodeId, ReplicaId, ShardId


def test_node_back_with_empty_disk_gets_new_replicas() -> None:
    cluster = serving_cluster()
    old = {voter.replica for info in cluster.map.shards for voter in info.membership.voters if voter.node == "n2"}
    incarnation = cluster.nodes["n2"].incarnation
    cluster.wipe("n2")
    cluster.sent.clear()
    cluster.run_until(lambda: len(cluster.nodes["n2"].replicas) == 12 and not cluster.state.operators)
    assert old.isdisjoint(cluster.nodes["n2"].replicas)
    assert min(cluster.nodes["n2"].replicas) > 36
    for info in cluster.shards_of("default"):
        assert {voter.node for voter in info.membership.voters} == {"n1", "n2", "n3"}
        assert info.membership.learners == ()
        assert incarnation not in {voter.incarnation for voter in info.membership.voters}
        assert cluster.groups[info.shard].info.membership == info.membership
    created = [
        order.replica for order in cluster.orders_to("n2", m.CreateReplica) if isinstance(order, m.CreateReplica)
    ]
    assert created == []  # the group creates its learner itself
    learnt = [order for _, order in cluster.sent if isinstance(order, m.ChangeMember) and order.action == "learn"]
    assert {order.member.replica for order in learnt}.isdisjoint(old)
    assert any("came back with a new data directory" in event for event in cluster.events)


def test_replacement_keeps_three_voters_or_more() -> None:
    cluster = serving_cluster()
    cluster.wipe("n2")
    sizes = set()
    for _ in range(200):
        cluster.turn()
        sizes |= {len(info.membership.voters) for info in cluster.shards_of("default")}
    assert sizes == {3, 4}


@pytest.mark.parametrize("turns", range(0, 14, 2))
def test_replacement_survives_coordinator_restart_at_any_turn(turns: int) -> None:
    cluster = serving_cluster()
    cluster.wipe("n2")
    cluster.run_until(lambda: bool(cluster.state.operators))
    for _ in range(turns):
        cluster.turn()
    cluster.start_coordinator()
    cluster.run_until(lambda: not cluster.state.operators)
    cluster.run(1_000)
    for info in cluster.shards_of("default"):
        assert {voter.incarnation for voter in info.membership.voters} == {
            node.incarnation for node in cluster.nodes.values()
        }
        assert len(info.membership.voters) == 3
    every = [voter.replica for info in cluster.map.shards for voter in info.membership.voters]
    assert len(set(every)) == 36


@pytest.mark.parametrize("turns", range(0, 12, 2))
def test_disk_lost_twice_is_replaced_twice(turns: int) -> None:
    cluster = serving_cluster()
    cluster.wipe("n2")
    cluster.run_until(lambda: bool(cluster.state.operators))
    for _ in range(turns):
        cluster.turn()
    cluster.wipe("n2")
    cluster.run_until(lambda: cluster.nodes["n2"].registered and not cluster.state.operators)
    cluster.run(1_000)
    for info in cluster.shards_of("default"):
        assert {voter.incarnation for voter in info.membership.voters} == {
            node.incarnation for node in cluster.nodes.values()
        }
        assert (len(info.membership.voters), info.membership.learners) == (3, ())


def test_lost_replica_is_replaced_in_same_data_directory() -> None:
    cluster = serving_cluster()
    node = cluster.nodes["n3"]
    lost = next(iter(node.replicas))
    shard = node.replicas.pop(lost)
    cluster.restart("n3")
    cluster.sent.clear()
    cluster.run_until(lambda: bool(cluster.state.operators))
    cluster.run_until(lambda: not cluster.state.operators)
    assert cluster.orders_to("n3", m.CreateReplica) == []
    assert lost not in node.replicas
    voters = cluster.state.map.shards[shard].membership.voters
    assert lost not in {voter.replica for voter in voters}
    assert {voter.node for voter in voters} == {"n1", "n2", "n3"}
    others = [info for info in cluster.map.shards if info.shard != shard]
    assert {info.membership.version for info in others} == {1}


def test_shard_with_all_disks_lost_is_listed_and_not_recreated() -> None:
    cluster = serving_cluster("n1")
    cluster.wipe("n1")
    cluster.run(5_000)
    assert len(cluster.state.operators) == 12
    assert cluster.nodes["n1"].replicas == {}
    figures = status_of(cluster)
    assert figures["below_replicas"] == list(range(1, 13))
    assert Counter(row["step"] for row in figures["operators"]) == {"blocked": 12}


def test_new_replica_missing_in_late_register_is_kept() -> None:
    cluster = serving_cluster()
    cluster.wipe("n2")
    node = cluster.nodes["n2"]
    promoted: dict[int, ReplicaId] = {}

    def has_room(node: FakeNode, order: Message) -> bool:
        """Simulate that a node holds one replica of a shard, so a second one never catches up.

        Delay removals as well.
        """
        if isinstance(order, m.ChangeMember) and order.action == "remove":
            return cluster.now_ms > late_ms + 500
        is_promotion = isinstance(order, m.ChangeMember) and order.action == "promote"
        return not is_promotion or promoted.get(order.shard, order.member.replica) == order.member.replica

    def is_promoted() -> bool:
        for info in cluster.shards_of("default"):
            for voter in info.membership.voters:
                if voter.node == "n2" and voter.incarnation == node.incarnation:
                    promoted[info.shard] = voter.replica
        return bool(promoted)

    late_ms = 1 << 40
    cluster.on_order = has_room
    cluster.run_until(is_promoted)
    late_ms = cluster.now_ms
    late = m.Register(NodeId("n2"), node.incarnation, node.cluster, node.address, "", 1.0, PROTOCOL_VERSION, ())
    cluster.ask(late, node.source)
    assert any(plan.old_replicas[-1].replica in promoted.values() for plan in cluster.state.operators.values())
    cluster.run_until(lambda: not cluster.state.operators)
    cluster.run(1_000)
    for shard, replica in promoted.items():
        members = cluster.state.map.shards[ShardId(shard)].membership
        assert [voter.replica for voter in members.voters if voter.node == "n2"] == [replica]
        assert (len(members.voters), members.learners) == (3, ())


@pytest.mark.slow
def test_learner_beside_healthy_voter_replaces_no_other() -> None:
    """A voter was considered lost, and its replacement was started on the same node.

    The voter is found, then a third node fails.
    """
    cluster = serving_cluster()
    node = cluster.nodes["n2"]
    cluster.on_order = lambda node, order: not isinstance(order, m.ChangeMember) or order.action == "learn"
    cluster.ask(
        m.Register(NodeId("n2"), node.incarnation, node.cluster, node.address, "", 1.0, PROTOCOL_VERSION, ()),
        node.source,
    )
    cluster.run_until(lambda: any(plan.rolling_back for plan in cluster.state.operators.values()))
    cluster.kill("n3")
    cluster.run(cluster.state.map.tuning.grace_ms + 5_000)
    beside = {
        info.shard
        for info in cluster.shards_of("default")
        if any(learner.node == "n2" for learner in info.membership.learners)
    }
    assert beside
    for plan in cluster.state.operators.values():
        assert plan.shard not in beside or plan.rolling_back or plan.new_replica.node != "n2", plan
