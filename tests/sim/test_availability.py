"""Planted bugs that stop requests during disk stalls or node failures are detected by the availability tests."""

from collections.abc import Callable

import pytest

from zkv.core.coordinator.coordinator import Coordinator
from zkv.core.node.leader_drain import LeaderDrain
from zkv.core.node.pending_requests import NO_REPLY, PendingWrite, ShardRequestQueue
from zkv.core.raft.leader import LeaderState
from zkv.core.raft.messages import TimeoutNow
from zkv.core.raft.read_index import StalenessBound
from zkv.core.raft.ready import Ready
from zkv.core.raft.replica import Replica
from zkv.ids import ReplicaId
from zkv.lab.sim.plan import Plan
from zkv.lab.sim.run import simulate

Plant = Callable[[pytest.MonkeyPatch], None]


def keep_leadership_with_stalled_disk(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(LeaderDrain, "set_disk_state", lambda drain, **disk: None)


def keep_coordinator_leadership_with_stalled_disk(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(Coordinator, "_check_disk", lambda coordinator, now_ms: None)


def transfer_leadership_to_lagging_node(monkeypatch: pytest.MonkeyPatch) -> None:
    def send_timeout_now(leader: LeaderState, target: ReplicaId, out: Ready, now_ms: int) -> None:
        leader.transfer.sent = leader.transfer.ordered = True
        (shard, own, term), peer = leader._sender, leader.peers[target]
        out.messages.append((peer.member, TimeoutNow(shard, own, target, term, peer.match)))

    monkeypatch.setattr(Replica, "majority_is_ahead", True)
    monkeypatch.setattr(LeaderState, "_send_timeout_now", send_timeout_now)


def forget_leader_staleness(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(StalenessBound, "stepped_down", lambda bound, commit, term_start, sent_ms: None)


@pytest.mark.slow
@pytest.mark.parametrize(
    ("plant", "coordinators", "expected"),
    [
        (keep_leadership_with_stalled_disk, 1, "a write of"),
        pytest.param(
            keep_coordinator_leadership_with_stalled_disk, 3, "a map change failed", marks=pytest.mark.release
        ),
        pytest.param(transfer_leadership_to_lagging_node, 1, "a read of", marks=pytest.mark.release),
        pytest.param(forget_leader_staleness, 1, "a stale read of", marks=pytest.mark.release),
    ],
)
@pytest.mark.interpreted
def test_planted_bug_fails_availability_test(
    plant: Plant, coordinators: int, expected: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    plant(monkeypatch)
    plan = Plan(burst_ms=300, coordinators=coordinators, trials=1)
    reports = (simulate(seed, plan).failures for seed in range(1, 61))
    assert any(expected in failure for failures in reports for failure in failures)


@pytest.mark.release  # takes 20 s, and a test of the pending writes counts the same bytes
@pytest.mark.interpreted
@pytest.mark.timeout(900)
def test_leaked_bytes_of_pending_writes_fail_run(monkeypatch: pytest.MonkeyPatch) -> None:
    """A write is answered before its commit, and then exceeds its deadline."""
    expired = ShardRequestQueue.expired

    def drop_answered_writes(queue: ShardRequestQueue, now_ms: int) -> object:
        writes, reads, copies = expired(queue, now_ms)
        return [write for write in writes if write.route is not NO_REPLY], reads, copies

    monkeypatch.setattr(PendingWrite, "is_late", lambda write, now_ms: write.deadline_ms <= now_ms)
    monkeypatch.setattr(ShardRequestQueue, "expired", drop_answered_writes)
    reports = (simulate(seed, Plan(burst_ms=300)).failures for seed in range(80, 140))
    assert any(
        "bytes of pending writes, but no request is open" in failure for failures in reports for failure in failures
    )
