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
from zkv.client.io.socket_loop import target_of
from zkv.client.lazy import addresses_of
from zkv.client.migrations.report import TENANTS, MigrationReport
from zkv.errors import InvalidRequest

_PROGRESS_S: Final = 2


def migrate(
    context: typer.Context,
    module: Annotated[str, typer.Argument(metavar="MODULE[:APP]", help="Module with an app, or one app of a module.")],
    *,
    check: Annotated[bool, typer.Option("--check", help="Change nothing, and list what differs.")] = False,
    prune: Annotated[bool, typer.Option("--prune", help="Also drop undeclared indexes and schedules.")] = False,
    old_release_stopped: Annotated[
        bool, typer.Option("--old-release-stopped", help="Also take the steps that are unsafe beside the old release.")
    ] = False,
    tenant: Annotated[str | None, typer.Option(metavar="NAME", help="Migrate only this tenant.")] = None,
    address: o.AddressOption = o.ADDRESS,
    as_json: o.JsonOption = False,
) -> None:
    """Make the documents and indexes of an app match its code, while the app runs.

    The command runs the migrations, stores documents in their model's form, drops the app's cached results, and builds
    or replaces indexes, also in each tenant. It can be killed and run again. Exit code: 1 if a step is pending or a
    problem is left.

    Example: zkv migrate shop --check
    """
    source = context.get_parameter_source("address")
    wanted: tuple[str, ...] = ()
    if source is not None and source.name == "COMMANDLINE":  # otherwise the module can set it, as dotenv does
        os.environ["ZKV_ADDRESS"] = address
        wanted = target_of((), None)[0]
    with redirect_stdout(sys.stderr):  # what that module prints must not mix with the report
        app = _load(module)
        if wanted and set(wanted).isdisjoint(addresses_of(app.client)):
            what = f"--address does not apply, because the code of app {app.name} names another address"
            raise InvalidRequest(what, advice="remove one of the two")
        with closing(app.client):
            report = app._migrate(
                ProgressLines().show, tenant, check=check, prune=prune, old_release_stopped=old_release_stopped
            )
    if as_json:
        print_json({"passed": report.passed, **asdict(report, dict_factory=_without_empty_tenants)})
    else:
        _print(report)
    if not report.passed:
        raise typer.Exit(o.FAILED)


def _without_empty_tenants(fields: list[tuple[str, object]]) -> dict[str, object]:
    return {name: value for name, value in fields if value or name != "tenants"}


class ProgressLines:
    """Prints lines and no bar, because the log of a deployment needs them too."""

    def __init__(self) -> None:
        self._next_s = 0.0

    def show(self, collection: str, read: int, total: int) -> None:
        """Print the numbers, unless the last line is recent."""
        if time.monotonic() >= self._next_s and read < total:
            self._next_s = time.monotonic() + _PROGRESS_S
            counted = f"{read:,} of {total:,}"
            note(f"{counted} tenants" if collection == TENANTS else f"{collection}: {counted} documents")


def _print(report: MigrationReport) -> None:
    steps = "pending" if report.is_check else "done"
    lists = {steps: report.steps, "needs --prune": report.undeclared, "kept": report.kept}
    lists |= {"warning": report.warnings, "problem": report.problems}
    for label, findings in lists.items():
        for finding in findings:
            print(f"{label}: {finding}")
    verdict = "passed" if report.passed else "failed"
    tenants = f"; tenants: {report.tenants:,}" if report.tenants else ""
    print(f"{verdict}; steps {steps}: {len(report.steps)}; problems: {len(report.problems)}{tenants}")


def _load(target: str) -> App:
    """Import the module, also from the current directory, and return its app. Raises InvalidRequest.

    The app gets the declarations of the module's other objects with its name and cluster, such as a Django backend's.
    """
    name, colon, attribute = target.partition(":")
    if not all(part.isidentifier() for part in name.split(".")):
        raise InvalidRequest(f"migrate takes MODULE or MODULE:APP, not {target!r}")
    sys.path.insert(0, os.getcwd())
    try:
        variables = vars(import_module(name))
    except ModuleNotFoundError as error:
        advice = "name it without .py, and install it or run the command in the directory that has it"
        raise InvalidRequest(f"{name} cannot be imported: {error}", advice=advice) from error
    # `isinstance` would evaluate the module's lazy objects.
    apps: dict[str, App] = {
        key: one.blocking for key, one in variables.items() if issubclass(type(one), App | AsyncApp)
    }
    named = [one for key, one in apps.items() if key == attribute or not colon]
    if not named or not all(_is_same(named[0], one) for one in named):
        what = f"{target} has {'several apps' if named else 'no app'}"
        raise InvalidRequest(what, advice="import the app into that module, and name its variable as MODULE:APP")
    app = named[0]
    for other in dict.fromkeys(apps.values()):
        if other is not app and _is_same(app, other):
            app._declared.include(other._declared)
            app._tasks.by_name = other._tasks.by_name | app._tasks.by_name
    return app


def _is_same(app: App, other: App) -> bool:
    return app.name == other.name and not set(addresses_of(app.client)).isdisjoint(addresses_of(other.client))
