"""The twin of a node: it changes no run, and it finds where a steady turn differs from a full one (rule 60)."""

import pytest
from msgspec.structs import replace

from zkv.sim.plan import Plan
from zkv.sim.run import simulate


@pytest.mark.slow
def test_twins_do_not_change_a_run() -> None:
    plan = Plan(burst_ms=2_000)
    report = simulate(5, replace(plan, twins=True))
    assert (report.failures, report.trace) == ([], simulate(5, plan).trace)
    assert report.steady_turns > 0
