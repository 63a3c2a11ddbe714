"""Crossed runs in which the blocks of a restore meet faults, and no row may be lost or wrong."""

import pytest

from zkv.lab.sim.crossed import matrix
from zkv.lab.sim.crossed.restored_blocks import RESTORED_BLOCKS
from zkv.lab.sim.crossed.settings import LARGE_DATA
from zkv.lab.sim.plan import Plan
from zkv.lab.sim.run import simulate

pytestmark = pytest.mark.slow


@pytest.mark.parametrize("event", [matrix.LEADER_CHANGE, matrix.FULL_DISK, matrix.SPLIT])
def test_tables_have_the_saved_rows(event: str) -> None:
    report = simulate(1, Plan(crossed=True, include=(RESTORED_BLOCKS, LARGE_DATA, event)))
    assert report.failures == []
    assert report.outcomes["blocks stored"]
    assert event in report.faults
