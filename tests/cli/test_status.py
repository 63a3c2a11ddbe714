"""Output of `zkv status`, `nodes` and `shards` for a fake cluster."""

from dataclasses import replace

import msgspec
import pytest

from tests.core.coordinator.fake_cluster import FakeCluster, serving_cluster, status_of
from zkv.cli import render
from zkv.cli.cluster import status
from zkv.core.protocol import messages as m
from zkv.core.shardmap.shard_map import ShardMap
from zkv.ids import NodeId
from zkv.monitoring.cluster_state import ClusterState, heartbeat_ages
from zkv.monitoring.explanations import Explanations
from zkv.monitoring.live_nodes import LiveNodes
from zkv.monitoring.process_status import CoordinatorStatus, NodeStatus, ReplicaStatus


def state_of(fake: FakeCluster) -> ClusterState:
    coordinator = msgspec.convert(status_of(fake), CoordinatorStatus)
    return ClusterState(ShardMap(fake.map), {}, ["coordinator"], [], coordinator, heartbeat_ages([coordinator]))


def test_shard_without_majority_shows_no_leader() -> None:
    fake = serving_cluster("n1", "n2", "n3")
    shards = [info.shard for info in fake.map.shards]
    before = state_of(fake)
    assert before.totals()["shards_without_leader"] == []
    assert sum(int(str(row["leaders"])) for row in before.node_rows()) == len(shards)
    fake.kill("n2")
    fake.kill("n3")
    fake.run(3_000)
    assert any(info.leader_member() is not None for info in fake.map.shards), "the map still has the last leaders"
    state = state_of(fake)
    assert state.totals()["shards_without_leader"] == shards
    assert {row["leader"] for row in state.shard_rows()} == {None}
    assert {row["leaders"] for row in state.node_rows()} == {0}
    assert [row["led"] for row in state.table_rows()] == [0]
    assert "the shard has no leader: no answer from n2 and n3" in Explanations(state).shard(shards[0])


def test_leader_is_that_of_the_nodes_without_a_coordinator() -> None:
    """The map still names n1, which does not answer."""
    fake = serving_cluster("n1", "n2", "n3")
    info = next(info for info in fake.map.shards if (leader := info.leader_member()) and leader.node == "n1")

    def status(role: str, term: int) -> NodeStatus:
        return NodeStatus(shards={str(info.shard): ReplicaStatus(role, term, leader_seen_ms_ago=7_000)})

    def live(**statuses: NodeStatus) -> LiveNodes:
        return LiveNodes(ShardMap(fake.map), statuses, is_map_current=False)

    elected = live(n2=status("leader", 9), n3=status("follower", 9))
    assert elected.leader_text(info) == "n2 is the leader, elected in term 9"
    expected = "the shard has no leader: no answer from n1 and n3; the last message of a leader came 7 s ago"
    assert live(n2=status("follower", 9)).leader_text(info) == expected


@pytest.mark.parametrize("columns", [80, 120, 200])
def test_node_and_shard_tables_fit_terminal_without_cuts(
    columns: int, capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(render, "is_terminal", lambda stream: True)
    monkeypatch.setenv("COLUMNS", str(columns))
    state = state_of(serving_cluster("node1", "node2", "node3"))
    for show in (status.show_nodes, status.show_shards):
        show(state)
        lines = capsys.readouterr().out.splitlines()
        assert max(map(len, lines)) <= columns
        assert {"node1", "node2", "node3"} <= {word for line in lines for word in line.split()}
        assert "…" not in "".join(lines)


def test_node_state_includes_draining_and_full_disk(capsys: pytest.CaptureFixture[str]) -> None:
    fake = serving_cluster("n1", "n2", "n3", "n4")
    fake.ask(m.ChangeNode(70, NodeId("n4"), "drain"))
    fake.run(1_000)
    state = replace(state_of(fake), statuses={"n4": NodeStatus(disk_full=True)})
    status.show_nodes(state)
    rows = capsys.readouterr().out.splitlines()[1:5]
    assert [row.partition("  ")[2].partition("  ")[0] for row in rows] == ["up", "up", "up", "up, draining, disk full"]
