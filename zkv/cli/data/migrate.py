"""`zkv migrate`: make the documents, indexes and schedules of an app match its code."""

from dataclasses import asdict
from typing import Annotated

import typer

from zkv.cli import options as o
from zkv.cli.data.app_modules import ModuleArgument, app_of_module
from zkv.cli.progress_lines import ProgressLines
from zkv.cli.render import print_json
from zkv.client.migrations.report import TENANTS, MigrationReport


def migrate(
    context: typer.Context,
    module: ModuleArgument,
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
    with app_of_module(context, module, address) as app:
        report = app._migrate(
            CollectionProgress().show, tenant, check=check, prune=prune, old_release_stopped=old_release_stopped
        )
    if as_json:
        print_json({"passed": report.passed, **asdict(report, dict_factory=_without_empty_tenants)})
    else:
        _print(report)
    if not report.passed:
        raise typer.Exit(o.FAILED)


def _without_empty_tenants(fields: list[tuple[str, object]]) -> dict[str, object]:
    return {name: value for name, value in fields if value or name != "tenants"}


class CollectionProgress:
    """Prints lines and no bar, because the log of a deployment needs them too."""

    def __init__(self) -> None:
        self._lines = ProgressLines(at_once=True)

    def show(self, collection: str, read: int, total: int) -> None:
        """Print the numbers, unless the last line is recent."""
        if read < total:
            counted = f"{read:,} of {total:,}"
            self._lines.show(f"{counted} tenants" if collection == TENANTS else f"{collection}: {counted} documents")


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
