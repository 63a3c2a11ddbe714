"""Replicas during an upgrade of one node at a time."""

import pytest

from tests.core.coordinator.fake_cluster import FakeCluster, serving_cluster
from tests.core.coordinator.range_cluster import with_new_node
from zkv.core.coordinator.schedulers.range_balance import EVERY_MS, FIRST_MS
from zkv.core.protocol import messages as m
from zkv.core.protocol.versions import PROTOCOL_VERSION
from zkv.ids import NodeId


def replicas_on(cluster: FakeCluster, name: str) -> int:
    return sum(voter.node == name for info in cluster.shards_of("default") for voter in info.membership.voters)


@pytest.mark.rule(28)
def test_outdated_node_gets_no_replicas_until_its_upgrade() -> None:
    cluster = serving_cluster("n1", "n2", "n3")
    cluster.join("n4", protocol=PROTOCOL_VERSION - 1)
    cluster.run(1_000)
    cluster.ask(m.ChangeNode(4, NodeId("n1"), "drain"))
    cluster.run(10_000)
    assert replicas_on(cluster, "n4") == 0
    assert replicas_on(cluster, "n1") > 0
    cluster.kill("n4")
    cluster.nodes["n4"].protocol = PROTOCOL_VERSION
    cluster.restart("n4")
    cluster.run_until(lambda: replicas_on(cluster, "n1") == 0, 60_000)
    assert replicas_on(cluster, "n4") > 0


@pytest.mark.slow
def test_range_balancer_moves_replicas_only_to_upgraded_nodes() -> None:
    cluster = with_new_node()
    cluster.join("n5", protocol=PROTOCOL_VERSION - 1)
    cluster.run(FIRST_MS + 2 * EVERY_MS)
    assert {plan.new_replica.node for plan in cluster.plans} == {"n4"}
