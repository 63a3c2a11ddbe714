"""`zkv sim`: simulate whole clusters in one process. The seed determines each run."""

import shlex
import sys
import time
from collections.abc import Callable, Iterable, Iterator
from typing import Annotated

import typer
from msgspec.structs import replace

from zkv.cli import options as o
from zkv.cli.progress_lines import ProgressLines
from zkv.cli.render import is_terminal, note, print_json
from zkv.cli.units import duration_option
from zkv.lab.sim.crossed.matrix import Matrix
from zkv.lab.sim.plan import NetworkName, Plan, decode_plan, encode_plan, for_caches
from zkv.lab.sim.report import Report

_HOUR_MS = 3_600_000


def sim(
    seed: Annotated[int, typer.Option(metavar="N", help="First seed.")] = 1,
    runs: Annotated[int, typer.Option(metavar="M", min=1, help="Number of seeds to run.")] = 1,
    jobs: Annotated[int, typer.Option(metavar="J", min=1, help="Number of parallel processes.")] = 1,
    plan: Annotated[
        str, typer.Option(metavar="JSON", help="Plan of a run, as printed by --shrink. Other options override it.")
    ] = "{}",
    bursts: Annotated[int | None, typer.Option(metavar="N", min=1, help="Number of fault bursts in a run.")] = None,
    calm: Annotated[float | None, duration_option(step="ms", help="Time without faults between two bursts.")] = None,
    quiet: Annotated[bool, typer.Option("--quiet", help="Run without faults.")] = False,
    elastic: Annotated[bool, typer.Option("--elastic", help="Also add, drain, replace and remove nodes.")] = False,
    cache: Annotated[bool, typer.Option("--cache", help="Short runs in which all clients have read caches.")] = False,
    crossed: Annotated[
        bool,
        typer.Option("--crossed", help="Short runs in which workloads share tables, and cluster events target them."),
    ] = False,
    coverage: Annotated[
        bool, typer.Option("--coverage", help="Print how often each event hit each workload. It implies --crossed.")
    ] = False,
    lone: Annotated[
        bool,
        typer.Option(
            "--lone", help="Send requests one at a time, and check each node's shortcuts against a twin node."
        ),
    ] = False,
    coordinators: Annotated[
        int | None,
        typer.Option(metavar="N", min=1, max=5, help="Number of coordinators."),
    ] = None,
    gateways: Annotated[
        int | None,
        typer.Option(metavar="N", min=1, max=5, help="Number of gateways, with loads of Redis and MongoDB clients."),
    ] = None,
    network: Annotated[NetworkName | None, typer.Option(help="Links of all hosts; default: by the seed.")] = None,
    trace: Annotated[bool, typer.Option("--trace", help="Print each event of the run.")] = False,
    shrink: Annotated[
        bool, typer.Option("--shrink", help="Search a smaller run with the same failure and print its plan.")
    ] = False,
    keep_going: Annotated[bool, typer.Option("--keep-going", help="Continue after a failure.")] = False,
    as_json: o.JsonOption = False,
) -> None:
    """Simulate clusters with faults and delays from a seed.

    The replicas, coordinators, gateways and clients run their real code. Equal seeds and plans give equal runs, with
    equal values of `trace`. The exit code is 0 only if every run passes.

    Example: zkv sim --seed 7 --json
    Example: zkv sim --seed 1000 --runs 500 --jobs 2
    Example: zkv sim --seed 1 --runs 100 --elastic
    Example: zkv sim --seed 1 --runs 100 --cache
    Example: zkv sim --seed 1 --runs 100 --coordinators 3
    Example: zkv sim --seed 1 --runs 100 --gateways 2
    Example: zkv sim --seed 1 --runs 300 --jobs 2 --coverage
    Example: zkv sim --seed 1 --runs 100 --crossed --lone
    """
    settings = decode_plan(plan)
    changes: dict[str, object] = {"bursts": bursts, "gateways": gateways, "network": network}
    changes |= {"calm_ms": None if calm is None else int(calm * 1_000)}
    settings = replace(settings, **{name: value for name, value in changes.items() if value is not None})
    settings = replace(settings, quiet=True) if quiet else settings
    settings = replace(settings, elastic=True) if elastic else settings
    settings = for_caches(settings) if cache else settings
    settings = replace(settings, coordinators=coordinators) if coordinators is not None else settings
    settings = replace(settings, crossed=True) if crossed or coverage else settings
    settings = replace(settings, lone=True, twins=True) if lone else settings
    matrix = Matrix()
    failed = _run(seed, runs, jobs, settings, matrix, keep_going=keep_going, trace=trace, as_json=as_json)
    if coverage and as_json:
        print_json({"coverage": matrix.as_dict()})
    elif coverage:
        print("\n".join(matrix.lines()))
    if failed is not None and shrink:
        _shrink(failed, settings, as_json=as_json)
    if failed is not None:
        raise typer.Exit(o.FAILED)


def _run(
    seed: int, runs: int, jobs: int, plan: Plan, matrix: Matrix, *, keep_going: bool, trace: bool, as_json: bool
) -> Report | None:
    """Simulate `runs` seeds from `seed` on, print the results, and add their coverage to `matrix`.

    Returns the first report that did not pass, or None if all passed. It stops at that report unless `keep_going`.
    """
    from zkv.lab.sim.run import simulate  # imported here because it loads the whole system
    from zkv.lab.sim.search import search

    started = time.monotonic()
    if trace:
        # With --json, stdout has only the reports.
        write_line: Callable[[str], None] = note if as_json else print
        reports: Iterable[Report] = (simulate(number, plan, story=write_line) for number in range(seed, seed + runs))
    else:
        reports = search(seed, runs, plan, jobs)
    first: Report | None = None
    done = simulated_ms = not_passed = hits = steady_turns = 0
    for report in _with_progress(reports, runs):
        done += 1
        simulated_ms += report.simulated_ms
        hits += report.cache_hits
        steady_turns += report.steady_turns
        matrix.add(report.coverage)
        not_passed += not report.passed
        first = first or (None if report.passed else report)
        if as_json:
            print_json(report.as_dict())
        elif runs == 1 or not report.passed:
            print("\n".join(report.lines()), flush=True)
        if first is not None and not keep_going:
            break
    if runs > 1:
        minutes = (time.monotonic() - started) / 60
        hours = simulated_ms / _HOUR_MS
        rates = f"{done / minutes:.0f} runs/min, {simulated_ms / 60_000 / minutes:.0f} simulated seconds per second"
        counts = f"{hits} cache hits, {steady_turns} shortcut turns"
        note(f"{done} runs, {not_passed} not passed, {hours:.2f} simulated cluster hours; {rates}; {counts}")
    return first


def _with_progress(reports: Iterable[Report], runs: int) -> Iterator[Report]:
    """Yield the reports. Shows a progress bar on a terminal, and otherwise lines."""
    if runs == 1 or not is_terminal(sys.stderr):
        lines = ProgressLines()
        for done, report in enumerate(reports, 1):
            if done < runs:
                lines.show(f"{done:,} of {runs:,} runs")
            yield report
        return
    from rich.console import Console
    from rich.progress import BarColumn, MofNCompleteColumn, Progress, TextColumn, TimeRemainingColumn

    columns = (TextColumn("seed {task.fields[seed]}"), BarColumn(), MofNCompleteColumn(), TimeRemainingColumn())
    with Progress(*columns, console=Console(stderr=True), transient=True) as progress:
        task = progress.add_task("", total=runs, seed="")
        for report in reports:
            progress.update(task, advance=1, seed=report.seed)
            yield report


def _shrink(report: Report, plan: Plan, *, as_json: bool) -> None:
    from zkv.lab.sim.shrink import Shrinking

    if not report.failures:
        note("cannot shrink: the result of this run is unknown because a checker exceeded its budget")
        return
    shrinking = Shrinking(report, plan, note)
    shrinking.shrink()
    smallest = encode_plan(shrinking.plan)
    if as_json:
        print_json(shrinking.report.as_dict() | {"plan": smallest})
        return
    print(f"smallest failing run after {shrinking.runs} tries:")
    print("\n".join(shrinking.report.lines()))
    print(f"replay: zkv sim --seed {report.seed} --plan {shlex.quote(smallest)} --trace")
