"""Conflicting admin commands all complete, and each write is applied once."""

import pytest

from zkv.lab.sim.plan import Plan
from zkv.lab.sim.run import simulate

SEED = 429  # draws all the expected faults
PLAN = Plan(
    clients=1, coordinators=3, elastic=True, whims=True, without=("trial", "kill amid a snapshot", "kill a mover")
)


@pytest.mark.release
def test_tables_dropped_during_changes_leave_no_state() -> None:
    report = simulate(SEED, PLAN)
    assert report.passed, report.failures
    expected = {"fleeting table", "drain several", "named target", "replace and kill", "split by size"}
    assert expected <= set(report.faults)
