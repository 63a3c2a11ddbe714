"""A fixed set of seeds. `zkv sim --runs 1000` runs more."""

import re
from pathlib import Path
from typing import NamedTuple

import pytest

from zkv.lab.sim.environment.world import MS
from zkv.lab.sim.faults.cluster_changes import CLUSTER_CHANGE_FAULTS
from zkv.lab.sim.faults.coordinator_group import COORDINATOR_GROUP_FAULTS
from zkv.lab.sim.faults.holders import HOLDER_FAULTS
from zkv.lab.sim.faults.swarm import FAULT_KINDS, TIMED_FAULTS
from zkv.lab.sim.plan import Plan, decode_plan, for_caches
from zkv.lab.sim.run import SETTLE_US, simulate

SLICE = (202, 203, 206, 208, 213)  # short runs that together have every kind of fault
AVAILABILITY_TESTS = ("trial", "last node", "no word")
_REGRESSION = re.compile(r"(\d+) (\{.*?\}) (.+)")


class Regression(NamedTuple):
    """A seed that has failed before."""

    seed: int
    plan: str
    reason: str


def regressions() -> list[Regression]:
    found = [_REGRESSION.fullmatch(line) for line in _lines()]
    return [Regression(int(match[1]), match[2], match[3]) for match in found if match is not None]


def _lines() -> list[str]:
    lines = (Path(__file__).parent / "regressions.txt").read_text().splitlines()
    return [line for line in lines if line[:1] != "#"]


def pytest_generate_tests(metafunc: pytest.Metafunc) -> None:
    if "regression" in metafunc.fixturenames:
        slow = [pytest.mark.release]
        cases = [pytest.param(one, id=str(one.seed), marks=slow * ("elastic" in one.plan)) for one in regressions()]
        metafunc.parametrize("regression", cases)


def test_regression_list_is_valid() -> None:
    assert len(regressions()) == len(_lines())


def test_regression_seed_passes(regression: Regression) -> None:
    report = simulate(regression.seed, decode_plan(regression.plan))
    assert report.passed, f"{regression.reason}: {report.failures}"


@pytest.mark.slow
def test_selected_seeds_pass_with_every_fault_kind() -> None:
    kinds: set[str] = set()
    injected: set[str] = set()
    turns = steady_turns = 0
    for seed in SLICE:
        report = simulate(seed)
        assert report.passed, f"seed {seed}: {report.failures}"
        turns, steady_turns = turns + report.turns, steady_turns + report.steady_turns
        assert report.healed_ms <= 2 * SETTLE_US // MS
        assert report.operations > 30
        kinds |= set(report.kinds)
        injected |= set(report.faults)
    assert turns / 1_000 < steady_turns < turns
    assert kinds - set(HOLDER_FAULTS) == set(FAULT_KINDS) - {"lost map", "cut file", "deposed leader", "backups"}
    assert injected - set(HOLDER_FAULTS) == set(TIMED_FAULTS) - {"lost map", "cut file", "deposed leader"}


@pytest.mark.slow
def test_seed_with_caches_has_hits_and_every_fault_of_holders() -> None:
    report = simulate(11, for_caches(Plan(include=HOLDER_FAULTS)))
    assert report.passed, report.failures
    assert report.cache_hits > 50
    assert set(report.faults) >= set(HOLDER_FAULTS)


@pytest.mark.release
@pytest.mark.parametrize("coordinators", [1, 3])
def test_lost_shard_map_is_recovered(coordinators: int) -> None:
    lines: list[str] = []
    plan = Plan(burst_ms=3_000, coordinators=coordinators, include=("lost map",), without=AVAILABILITY_TESTS)
    report = simulate(201, plan, story=lines.append)
    assert report.passed, report.failures
    assert report.faults["lost map"] > 0
    assert any("is recovered: " in line for line in lines)
    assert any("the operator recovers the map" in line for line in lines) is (coordinators > 1)


@pytest.mark.release
def test_run_with_quiet_period_between_bursts_passes() -> None:
    plan = Plan(bursts=2, burst_ms=3_000, calm_ms=20_000)
    for seed in (201, 202):
        report = simulate(seed, plan)
        assert report.passed, f"seed {seed}: {report.failures}"
        assert report.simulated_ms > 26_000


@pytest.mark.release
@pytest.mark.parametrize("seed", [7, 8, 11])
def test_points_of_a_continuous_backup_are_right(seed: int) -> None:
    report = simulate(
        seed, Plan(elastic=True, clients=2, include=("backups", "transactions"), without=AVAILABILITY_TESTS)
    )
    assert report.passed, report.failures


@pytest.mark.release
def test_long_burst_has_quiet_periods() -> None:
    """Five minutes with quiet periods have about as many faults and requests as half a minute of a short burst."""
    long = simulate(204, Plan(burst_ms=300_000, every_ms=60_000))
    short = simulate(204, Plan(burst_ms=3_000))
    assert long.passed, long.failures
    assert 2 * len(short.strikes) < len(long.strikes) < 50 * len(short.strikes)
    assert 2 * short.operations < long.operations < 50 * short.operations


@pytest.mark.release
def test_requests_succeed_without_faults(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("zkv.lab.sim.processes.node._COLD_ROWS", 0)  # a cold row can take longer than a deadline
    report = simulate(1, Plan(burst_ms=3_000, quiet=True, without=("haste", "transactions")))
    assert report.passed, report.failures
    assert (report.faults, report.kinds) == ({}, [])
    assert set(report.outcomes) <= {"done", "ConditionFailed"}


def pass_seeds_until_injected(plan: Plan) -> None:
    """Run seeds until each fault that the plan includes has occurred. All of them must pass."""
    missing = set(plan.include)
    for seed in range(1, 21):
        report = simulate(seed, plan)
        assert report.passed, f"seed {seed}: {report.failures}"
        missing -= set(report.faults)
        if not missing:
            return
    pytest.fail(f"no seed has injected {sorted(missing)}")


@pytest.mark.release
def test_cluster_changes_complete() -> None:
    """A removal gets its own seeds, because the other changes rarely leave a node to spare."""
    others = tuple(fault for fault in CLUSTER_CHANGE_FAULTS if fault not in ("grow", "remove"))
    pass_seeds_until_injected(Plan(elastic=True, include=("grow", *others)))
    pass_seeds_until_injected(Plan(elastic=True, include=("grow", "remove"), without=(*others, *TIMED_FAULTS)))


@pytest.mark.release
def test_coordinator_group_recovers_from_faults() -> None:
    faults = (*COORDINATOR_GROUP_FAULTS, "coordinator", "coordinator disk")
    pass_seeds_until_injected(Plan(coordinators=3, include=faults))


@pytest.mark.release
def test_cluster_changes_do_not_change_other_draws() -> None:
    normal, elastic = (simulate(8, Plan(elastic=elastic, burst_ms=1_500)) for elastic in (False, True))
    assert [kind for kind in elastic.kinds if kind not in CLUSTER_CHANGE_FAULTS] == normal.kinds
    assert elastic.weather == normal.weather
