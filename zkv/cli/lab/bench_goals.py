"""`zkv bench table`, `growth` and `sustained`: measure the performance goals of zkv and print them as a table."""

from collections.abc import Callable, Iterator, Sequence
from enum import StrEnum
from typing import Annotated

import msgspec
import typer

from zkv.cli import options as o
from zkv.cli.render import note, print_json, show_table
from zkv.cli.units import duration_option
from zkv.lab.bench import goals, idle_restart
from zkv.lab.bench.goals import Effort, Goal, Report
from zkv.testing.cluster import Cluster

ShortOption = Annotated[
    bool,
    typer.Option("--short", help="Smoke test: one round, fewer keys, clients, shards and minutes."),
]
RoundsOption = Annotated[
    int | None, typer.Option("--turns", metavar="N", min=1, help="Rounds of each measurement; the median counts.")
]
SecondsOption = Annotated[float | None, duration_option("--seconds", least=0.1, help="Duration of each measurement.")]


class Group(StrEnum):
    """Goals that are measured together, on one new cluster."""

    rates = "rates"
    growth = "growth"
    clients = "clients"
    shards = "shards"
    idle = "idle"
    restart = "restart"
    sustained = "sustained"


_Measure = Callable[[Cluster, Effort, Report], Iterator[Goal]]


def _by_address(measure: Callable[[str, Effort, Report], Iterator[Goal]]) -> _Measure:
    return lambda cluster, effort, report: measure(cluster.address, effort, report)


_MEASURES: dict[Group, _Measure] = {
    Group.rates: _by_address(goals.rates),
    Group.growth: _by_address(goals.growth),
    Group.clients: _by_address(goals.clients),
    Group.shards: _by_address(goals.shards),
    Group.idle: idle_restart.idle,
    Group.restart: idle_restart.restart,
    Group.sustained: _by_address(goals.sustained),
}


def table(
    only: Annotated[list[Group] | None, typer.Option(help="Measure only this group; can be repeated.")] = None,
    short: ShortOption = False,
    rounds: RoundsOption = None,
    seconds: SecondsOption = None,
    as_json: o.JsonOption = False,
) -> None:
    """Measure all performance goals.

    Each group of goals runs on a new cluster. Takes about 25 minutes, 10 of them for the sustained rate. The exit code
    is 1 if a goal is not reached.

    Example: zkv bench table --short --only rates --only sustained
    """
    _run(only or list(Group), _effort(short=short, rounds=rounds, seconds=seconds), as_json=as_json)


def growth(
    keys: Annotated[
        int, typer.Option(metavar="N", min=1, help="Number of keys in the large table.")
    ] = goals.FULL.many_keys,
    rounds: RoundsOption = None,
    seconds: SecondsOption = None,
    as_json: o.JsonOption = False,
) -> None:
    """Compare puts to a large and a small table.

    The small table has 10,000 keys. The two measurements alternate on a new cluster.

    Example: zkv bench growth --keys 500000 --turns 3
    """
    effort = msgspec.structs.replace(_effort(short=False, rounds=rounds, seconds=seconds), many_keys=keys)
    _run([Group.growth], effort, as_json=as_json)


def sustained(
    seconds: Annotated[float, duration_option(least=1.0, help="Duration of the load.")] = goals.FULL.sustained_s,
    as_json: o.JsonOption = False,
) -> None:
    """Measure tail latency under a long load.

    The load is an open loop at half the maximum rate. Compares p99.9 with the median, and the rate at the end with the
    rate at the start.

    Example: zkv bench sustained --seconds 60
    """
    effort = msgspec.structs.replace(goals.FULL, sustained_s=seconds)
    _run([Group.sustained], effort, as_json=as_json)


def _effort(*, short: bool, rounds: int | None, seconds: float | None) -> Effort:
    effort = goals.SHORT if short else goals.FULL
    return msgspec.structs.replace(effort, rounds=rounds or effort.rounds, seconds=seconds or effort.seconds)


def _run(groups: Sequence[Group], effort: Effort, *, as_json: bool) -> None:
    results: list[Goal] = []
    for group in groups:
        with Cluster() as cluster:
            results += _MEASURES[group](cluster, effort, note)
    if as_json:
        print_json([msgspec.structs.asdict(goal) | {"reached": goal.reached} for goal in results])
    else:
        columns = ("goal", "measured", "baseline", "ratio", "target", "reached")
        show_table(columns, [_cells(goal) for goal in results])
    if not all(goal.reached for goal in results):
        raise typer.Exit(o.FAILED)


def _cells(goal: Goal) -> list[object]:
    target = f"{'<=' if goal.at_most else '>='} {goal.wanted:,g}"
    numbers = [_number(value) for value in (goal.measured, goal.over, goal.share)]
    return [goal.figure, *numbers, target, goal.reached]


def _number(value: float | None) -> str:
    if value is None:
        return "-"
    return f"{value:,.0f}" if value >= 1_000 else f"{value:,.4g}"
