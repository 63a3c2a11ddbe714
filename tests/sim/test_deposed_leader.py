"""A deposed leader gets a read after its successor has acknowledged a write of that key (rule 8)."""

import pytest

from zkv.core.raft.leader import LeaderState
from zkv.core.raft.read_index import ReadState, ReadTicket
from zkv.lab.sim.faults.swarm import DEPOSED_LEADER, FAULT_KINDS
from zkv.lab.sim.plan import Plan
from zkv.lab.sim.run import simulate

pytestmark = pytest.mark.slow

AVAILABILITY_TESTS = ("trial", "last node", "no word")
WITHOUT = (*(kind for kind in FAULT_KINDS if kind != DEPOSED_LEADER), *AVAILABILITY_TESTS)
# The load ends after its first operations, so only the calls of the fault can show a stale read.
PLAN = Plan(burst_ms=6_000, clients=1, operations=1, include=(DEPOSED_LEADER,), without=WITHOUT)
SEEDS = pytest.mark.parametrize("seed", [1, 2, 3])


@SEEDS
def test_deposed_leader_returns_no_stale_value(seed: int) -> None:
    report = simulate(seed, PLAN)
    assert report.passed, report.failures
    assert report.faults[DEPOSED_LEADER]


@SEEDS
@pytest.mark.interpreted
def test_read_without_a_heartbeat_round_is_caught(monkeypatch: pytest.MonkeyPatch, seed: int) -> None:
    def without_round(leader: LeaderState, ticket: ReadTicket) -> ReadState:
        return read_state(leader, ticket._replace(round=0))

    read_state = LeaderState.read_state
    monkeypatch.setattr(LeaderState, "read_state", without_round)
    assert any("linearizab" in failure for failure in simulate(seed, PLAN).failures)
