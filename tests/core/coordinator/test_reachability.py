"""Nodes that send heartbeats but that their peers cannot reach."""

from tests.core.coordinator.fake_cluster import FakeCluster, serving_cluster, state_of, status_of
from zkv.core.coordinator.nodes.reachability import REPORT_VALID_MS
from zkv.core.protocol.messages import UnreachablePeers
from zkv.core.shardmap.messages import NodeState
from zkv.ids import NodeId


def report(cluster: FakeCluster, node: str, *peers: str, hears: bool = True, ms: int = 1_000) -> None:
    """The node reports its unreachable peers; then time passes."""
    message = UnreachablePeers(NodeId(node), tuple(map(NodeId, peers)), hears)
    cluster.coordinator.receive(cluster.nodes[node].source, message)
    cluster.run(ms)


def unreachable_by(cluster: FakeCluster, node: str) -> object:
    return next(row["unreachable_by"] for row in status_of(cluster)["nodes"] if row["node"] == node)


def test_node_that_no_peer_reaches_is_down_and_named_once() -> None:
    cluster = serving_cluster("n1", "n2", "n3")
    cluster.electing = False
    for group in cluster.groups.values():  # n3 leads nothing, because it receives nothing
        others = [voter for voter in group.info.membership.voters if voter.node != "n3"]
        group.change_leader(others[group.info.shard % 2].replica)
    cluster.run(500)
    for _ in range(5):
        report(cluster, "n1", "n3", ms=0)
        report(cluster, "n2", "n3")
    assert state_of(cluster, "n3") == NodeState.DOWN
    assert unreachable_by(cluster, "n3") == ["n1", "n2"]
    lines = [event for event in cluster.events if "reachable" in event]
    assert lines == ["n3 is not reachable at n3:1 by n1, n2, and is marked down"]
    cluster.run(REPORT_VALID_MS + 1_000)
    assert state_of(cluster, "n3") == NodeState.UP
    assert unreachable_by(cluster, "n3") == []


def test_reports_about_an_outage_do_not_mark_the_node_down_after_its_return() -> None:
    """A table that was created meanwhile would get no replica on it."""
    cluster = serving_cluster("n1", "n2", "n3")
    cluster.kill("n3")
    cluster.run(10_000)
    report(cluster, "n1", "n3", ms=0)
    report(cluster, "n2", "n3", ms=0)
    cluster.restart("n3")
    cluster.run(1_000)
    report(cluster, "n1", "n3", ms=0)  # their links have not reconnected yet
    report(cluster, "n2", "n3", ms=2 * REPORT_VALID_MS)
    assert (state_of(cluster, "n3"), [event for event in cluster.events if "reachable" in event]) == (NodeState.UP, [])


def test_node_that_one_leader_reaches_stays_up() -> None:
    cluster = serving_cluster("n1", "n2", "n3")
    cluster.run(REPORT_VALID_MS)
    report(cluster, "n1", "n3")
    leaders = {leader.node for info in cluster.map.shards if (leader := info.leader_member()) is not None}
    assert (state_of(cluster, "n3") == NodeState.UP) is (leaders != {"n1"})


def test_two_nodes_that_report_each_other_blame_the_one_that_receives_nothing() -> None:
    cluster = serving_cluster("n1", "n2")
    report(cluster, "n1", "n2", ms=0)
    report(cluster, "n2", "n1", hears=False)
    assert unreachable_by(cluster, "n1") == []
    assert unreachable_by(cluster, "n2") == ["n1"]
