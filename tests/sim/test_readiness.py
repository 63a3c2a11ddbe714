"""Restarts that wait only for readiness never cost a quorum (rule 68), in a simulated cluster."""

from functools import partial

import pytest
from msgspec import structs

from tests.sim.group_cluster import GroupCluster
from zkv.core.client.admin import create_table
from zkv.core.coordinator.readiness import coordinator_problems
from zkv.core.multiraft.readiness import STALE_MS, TOLERATED_MS, Readiness
from zkv.core.node.readiness import node_problems
from zkv.core.raft.replica import Replica
from zkv.core.shardmap.messages import NodeState
from zkv.ids import ShardId
from zkv.lab.sim.processes.coordinator import SimCoordinator
from zkv.lab.sim.processes.node import SimNode

Server = SimNode | SimCoordinator


class Probe:
    """The readiness of one start of a process."""

    def __init__(self, process: Server) -> None:
        self._process = process
        if isinstance(process, SimNode):
            self._readiness = Readiness(partial(node_problems, process.node))
        else:
            self._readiness = Readiness(partial(coordinator_problems, process.core))

    def reason(self) -> str:
        return self._readiness.unready_reason(self._process.host.now_ms)

    def is_ready(self) -> bool:
        return not self.reason()


def replicas_of(process: Server) -> dict[ShardId, Replica]:
    return {shard: hosted.replica for shard, hosted in process.host.hosted.items()}


@pytest.mark.rule(68, cases=["nodes-False", "nodes-True"])
@pytest.mark.slow
@pytest.mark.parametrize("loses_disk", [False, True])
@pytest.mark.parametrize("role", ["nodes", "coordinators"])
def test_ready_process_is_a_voter_with_all_entries_in_each_group(role: str, loses_disk: bool) -> None:
    group = GroupCluster()
    processes: list[Server] = getattr(group.cluster, role)
    for number, process in enumerate(processes[:2]):
        other = processes[number + 1]
        process.kill()
        group.create(f"table{number}")
        group.run_for(2_500)  # elections and the new table make entries that the process lacks
        committed = {shard: replica.committed for shard, replica in replicas_of(other).items()}
        if loses_disk:
            group.cluster.replace_data_dir(process)
        process.start()
        group.wait_until(Probe(process).is_ready, 30)
        own = replicas_of(process)
        assert own.keys() >= committed.keys()
        assert [shard for shard, index in committed.items() if own[shard].applied < index] == []
        for replica in own.values():
            assert [voter.replica for voter in replica.membership.voters if voter.node == process.name] == [replica.id]


def test_ready_node_is_a_voter_of_a_table_that_was_created_without_it() -> None:
    group = GroupCluster()
    node, other, _ = group.cluster.nodes
    node.kill()
    group.wait_until(lambda: group.map.nodes[node.name].state == NodeState.DOWN, 10)
    created = []
    group.client.send_admin(create_table("scratch", 77, shards=2), 20_000, created.append)
    group.wait_until(lambda: bool(created))
    assert group.map.table("scratch").replicas == 2
    node.start()
    group.wait_until(Probe(node).is_ready, 30)
    assert replicas_of(node).keys() == replicas_of(other).keys()
    assert {len(replica.membership.voters) for replica in replicas_of(node).values()} == {3}


def test_node_does_not_become_ready_by_a_map_from_before_its_return() -> None:
    group = GroupCluster()
    node = group.cluster.nodes[0]
    probe = Probe(node)
    group.wait_until(probe.is_ready)
    nodes = node.node.follower.map.nodes
    nodes[node.name] = structs.replace(nodes[node.name], state=NodeState.DOWN)
    assert Probe(node).reason() == "the shard map still shows this node as down"
    assert node_problems(node.node, since_ms=0) == {}, "a node that was ready needs no coordinator"


def test_node_stays_ready_at_rest_and_without_coordinators_but_not_without_peers() -> None:
    group = GroupCluster()
    probes = {node: Probe(node) for node in group.cluster.nodes}
    group.wait_until(lambda: all([probe.is_ready() for probe in probes.values()]))  # noqa: C419  # asks each one
    for coordinator in group.cluster.coordinators:
        coordinator.kill()
    for _ in range(3):
        group.run_for(STALE_MS // 2 + TOLERATED_MS // 2)
        assert [probe.reason() for probe in probes.values()] == ["", "", ""]
    last, *others = group.cluster.nodes
    for node in others:
        node.kill()
    group.wait_until(lambda: "has no leader" in probes[last].reason(), 20)


def test_only_a_problem_that_lasts_ends_readiness() -> None:
    problems = {ShardId(1): "first", ShardId(2): "second"}
    readiness = Readiness(lambda since_ms: problems)
    assert readiness.unready_reason(0) == "first (and 1 more shards)"
    problems = {}
    assert readiness.unready_reason(1) == ""
    problems = {ShardId(1): "first"}
    assert readiness.unready_reason(10) == ""
    problems = {ShardId(2): "second"}
    assert readiness.unready_reason(10 + TOLERATED_MS) == ""
    assert readiness.unready_reason(10 + 2 * TOLERATED_MS) == "second"


def test_each_shard_must_once_be_close_to_its_leader() -> None:
    as_of_ms = {ShardId(1): 0, ShardId(2): 60_000}
    readiness = Readiness(lambda since_ms: {one: f"{one} lags" for one, ms in as_of_ms.items() if ms < (since_ms or 0)})
    assert readiness.unready_reason(60_000) == "1 lags"
    assert readiness.unready_reason(90_000) == "1 lags"
    as_of_ms[ShardId(1)] = 90_000
    assert readiness.unready_reason(90_001) == ""


def test_process_is_not_ready_while_its_disk_hangs() -> None:
    readiness = Readiness(lambda since_ms: {})
    assert readiness.unready_reason(0, flush_wait_ms=2_000) == ""
    assert "hangs: no flush has finished for 7 s" in readiness.unready_reason(5_000, flush_wait_ms=7_000)
    assert readiness.unready_reason(5_001) == ""
