"""The performance goals: their baselines and when they are reached."""

from collections.abc import Iterator
from contextlib import contextmanager
from types import SimpleNamespace

import pytest

from zkv.cli.main import run
from zkv.lab.bench import ceiling, goals
from zkv.lab.bench.goals import Effort, Goal, share_of
from zkv.lab.bench.plan import Plan, Shell, Workload

TINY = Effort(
    rounds=3, seconds=0.2, warmup=0.1, few_keys=10_000, many_keys=1_000, sustained_s=3.0, many_shards=13, many_clients=3
)
SHELL_COSTS = {Shell.driver: 1.0, Shell.aio: 0.8, Shell.sync: 0.4, Shell.bound: 0.6}


class Table:
    """Returns a rate that depends on the plan and increases a little with each call."""

    def __init__(self) -> None:
        self.calls = 0

    def measure(self, plan: Plan) -> SimpleNamespace:
        self.calls += 1
        rate = 1_000 * plan.outstanding * plan.workload.operations * SHELL_COSTS[plan.shell]
        return SimpleNamespace(ops_per_s=rate + self.calls)


@contextmanager
def fake_table(addresses: str, plan: Plan) -> Iterator[Table]:
    yield Table()


def ignore_report(line: str) -> None:
    assert line


def test_share_is_ratio_of_medians() -> None:
    goal = share_of("x", [10.0, 90.0, 20.0], [40.0, 10.0, 1_000.0], wanted=0.5)
    assert (goal.measured, goal.over, goal.share, goal.reached) == (20, 40, 0.5, True)


@pytest.mark.parametrize(
    ("goal", "reached"),
    [
        (Goal(figure="x", measured=300.0, wanted=301.0), False),
        (Goal(figure="x", measured=300.0, wanted=300.0), True),
        (Goal(figure="x", measured=300.0, over=100.0, share=3.0, wanted=4.0), False),
        (Goal(figure="x", measured=2.9, wanted=3.0, at_most=True), True),
        (Goal(figure="x", measured=30.0, over=2.0, share=15.0, wanted=10.0, at_most=True), False),
    ],
)
def test_goal_compares_share_or_measured_value(goal: Goal, reached: bool) -> None:
    assert goal.reached is reached


def test_rate_goals_use_their_baselines(monkeypatch: pytest.MonkeyPatch) -> None:
    def fake_ceiling(kind: ceiling.Kind, shape: ceiling.Shape) -> SimpleNamespace:
        return SimpleNamespace(ops_per_s=2_000 * shape.outstanding * (1 if kind is ceiling.Kind.durable else 2))

    monkeypatch.setattr(goals, "loaded_table", fake_table)
    monkeypatch.setattr(ceiling, "measure", fake_ceiling)
    results = {goal.figure: goal for goal in goals.rates("nowhere", TINY, ignore_report)}
    shares = [round(goal.share, 2) for goal in results.values() if goal.share is not None]
    assert shares[0] == pytest.approx(0.5, abs=0.02)  # put with 1 outstanding
    assert shares[1:5] == [0.5, 0.5, 0.25, 0.25]
    assert shares[5:11] == [0.8, 0.8, 0.4, 0.4, 0.6, 0.6]
    assert shares[11:] == [round(800 / 512, 2), round(800 / 1024, 2)]
    assert results["scan of 100 rows, 8 outstanding, rows/s"].measured == pytest.approx(800_000, abs=10)


def test_ceiling_shape_matches_plan() -> None:
    plan = Plan(workload=Workload.put)
    assert goals.shape_of(plan) == ceiling.Shape(outstanding=64, seconds=3.0, keys=10_000, value_bytes=100)


@pytest.mark.slow
def test_bench_help_lists_subcommands(capfd: pytest.CaptureFixture[str]) -> None:
    assert run(["bench", "--help"]) == 0
    output = capfd.readouterr().out
    assert [name for name in ("ceiling", "table", "growth", "sustained", "peers", "ratios") if name not in output] == []
