"""Simulated nodes that share a machine gather their leaders, so the checker of rule 59 has something to check."""

import pytest

from zkv.lab.sim.faults.swarm import FAULT_KINDS
from zkv.lab.sim.machines import KIND
from zkv.lab.sim.plan import Plan
from zkv.lab.sim.run import simulate


@pytest.mark.release
def test_leaders_gather_on_a_shared_machine() -> None:
    lines: list[str] = []
    plan = Plan(elastic=True, quiet=True, clients=1, without=FAULT_KINDS, include=(KIND,))
    report = simulate(4, plan, story=lines.append)
    assert report.result == "passed", report.failures
    assert sum("leaders gather on" in line for line in lines) == 1
