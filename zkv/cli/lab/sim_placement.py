"""`zkv sim-placement`: measure the turns of the coordinator in a large cluster, and simulate a day of balancing."""

import time
from pathlib import Path
from typing import Annotated, Any

import typer
from msgspec import structs

from zkv.cli import options as o
from zkv.cli.render import note, print_json, show_rows
from zkv.cli.units import duration_option
from zkv.lab.sim.balance import BalanceScenario, BalanceSimulation, HourStats, Outcome, hours, outcome
from zkv.lab.sim.capacity.events import TURN_MS_TARGET, CapacitySimulation, EventCost
from zkv.lab.sim.environment.world import InvariantViolation

_DAY = BalanceScenario()
_GIB = 1024**3
_DAY_SHARDS_MAX = 20_000  # with more shards, the default day would take a quarter of an hour and more
_HOURS = f"A plain number means hours. Default: {_DAY.still:g}, or 0 above {_DAY_SHARDS_MAX:,} shards."


def sim_placement(
    seed: Annotated[int, typer.Option(metavar="N", help="Seed of the load and the sizes.")] = _DAY.seed,
    nodes: Annotated[int, typer.Option(metavar="N", min=4, max=1_000, help="Number of nodes.")] = _DAY.nodes,
    shards: Annotated[int, typer.Option(metavar="N", min=1, max=100_000, help="Number of shards.")] = _DAY.shards,
    skew: Annotated[
        float, typer.Option(metavar="S", min=0, max=2, callback=o.finite, help="Zipf exponent of the load.")
    ] = _DAY.skew,
    still: Annotated[
        float | None, duration_option(unit="h", step="s", help=f"Constant load at the start. {_HOURS}")
    ] = None,
    moving: Annotated[
        float | None, duration_option(unit="h", step="s", help=f"Changing load after it. {_HOURS}")
    ] = None,
    rest: Annotated[
        float | None, duration_option(unit="h", step="s", help=f"Constant load at the end. {_HOURS}")
    ] = None,
    plot: Annotated[
        Path | None, typer.Option(metavar="FILE", callback=o.picture, help="Plot the result (PNG, SVG, PDF).")
    ] = None,
    as_json: o.JsonOption = False,
) -> None:
    """Simulate the coordinator in a large cluster, and hours of balancing.

    First the real coordinator serves modelled nodes, and the command reports its longest turn for each kind of event.
    It has at least 10 shards for each node, and at most 50,000. Then the balancer for range tables runs alone, without
    messages and faults. The exit code is 0 only if each event had its result, and no shard moved twice within its
    cooling time.

    Example: zkv sim-placement --nodes 1000 --shards 50000
    Example: zkv sim-placement --nodes 20 --shards 500 --still 1 --moving 1 --rest 1
    Example: zkv sim-placement --seed 7 --json --plot day.png
    """
    usual = _DAY.still if shards <= _DAY_SHARDS_MAX else 0.0
    still, moving, rest = (usual if given is None else given for given in (still, moving, rest))
    day = structs.replace(_DAY, seed=seed, nodes=nodes, shards=shards, skew=skew, still=still, moving=moving, rest=rest)
    costs = _event_costs(day, as_json=as_json)
    started = time.process_time()
    world = BalanceSimulation(day)
    statistics: list[HourStats] = []
    for hour in hours(world):
        statistics.append(hour)
        if not as_json and hour.hour:
            note(f"hour {hour.hour}: {hour.moves} moves, {hour.handovers} leader transfers")
    result = structs.replace(outcome(world, tuple(statistics)), step_ms=_step_ms(started, len(statistics) - 1))
    if plot is not None:
        _draw(result, plot)
    if as_json:
        print_json(
            structs.asdict(result)
            | {"day": structs.asdict(day), "hours": [structs.asdict(hour) for hour in statistics]}
            | {"events": [structs.asdict(cost) for cost in costs]}
        )
    else:
        _show_costs(costs)
        if len(statistics) > 1:
            _show(result)
    if result.moved_hot:
        raise typer.Exit(o.FAILED)


def _event_costs(day: BalanceScenario, *, as_json: bool) -> list[EventCost]:
    costs: list[EventCost] = []
    try:
        for cost in CapacitySimulation(day.nodes, day.shards, day.seed, time.process_time).costs():
            costs.append(cost)
            if not as_json:
                note(f"{cost.event}: longest turn {cost.longest_turn_ms} ms")
    except InvariantViolation as violation:
        note(f"the simulation of the coordinator failed: {violation}")
        raise typer.Exit(o.FAILED) from violation
    return costs


def _show_costs(costs: list[EventCost]) -> None:
    show_rows([structs.asdict(cost) for cost in costs], as_json=False)
    longest = max(cost.longest_turn_ms for cost in costs)
    verdict = "met" if longest <= TURN_MS_TARGET else "missed"
    print(f"longest turn of the coordinator: {longest} ms of CPU; the target of {TURN_MS_TARGET} ms is {verdict}")


def _step_ms(started: float, simulated_hours: int) -> float:
    return round((time.process_time() - started) * 1_000 / max(1, simulated_hours * 360), 1)


def _show(result: Outcome) -> None:
    headings = {"handovers": "leader transfers"}
    rows: list[dict[str, object]] = [
        {headings.get(name, name): value for name, value in structs.asdict(hour).items()} for hour in result.hours
    ]
    show_rows(rows, as_json=False)
    share = result.bytes_moved / result.bytes_held
    print(
        f"{result.moves} moves of {result.bytes_moved / _GIB:.1f} GiB ({share:.2f} of all data), "
        f"{result.handovers} leader transfers; {result.moved_hot} shards moved twice in their cooling time; "
        f"{result.back} replicas moved back; last move {result.last_move_s:.0f} s after the load became constant; "
        f"busiest shard: {result.largest:.2f} of a node's fair share; {result.step_ms} ms of CPU per round"
    )


def _draw(result: Outcome, path: Path) -> None:
    # Imported here because it takes a second, and only plots need it.
    from matplotlib.backends.backend_agg import FigureCanvasAgg
    from matplotlib.figure import Figure

    figure = Figure(figsize=(9, 9), layout="constrained")
    FigureCanvasAgg(figure)
    moves, sizes, requests = figure.subplots(3, 1, sharex=True)
    ticks = [hour.hour for hour in result.hours]
    moves.bar([hour - 0.2 for hour in ticks], [hour.moves for hour in result.hours], width=0.4, label="replicas moved")
    moves.bar(
        [hour + 0.2 for hour in ticks], [hour.handovers for hour in result.hours], width=0.4, label="leader transfers"
    )
    for axes, highest, lowest in ((sizes, "bytes_most", "bytes_least"), (requests, "requests_most", "requests_least")):
        axes.plot(ticks, [getattr(hour, highest) for hour in result.hours], marker="o", label="highest node")
        axes.plot(ticks, [getattr(hour, lowest) for hour in result.hours], marker="o", label="lowest node")
        axes.axhline(1, color="grey", linewidth=0.8)
    for axes, title, unit in (
        (moves, "changes", "per hour"),
        (sizes, "bytes per node", "fair shares"),
        (requests, "requests per node", "fair shares"),
    ):
        _label(axes, title, unit)
    requests.set_xlabel("hour")
    figure.savefig(path)


def _label(axes: Any, title: str, unit: str) -> None:
    axes.set(title=title, ylabel=unit)
    axes.set_ylim(bottom=0, top=axes.get_ylim()[1] * 1.1)
    axes.grid(visible=True, alpha=0.3)
    axes.legend(fontsize="small")
