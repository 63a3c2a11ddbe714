"""A stream from the time of a reply has the later writes, also those with a much earlier commit time (rule 97)."""

from collections.abc import Iterator

import pytest
from bson import Timestamp

from tests.sim.calm_cluster import CalmCluster
from zkv.core.node.times.node_clock import NodeClock
from zkv.core.node.times.peer_clocks import PeerClocks
from zkv.documents.errors import Code
from zkv.documents.store.changes.cluster_time import OF_CLUSTER, OF_GATEWAY, marked, timestamp_of
from zkv.lab.sim.environment.world import InvariantViolation

pytestmark = [pytest.mark.slow, pytest.mark.interpreted]


@pytest.fixture
def calm() -> Iterator[CalmCluster]:
    cluster = CalmCluster()
    cluster.insert("orders", 0)
    yield cluster
    cluster.processes.end([])


def keep_changes(calm: CalmCluster) -> None:
    calm.watch("orders")
    calm.pass_s(3)


def ping(calm: CalmCluster) -> Timestamp:
    calm.command(1, listCollections=1)  # so that the gateway has a recent time
    return calm.command(1, ping=1)["operationTime"]


def ids_from(calm: CalmCluster, time: Timestamp) -> list[int]:
    return calm.changed_ids(calm.watch("orders", 1, startAtOperationTime=time), 1)


def step_clocks(calm: CalmCluster, monkeypatch: pytest.MonkeyPatch, mark: int) -> Timestamp:
    """Set the clocks forward while no leader learns it. Return the time that a node with a heartbeat would give out."""
    monkeypatch.setattr(NodeClock, "on_heartbeat_ack", lambda *_: None)
    for process in (*calm.cluster.nodes, calm.cluster.coordinator):
        process.clock.ahead_s += 600
    calm.pass_s(2)
    return timestamp_of(marked(calm.cluster.nodes[0].node.clock.highest + (600 << 32), mark))


def test_start_without_a_fault_repeats_only_its_margin_and_checks_end(calm: CalmCluster) -> None:
    keep_changes(calm)
    for number in range(1, 5):
        calm.insert("orders", number)
        calm.pass_s(3)
    watched = calm.log_ends().keys() - {one.shard for one in calm.unwatched_shards()}
    machines = [calm.cluster.nodes[0].node.host.hosted[shard].machine for shard in watched]
    assert not any(one.times.late.needs_check for one in machines if one)
    assert ids_from(calm, ping(calm)) == [4]
    calm.pass_s(8)
    assert ids_from(calm, ping(calm)) == []


@pytest.mark.rule(97, cases=["25"])
@pytest.mark.parametrize("mark", [OF_GATEWAY, OF_CLUSTER])
def test_leader_has_missed_a_step_of_the_clocks(calm: CalmCluster, monkeypatch: pytest.MonkeyPatch, mark: int) -> None:
    keep_changes(calm)
    time = step_clocks(calm, monkeypatch, mark)
    opened = calm.watch("orders", startAtOperationTime=time)
    calm.insert("orders", 1)
    calm.pass_s(3)
    assert (calm.changed_ids(opened), ids_from(calm, time)) == ([1], [1])
    monkeypatch.undo()
    calm.pass_s(3)
    assert ids_from(calm, time) == [1]


def test_stream_of_a_late_shard_reports_its_drop(calm: CalmCluster, monkeypatch: pytest.MonkeyPatch) -> None:
    keep_changes(calm)
    opened = calm.watch("orders", startAtOperationTime=step_clocks(calm, monkeypatch, OF_GATEWAY))
    calm.command(drop="orders")
    monkeypatch.undo()
    calm.pass_s(3)
    with pytest.raises(InvariantViolation, match="was dropped or renamed around that time"):
        calm.changed_ids(opened)


def test_write_commits_after_an_outage(calm: CalmCluster) -> None:
    keep_changes(calm)
    hosts = [one.node.host for one in calm.cluster.nodes]
    watched = {one.shard for one in hosts[0].hosted.values() if one.machine and one.machine.times.marks}
    calm.separate_replicas(watched, wait_s=0)
    with pytest.raises(InvariantViolation, match="may or may not have taken effect"):
        calm.command(insert="orders", documents=[{"_id": 1}], maxTimeMS=200)
    calm.pass_s(7)
    time = ping(calm)
    (shard,) = watched
    hosts.sort(key=lambda host: host.hosted[shard].replica.log.last_index)
    for host in hosts[1:]:  # of these two, only the replica with the entry can be elected
        del host.step, host.append_by_shortcut
    calm.pass_s(6)
    assert ids_from(calm, time) == [1]


def test_restarted_nodes_write_before_they_know_the_time(calm: CalmCluster, monkeypatch: pytest.MonkeyPatch) -> None:
    keep_changes(calm)
    calm.pass_s(8)
    time = ping(calm)
    monkeypatch.setattr(NodeClock, "on_heartbeat_ack", lambda *_: None)
    monkeypatch.setattr(NodeClock, "advance", lambda *_: 1)  # no other shard or client has told them a time
    monkeypatch.setattr(PeerClocks, "run", lambda _: None)
    for node in calm.cluster.nodes:
        calm.cluster.kill(node, power=False)
        calm.cluster.restart(node)
    calm.pass_s(3)
    calm.insert("orders", 1)
    monkeypatch.undo()
    calm.pass_s(3)
    assert ids_from(calm, time) == [1]


def test_late_write_before_the_kept_changes_is_reported(calm: CalmCluster, monkeypatch: pytest.MonkeyPatch) -> None:
    time = step_clocks(calm, monkeypatch, OF_GATEWAY)
    calm.insert("orders", 1)
    keep_changes(calm)
    monkeypatch.undo()
    calm.pass_s(3)
    with pytest.raises(InvariantViolation, match=f"error {Code.ChangeStreamHistoryLost.value}:"):
        ids_from(calm, time)


@pytest.mark.parametrize("gateway", [0, 1])
def test_lagging_write_just_before_the_kept_changes_is_reported(calm: CalmCluster, gateway: int) -> None:
    time = ping(calm)
    time = Timestamp(time.time + 2, time.inc)  # as from a node that is 2 s ahead of the shard's leader
    calm.insert("orders", 1)
    keep_changes(calm)
    with pytest.raises(InvariantViolation, match=f"error {Code.ChangeStreamHistoryLost.value}:"):
        calm.watch("orders", gateway, startAtOperationTime=time)


@pytest.mark.parametrize(("watched", "gateway", "resumes"), [("orders", 0, False), (1, 0, False), ("orders", 1, True)])
def test_time_after_a_stream_of_its_gateway_is_accepted(
    calm: CalmCluster, watched: str | int, gateway: int, resumes: bool
) -> None:
    options = {"resumeAfter": calm.watch(watched)["postBatchResumeToken"]} if resumes else {}
    calm.watch(watched, gateway, **options)
    reply = calm.command(gateway, ping=1)
    calm.insert("orders", 1)
    assert ids_from(calm, reply["operationTime"]) == ids_from(calm, reply["$clusterTime"]["clusterTime"]) == [1]
