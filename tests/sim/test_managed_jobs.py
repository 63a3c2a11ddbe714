"""Crossed runs in which each dated job must either run or be cancelled, and none may start early."""

import pytest

from zkv.lab.sim.crossed import matrix
from zkv.lab.sim.crossed.managed_jobs import MANAGED_JOBS
from zkv.lab.sim.plan import Plan
from zkv.lab.sim.run import simulate

pytestmark = pytest.mark.slow


@pytest.mark.parametrize("event", [matrix.WRONG_CLOCK, matrix.RESTORE, matrix.SPLIT])
def test_each_job_runs_or_is_cancelled(event: str) -> None:
    report = simulate(1, Plan(crossed=True, include=(MANAGED_JOBS, event)))
    assert report.failures == []
    assert report.outcomes["jobs ran"]
    assert event in report.faults
