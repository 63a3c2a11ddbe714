"""Imports from another database or from an RDB file: the progress, the report and the exit code."""

import os
import time
from contextlib import nullcontext
from dataclasses import asdict
from functools import partial

import typer

from zkv.cli import options as o
from zkv.cli.interrupts import InterruptFlag
from zkv.cli.progress_lines import ProgressLines
from zkv.cli.render import note, print_json
from zkv.errors import InvalidRequest
from zkv.moving.move import Options, Report, Run, run_move
from zkv.moving.sources import PASSWORD_VARIABLE, opened, opened_rdb


class _Lines:
    """Shows the progress of an import on stderr."""

    def __init__(self, report: Report) -> None:
        self._report = report
        self._lines = ProgressLines(at_once=True)

    def say(self, line: str) -> None:
        """Print a message."""
        note(line)

    def progress(self) -> None:
        """Print a line of progress, if one is due."""
        self._lines.show(_progress(self._report))


def import_from(
    source: str, options: Options, address: str, timeout_s: float, *, as_json: bool, is_file: bool = False
) -> None:
    """Run the import from the server at the URI `source`, or with `is_file` from an RDB file, and print its report.

    Raises typer.Exit with an error code if the import is incomplete, or if the comparison has found a difference.
    """
    if is_file and options.follows:
        raise InvalidRequest("--follow needs --from", advice="leave it out")
    if options.is_dry_run and (options.follows or options.verifies):
        raise InvalidRequest("--dry-run excludes --follow and --verify", advice="leave it out")
    if options.only_verifies and options.replaces:
        raise InvalidRequest("--verify alone imports nothing", advice="import with --replace first, or add --follow")
    report, interruption = Report(), InterruptFlag()
    run = Run(options, report, _Lines(report), lambda: interruption.is_set, time.monotonic)
    open_source = partial(opened_rdb, source) if is_file else partial(opened, source, os.environ.get(PASSWORD_VARIABLE))
    try:
        with (
            o.connected(address, timeout_s) as client,
            open_source(client, address, run, timeout_s) as move,
            interruption if options.writes else nullcontext(),
        ):
            run_move(move, run)
    finally:
        if as_json:
            print_json(asdict(report))
    for line in _summary(report, imports=options.writes):
        note(line)
    if options.writes and not report.is_complete:
        raise typer.Exit(o.INTERRUPTED if interruption.is_set and not report.refused else o.FAILED)
    if report.different:
        raise typer.Exit(o.FAILED)


def _progress(report: Report) -> str:
    if report.compared is not None:
        return f"verifying: {report.compared:,} of about {report.total:,} {report.unit}"
    if report.stage == "copying":
        return f"copying: {report.copied:,} of about {max(report.total, report.copied):,} {report.unit}"
    lag = "" if report.lag_s is None else f", lag {report.lag_s:.0f} s"
    waiting = f", waiting for {report.refused[0]}" if report.refused else ""
    return f"following: {report.changes:,} changes applied{lag}{waiting}"


def _summary(report: Report, *, imports: bool) -> list[str]:
    lines = [f"refused: {one}" for one in report.refused]
    if imports:
        left_out = f", {len(report.unsupported):,} unsupported parts left out" if report.unsupported else ""
        end = "the import is complete" if report.is_complete else "not complete; run the command again to continue"
        lines.append(f"{report.copied:,} {report.unit} copied, {report.changes:,} changes applied{left_out}: {end}")
    lines += [f"difference: {one}" for one in report.differences]
    if report.compared is not None:
        lines.append(f"{report.compared:,} {report.unit} compared, {report.different:,} differences")
    return lines
