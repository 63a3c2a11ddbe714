"""Lone callers give each use many shortcut turns, and the twin of a node compares each with a full one (rule 60)."""

import pytest
from msgspec.structs import replace

from tests.core.node.three_nodes import SHARD, Trio
from zkv.lab.sim.crossed import matrix
from zkv.lab.sim.crossed.settings import LARGE_QUOTA, USERS
from zkv.lab.sim.plan import Plan
from zkv.lab.sim.processes.differences import SCRATCH, first_difference
from zkv.lab.sim.run import simulate

LONE = Plan(crossed=True, lone=True, twins=True)
_SEED = 7
_EVENTS = (matrix.SPLIT, matrix.MOVE, matrix.LEADER_CHANGE, matrix.FULL_DISK)  # each can hit any table


@pytest.mark.parametrize(
    "kinds",
    [
        *[(use,) for use in matrix.NATIVE_USES],
        *[pytest.param((use,), marks=pytest.mark.slow) for use in matrix.GATEWAY_USES],
        (matrix.PLAIN_WRITES, LARGE_QUOTA),
        (matrix.PLAIN_WRITES, USERS),
    ],
    ids=", ".join,
)
@pytest.mark.slow
def test_many_turns_take_a_shortcut_and_equal_to_those_of_the_twin(kinds: tuple[str, ...]) -> None:
    report = simulate(_SEED, replace(LONE, quiet=True, include=kinds))
    assert (report.result, report.failures) == ("passed", [])
    assert set(kinds) <= set(report.kinds)
    share = 0.03 if kinds[0] in matrix.GATEWAY_USES else 0.1  # most turns of so short a run start the cluster
    if kinds[0] == matrix.RESERVATIONS:  # its callers contend, so they are rarely alone at a node
        share = 0
    assert report.steady_turns > share * report.turns


@pytest.mark.slow
@pytest.mark.parametrize("use", matrix.USES)
def test_shortcut_turns_are_equal_to_those_of_the_twin_under_events(use: str) -> None:
    report = simulate(_SEED, replace(LONE, include=(use, *_EVENTS)))
    assert (report.result, report.failures) == ("passed", [])
    assert report.strikes
    assert report.steady_turns > 100


@pytest.mark.slow
def test_twins_do_not_change_a_run_with_faults() -> None:
    plan = Plan(burst_ms=1_000, lone=True)
    report = simulate(7, replace(plan, twins=True))
    assert (report.failures, report.trace) == ([], simulate(7, plan).trace)
    assert report.steady_turns > 100


def test_difference_names_its_field_unless_that_is_scratch() -> None:
    trios = Trio(), Trio()
    one, other = (trio.machines[trio.leader()].node for trio in trios)
    assert first_difference(one, other) == ""
    assert ("LocalReplica", "turn") in SCRATCH
    one.host.hosted[SHARD].turn += 1
    assert first_difference(one, other) == ""
    one.host.hosted[SHARD].replica.leader_seen_ms, other.host.hosted[SHARD].replica.leader_seen_ms = 7, 8
    assert first_difference(one, other).endswith(".replica.leader_seen_ms is 7, not 8")
