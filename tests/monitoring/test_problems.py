"""The problems of a fake cluster, with and without a leading coordinator."""

from dataclasses import replace

import msgspec
import pytest

from tests.core.coordinator.fake_cluster import FakeCluster, serving_cluster, status_of
from zkv.cli.cluster.status import show_nodes
from zkv.core.shardmap.shard_map import ShardMap
from zkv.monitoring.cluster_state import ClusterState, heartbeat_ages
from zkv.monitoring.problems import all_missing, problems
from zkv.monitoring.process_status import CoordinatorStatus, LatencySummary, NodeStatus, ReplicaStatus

NODES = ("n1", "n2", "n3")


def state_of(fake: FakeCluster, statuses: dict[str, NodeStatus]) -> ClusterState:
    coordinator = msgspec.convert(status_of(fake), CoordinatorStatus)
    silent = [name for name in NODES if name not in statuses]
    ages_ms = heartbeat_ages([coordinator], statuses.values())
    return ClusterState(ShardMap(fake.map), statuses, ["coordinator"], silent, coordinator, ages_ms)


def answers(fake: FakeCluster, *nodes: str, leader: str = "", term: int = 1) -> dict[str, NodeStatus]:
    """The status of these nodes. `leader` leads all shards."""

    def status(node: str) -> NodeStatus:
        replica = ReplicaStatus("leader" if node == leader else "follower", term, applied=10)
        return NodeStatus(shards={str(info.shard): replica for info in fake.map.shards})

    return {node: status(node) for node in nodes}


def without_coordinator(state: ClusterState) -> ClusterState:
    return replace(state, coordinator=CoordinatorStatus(), coordinators=[])


def test_complete_cluster_has_no_problem() -> None:
    fake = serving_cluster(*NODES)
    state = state_of(fake, answers(fake, *NODES, leader="n1", term=9))
    assert list(problems(state)) == []


def test_map_without_coordinator_makes_no_silent_node_a_leader() -> None:
    fake = serving_cluster(*NODES)
    before = {info.leader_member().node for info in fake.map.shards}  # type: ignore[union-attr]  # all have one
    assert before
    state = without_coordinator(state_of(fake, answers(fake, "n2")))
    assert {row["leader"] for row in state.shard_rows()} == {None}
    assert [row["state"] for row in state.node_rows()] == ["silent", "up", "silent"]
    assert problems(state)[0].startswith("no leader: shard")


def test_leader_elected_without_coordinator_is_shown() -> None:
    fake = serving_cluster(*NODES)
    state = without_coordinator(state_of(fake, answers(fake, "n2", "n3", leader="n3", term=99)))
    assert {row["leader"] for row in state.shard_rows()} == {"n3"}


def test_shards_of_a_dead_node_share_one_line(capsys: pytest.CaptureFixture[str]) -> None:
    fake = serving_cluster(*NODES)
    state = without_coordinator(state_of(fake, answers(fake, "n2", "n3", leader="n3", term=99)))
    (line,) = [line for line in all_missing(state) if "copies" in line]
    assert line.startswith("too few copies: shards 1 2 ")
    assert "; not up: n1; start " in line
    assert [problem for problem in problems(state) if "copies" in problem] == [line]
    show_nodes(state)
    assert "under-replicated" not in capsys.readouterr().out


def test_shards_without_a_majority_name_their_tables_and_nodes(capsys: pytest.CaptureFixture[str]) -> None:
    fake = serving_cluster(*NODES)
    state = without_coordinator(state_of(fake, answers(fake, "n2")))
    assert " of table default; not up: n1, n3; start the processes that are down; " in all_missing(state)[0]
    show_nodes(state)
    assert "under-replicated" in capsys.readouterr().out


def test_leader_of_an_old_term_is_not_shown() -> None:
    fake = serving_cluster(*NODES)
    elected = answers(fake, "n1", leader="n1", term=50) | answers(fake, "n2", "n3", leader="n2", term=51)
    assert {row["leader"] for row in state_of(fake, elected).shard_rows()} == {"n2"}


def test_problem_of_silent_node_states_the_age_of_its_last_message() -> None:
    fake = serving_cluster(*NODES)
    heard = NodeStatus(round_trips={"n1": LatencySummary(heard_ms_ago=130_000)})
    state = replace(without_coordinator(state_of(fake, {"n2": heard})), heartbeat_ages_ms=heartbeat_ages([], [heard]))
    assert "n1 does not answer; its last message came 2 min ago; start it" in "\n".join(problems(state))


def test_slow_node_is_a_problem() -> None:
    fake = serving_cluster(*NODES)
    statuses = answers(fake, *NODES, leader="n1", term=9)
    times = {"n1": 1.0, "n2": 25.0, "n3": 1.0}
    slowed = {
        name: msgspec.structs.replace(status, latencies={"flush": LatencySummary(latest_p50_ms=times[name])})
        for name, status in statuses.items()
    }
    state = state_of(fake, slowed)
    assert list(problems(state)) == ["n2 is slow: a log flush takes 25 ms, on the other nodes 1 ms; check its machine"]
    assert [row["slow"] for row in state.node_rows()] == [None, "disk", None]
