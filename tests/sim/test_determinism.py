"""Equal seeds and plans give equal runs, in any process."""

import os

import pytest

from tests.sim.traces import traces_in_another_process
from zkv.lab.sim.plan import Plan
from zkv.lab.sim.run import simulate

SHORT = Plan(burst_ms=1_500)
WITH_QUIET_PERIOD = Plan(bursts=2, burst_ms=300, calm_ms=20_000)  # long enough for shards to hibernate


@pytest.mark.slow
@pytest.mark.parametrize(
    ("plan", "seeds"),
    [
        pytest.param(SHORT, range(11, 13), id="faults"),
        pytest.param(SHORT, range(1, 3), id="further seeds", marks=pytest.mark.release),
        pytest.param(WITH_QUIET_PERIOD, range(1, 3), id="quiet period", marks=pytest.mark.release),
    ],
)
def test_seed_replays_with_another_hash_seed(plan: Plan, seeds: range) -> None:
    traces = [simulate(seed, plan).trace for seed in seeds]
    assert len(set(traces)) == len(traces), "different seeds have different traces"
    other = "4711" if os.environ.get("PYTHONHASHSEED") != "4711" else "0"
    assert traces_in_another_process(other, seeds, plan) == traces


@pytest.mark.release
def test_printed_trace_does_not_change_run() -> None:
    lines: list[str] = []
    assert simulate(12, SHORT, story=lines.append).trace == simulate(12, SHORT).trace
    assert any(" leads shard " in line for line in lines)


@pytest.mark.release
@pytest.mark.parametrize("seed", [21, 22])
def test_omitted_fault_does_not_change_other_faults(seed: int) -> None:
    full = simulate(seed, SHORT)
    fewer = simulate(seed, Plan(burst_ms=1_500, without=tuple(full.kinds[:1])))
    assert fewer.kinds == full.kinds[1:]
    without_faults = simulate(seed, Plan(burst_ms=1_500, skip=tuple(full.strikes)))
    assert set(without_faults.strikes) & set(full.strikes) == set()
