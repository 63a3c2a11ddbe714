"""`zkv tour`: a demonstration of a cluster of real processes, with plots."""

from pathlib import Path
from typing import Annotated

import msgspec
import typer

from zkv.cli import options as o
from zkv.cli.render import note, print_json


def tour(
    folder: Annotated[Path, typer.Option("--out", metavar="DIR", help="Directory for the plots (SVG).")] = Path("tour"),
    rows: Annotated[int, typer.Option(metavar="N", min=1_000, max=1_000_000, help="Number of rows to write.")] = 20_000,
    as_json: o.JsonOption = False,
) -> None:
    """Demonstrate a cluster of real processes under load.

    The tour adds, kills and removes a node, and spreads a hot spot. It starts a new cluster on this machine and stops
    it after one or two minutes. docs/start/tour.md explains the steps. The exit code is 0 only if no request failed,
    no row was lost and the hot spot was spread.

    Example: zkv tour --out /tmp/tour
    """
    # Imported here because the test cluster would slow down other commands.
    from rich.console import Console
    from rich.progress import BarColumn, MofNCompleteColumn, Progress, TextColumn

    from zkv.lab.tour.tour import run_tour

    console = Console(stderr=True)
    columns = (TextColumn("rows written"), BarColumn(), MofNCompleteColumn())
    with Progress(*columns, console=console, transient=True, disable=not console.is_terminal) as progress:
        task = progress.add_task("", total=rows)

        def report(step: str, line: str) -> None:
            text = f"{step:<6} {line}"
            progress.console.print(text, markup=False, highlight=False) if console.is_terminal else note(text)

        findings = run_tour(rows, folder, report, lambda count: progress.advance(task, count))
    if as_json:
        print_json(msgspec.to_builtins(findings))
    else:
        print(f"plots: {' '.join(findings.pictures)}")
        print("PASSED: no request failed and no row was lost" if findings.passed else "FAILED: see the lines above")
    if not findings.passed:
        raise typer.Exit(o.FAILED)
