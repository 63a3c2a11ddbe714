"""A checkpoint at any batch of a node or coordinator has all that the log would have without it (rule 5)."""

from collections import defaultdict
from copy import deepcopy

import pytest

from tests.sim.group_cluster import GroupCluster
from zkv.core.client.admin import drop_table
from zkv.core.raft.messages import EntryKind, LogBatch
from zkv.core.raft.replica import Role
from zkv.lab.sim.environment.storage import Kind, SimulatedDataDir, SimulatedStore
from zkv.lab.sim.processes.coordinator import SimCoordinator
from zkv.lab.sim.processes.node import SimNode

pytestmark = pytest.mark.slow

Steps = dict[SimulatedDataDir, set[str]]


def steps_of(batch: LogBatch, data_dir: SimulatedDataDir) -> set[str]:
    steps = {"replacement"} if data_dir.replaces_entries(batch) else set()
    for item in batch.items:
        if item.deleted:
            steps.add("deletion")
        elif item.start is not None:
            steps.add("snapshot" if item.start[0] > 1 else "creation")
        elif item.hard_state is not None and item.hard_state.vote:
            steps.add("vote")
        elif item.entries:
            steps.add("entries")
    return steps


@pytest.fixture
def steps(monkeypatch: pytest.MonkeyPatch) -> Steps:
    """Take a checkpoint at each batch, and compare it with the old log and the batch. Collect what the batches had."""
    found: Steps = defaultdict(set)
    keep = SimulatedDataDir.keep

    def compare(data_dir: SimulatedDataDir, job) -> None:
        if job.kind is not Kind.CHECKPOINT:
            keep(data_dir, job)
            return
        without = deepcopy(data_dir.expected_log)
        if job.included is not None:
            found[data_dir] |= steps_of(job.included, data_dir)
            without.apply(job.included)
        keep(data_dir, job)
        data_dir.expected_log.check()
        assert data_dir.expected_log.replicas.keys() == without.replicas.keys()
        for replica, state in data_dir.expected_log.replicas.items():
            wanted = without.replicas[replica]
            assert (state.hard_state, state.last_index) == (wanted.hard_state, wanted.last_index)
            assert state.commit >= wanted.commit
            assert state.entries == [entry for entry in wanted.entries if entry.index > state.start[0]]

    monkeypatch.setattr(SimulatedDataDir, "keep", compare)
    monkeypatch.setattr(SimulatedStore, "_aims_at", lambda store, batch: True)
    monkeypatch.setattr(SimulatedStore, "writes_at_once", lambda store, now_ms: False)
    return found


def depose(group: GroupCluster, process: SimNode | SimCoordinator) -> None:
    """Let a cut-off leader append entries, and a new leader replace them while the last ones wait for the disk."""
    host = process.node.host if isinstance(process, SimNode) else process.core.host
    hosted = next(one for one in host.hosted.values() if one.replica.role is Role.LEADER)
    network, term = group.cluster.network, hosted.replica.term
    network.cut([(process.name, other) for other in group.cluster.names()], "drop")
    network.cut([(other, process.name) for other in group.cluster.names()], "hold")  # keeps the new leader's append
    for flush_us in (8_000_000, 500):
        process.machine.speed.flush_us = flush_us
        for _ in range(30):
            assert host.activate(hosted).propose(EntryKind.NOOP, b"")
        process.wake()
        group.run_for(5)
    group.run_for(2_500)
    network.repair_all()
    group.wait_until(lambda: hosted.replica.last.term > term and host.pipeline.is_idle, 20)


def lose_disk(group: GroupCluster, process: SimNode | SimCoordinator, steps: Steps) -> set[str]:
    """Restart the process empty, and wait for its first snapshot. Return the steps of its old data directory."""
    seen = steps[process.machine.data_dir]
    process.kill()
    group.cluster.replace_data_dir(process)
    process.start()
    group.wait_until(lambda: "snapshot" in steps[process.machine.data_dir], 30)
    return seen


def restart_all(group: GroupCluster) -> None:
    """Cut the power. Each start compares the log's files with what was written, and the checkers go on."""
    for process in group.cluster.servers():
        process.kill(power=True)
        process.start()
    group.create("after")
    group.wait_until(lambda: group.results == [None] * group.created and group.all_serve(), 20)


@pytest.mark.rule(5)
def test_checkpoint_at_each_batch_of_nodes(steps: Steps) -> None:
    group = GroupCluster()
    nodes = group.cluster.nodes
    depose(group, next(one for one in nodes if any(h.replica.leader_state for h in one.node.host.hosted.values())))
    seen = lose_disk(group, nodes[0], steps)
    group.client.send_admin(drop_table("default"), 20_000, lambda result: None)
    group.wait_until(lambda: not group.map.shards, 30)
    restart_all(group)
    seen = seen.union(*[steps[one.machine.data_dir] for one in nodes])
    assert seen == {"creation", "vote", "entries", "replacement", "snapshot", "deletion"}


def test_checkpoint_at_each_batch_of_coordinators(steps: Steps) -> None:
    group = GroupCluster()
    depose(group, group.leader)
    seen = lose_disk(group, group.others(group.leader)[0], steps)
    restart_all(group)
    seen = seen.union(*[steps[one.machine.data_dir] for one in group.cluster.coordinators])
    assert seen >= {"creation", "vote", "entries", "replacement", "snapshot"}
