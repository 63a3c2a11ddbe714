"""Short runs in which a file of a node or coordinator is cut or deleted. ZKV_CUT_SEEDS selects them, as in `1-1000`."""

import os
import sys
from unittest.mock import patch

import pytest

from zkv.lab.sim.environment.storage import SimulatedDataDir
from zkv.lab.sim.faults.swarm import FAULT_KINDS
from zkv.lab.sim.plan import Plan
from zkv.lab.sim.run import simulate

FIRST, LAST = map(int, os.environ.get("ZKV_CUT_SEEDS", "1-6").split("-"))
KINDS = ("cut file", "squeeze", "batches", "reorder", "slow disk", "full disk")
AVAILABILITY_TESTS = ("trial", "last node", "no word")


@pytest.mark.slow
def test_no_acknowledged_write_is_lost() -> None:
    without = (*(kind for kind in FAULT_KINDS if kind not in KINDS), *AVAILABILITY_TESTS)
    with_cuts = 0
    for seed in range(FIRST, LAST + 1):
        coordinators = 1 if seed % 3 else 3
        plan = Plan(
            burst_ms=700, clients=1, coordinators=coordinators, include=KINDS[:1], without=without, network="loopback"
        )
        with patch.object(SimulatedDataDir, "cut_file", autospec=True, side_effect=SimulatedDataDir.cut_file) as cut:
            assert simulate(seed, plan).failures == [], f"seed {seed}"
        with_cuts += cut.called
    sys.stdout.write(f"{with_cuts} runs have cut a file\n")
    assert with_cuts > (LAST - FIRST) // 2
