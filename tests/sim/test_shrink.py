"""Shrinks a run that fails because of a planted bug. The result is smaller and fails in the same way."""

import pytest

from zkv.core.shard.sessions import Session
from zkv.lab.sim.plan import Plan, decode_plan, encode_plan
from zkv.lab.sim.run import simulate
from zkv.lab.sim.shrink import Shrinking

PLAN = Plan(burst_ms=300)


@pytest.mark.release
@pytest.mark.interpreted
def test_failed_run_shrinks_to_smaller_plan(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(Session, "results", lambda session, first, count: {})  # every retry is applied again
    reports = (simulate(seed, PLAN) for seed in range(22, 100))
    report = next(report for report in reports if report.failures and len(report.kinds) > 3)
    lines: list[str] = []
    shrinking = Shrinking(report, PLAN, lines.append)
    shrinking.shrink()
    plan = decode_plan(encode_plan(shrinking.plan))
    smallest = simulate(report.seed, plan)
    assert smallest.trace == shrinking.report.trace
    assert smallest.failures[0].split()[:2] == report.failures[0].split()[:2]
    assert len(smallest.kinds) < len(report.kinds)
    assert plan.without_clients
    assert 0 < plan.operations < report.operations
    assert f"at most {plan.operations} operations of each client" in lines
