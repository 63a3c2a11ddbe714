"""Crossed runs in which counts and skips at the nodes must show one moment (rule 116)."""

import pytest

from zkv.lab.sim.crossed import matrix
from zkv.lab.sim.crossed.counted_entries import COUNTED_ENTRIES
from zkv.lab.sim.plan import Plan
from zkv.lab.sim.run import simulate

pytestmark = pytest.mark.slow


@pytest.mark.rule(116, cases=["1"])
@pytest.mark.parametrize("seed", [1, 2, 3])
def test_a_count_in_steps_always_finds_the_same_number(seed: int) -> None:
    report = simulate(seed, Plan(crossed=True, include=(COUNTED_ENTRIES, matrix.SPLIT, matrix.LEADER_CHANGE)))
    assert report.failures == []
    assert all(report.outcomes[f"{COUNTED_ENTRIES} {what}"] for what in ("swaps", "counts", "skips"))
