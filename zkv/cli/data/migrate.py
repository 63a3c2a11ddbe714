"""`zkv migrate`: make the documents, indexes and schedules of an app match its code."""

import os
import sys
import time
from contextlib import closing, redirect_stdout
from dataclasses import asdict
from importlib import import_module
from typing import Annotated, Final

import typer

from zkv.cli import options as o
from zkv.cli.render import note, print_json
from zkv.client.app import App
from zkv.client.async_app import AsyncApp
from zkv.client.migrations.report import MigrationReport
from zkv.errors import InvalidRequest

_PROGRESS_S: Final = 2


def migrate(
    module: Annotated[str, typer.Argument(metavar="MODULE[:APP]", help="Module with an app, or one app of a module.")],
    *,
    check: Annotated[bool, typer.Option("--check", help="Change nothing, and list what differs.")] = False,
    prune: Annotated[bool, typer.Option("--prune", help="Also drop undeclared indexes and schedules.")] = False,
    address: o.AddressOption = o.ADDRESS,
    as_json: o.JsonOption = False,
) -> None:
    """Make the documents and indexes of an app match its code, while the app runs.

    The command runs the migrations, stores documents in their model's form, drops the app's cached results, and builds
    or replaces indexes. It can be killed and run again. Exit code: 1 if a step is pending or a problem is left.

    Example: zkv migrate shop --check
    """
    os.environ["ZKV_ADDRESS"] = address  # for the app of the user's module
    with redirect_stdout(sys.stderr):  # what that module prints must not mix with the report
        app = _load(module)
        with closing(app.client):
            report = app._migrate(_ProgressLines().show, check=check, prune=prune)
    if as_json:
        print_json({"passed": report.passed, **asdict(report)})
    else:
        _print(report)
    if not report.passed:
        raise typer.Exit(o.FAILED)


class _ProgressLines:
    """Prints lines and no bar, because the log of a deployment needs them too."""

    def __init__(self) -> None:
        self._next_s = 0.0

    def show(self, collection: str, read: int, total: int) -> None:
        if time.monotonic() >= self._next_s and read < total:
            self._next_s = time.monotonic() + _PROGRESS_S
            note(f"{collection}: {read:,} of {total:,} documents")


def _print(report: MigrationReport) -> None:
    steps = "pending" if report.is_check else "done"
    for label, findings in ((steps, report.steps), ("needs --prune", report.undeclared), ("problem", report.problems)):
        for finding in findings:
            print(f"{label}: {finding}")
    verdict = "passed" if report.passed else "failed"
    print(f"{verdict}; steps {steps}: {len(report.steps)}; problems: {len(report.problems)}")


def _load(target: str) -> App:
    """Import the module, also from the current directory, and return its app. Raises InvalidRequest."""
    name, colon, attribute = target.partition(":")
    if not all(part.isidentifier() for part in name.split(".")):
        raise InvalidRequest(f"migrate takes MODULE or MODULE:APP, not {target!r}")
    sys.path.insert(0, os.getcwd())
    try:
        variables = vars(import_module(name))
    except ModuleNotFoundError as error:
        advice = "name it without .py, and install it or run the command in the directory that has it"
        raise InvalidRequest(f"{name} cannot be imported: {error}", advice=advice) from error
    values = [variables.get(attribute)] if colon else list(variables.values())
    # `isinstance` would evaluate the module's lazy objects.
    apps: set[App] = {one.blocking for one in values if one is not None and issubclass(type(one), App | AsyncApp)}
    if len(apps) != 1:
        what = f"{target} has {'several apps' if apps else 'no app'}"
        raise InvalidRequest(what, advice="import the app into that module, and name its variable as MODULE:APP")
    return apps.pop()
