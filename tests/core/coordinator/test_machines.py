"""The replicas of a shard are on different machines, with or without zones."""

from collections import Counter

import pytest

from tests.core.coordinator.fake_cluster import FakeCluster, voters_of
from zkv.core.placement.range_balancer import BalancerNode, BalancerShard, RangeBalancer
from zkv.core.placement.table_placement import Placement, place_table
from zkv.core.protocol import messages as m
from zkv.core.shardmap.messages import NodeInfo, NodeState, Partitioner
from zkv.ids import NodeId, ShardId, TableId, machine_of, node_on


@pytest.mark.parametrize("partitioner", [Partitioner.HASH, Partitioner.RANGE])
@pytest.mark.parametrize("zones", [("", "", ""), "xxx", "xxy", "xyz"])
@pytest.mark.parametrize(("replicas", "counts"), [(3, [1, 1, 1]), (5, [1, 2, 2])])
def test_new_table_is_spread(partitioner: Partitioner, zones: str, replicas: int, counts: list[int]) -> None:
    nodes = [
        NodeInfo(node_on(machine, number + 1), "host:1", 1, NodeState.UP, zone)
        for machine, total, zone in zip("abc", (4, 2, 1), zones, strict=True)
        for number in range(total)
    ]
    ranges = tuple((bytes([at * 16, 0]), bytes([at * 16 + 16, 0])) for at in range(12))
    for owners in place_table(Placement(TableId(1), partitioner, ranges, replicas), nodes, {}):
        assert sorted(Counter(map(machine_of, owners)).values()) == counts


def test_range_balancer_fills_an_empty_node_only_from_its_machine() -> None:
    voters = tuple(map(NodeId, "abc"))
    nodes = [BalancerNode(name, 1.0, "x") for name in (*voters, NodeId("c+2"))]
    shards = [BalancerShard(ShardId(at), voters, voters[at % 3], 1e8, 0, 0) for at in range(12)]
    assert {move.source for move in RangeBalancer().decide(nodes, shards, {}, 3, 0).moves} == {"c"}


def spans(cluster: FakeCluster, machines: int) -> bool:
    found = [{machine_of(voter.node) for voter in info.membership.voters} for info in cluster.map.shards]
    return all(len(some) == machines for some in found)


@pytest.mark.slow
@pytest.mark.parametrize("zone", ["", "x"])
def test_replicas_spread_as_machines_join_and_stay_so_in_a_drain(zone: str) -> None:
    cluster = FakeCluster("a", "a+2", "a+3")
    cluster.run_until(lambda: cluster.serves("default"))
    cluster.ask(m.ChangeNode(70, NodeId("a+2"), "set", zone=zone))
    for count, machine in enumerate("bc", 2):
        cluster.join(machine)
        cluster.join(f"{machine}+2")
        cluster.run(300)
        cluster.ask(m.ChangeNode(70 + count, NodeId(machine), "set", zone=zone))
        cluster.run(60_000)
        assert spans(cluster, count)
        assert not cluster.state.operators
    assert {node.zone for node in cluster.map.nodes} == {zone}
    cluster.ask(m.ChangeNode(80, NodeId("b"), "drain"))
    cluster.ask(m.ChangeNode(81, NodeId("c+2"), "drain"))
    for _ in range(300):
        cluster.run(100)
        assert spans(cluster, 3)
    used = {voter.node for info in cluster.map.shards for voter in info.membership.voters}
    assert used == {"a", "a+2", "a+3", "b+2", "c"}
    before = voters_of(cluster)
    cluster.run(20_000)
    assert voters_of(cluster) == before
