"""`zkv tenants`: the commands for the tenants of an app.

They import the document store late, because it takes long to load.
"""

import time
from enum import StrEnum
from typing import TYPE_CHECKING, Annotated

import typer

from zkv.cli import options as o
from zkv.cli.data.tenant_adoption import adopt, share
from zkv.cli.render import human_bytes, note, on_one_line, print_json, show_fields, show_rows
from zkv.client.runners import run
from zkv.client.tenants.context import name_text
from zkv.core.apps.start import require_app_name
from zkv.core.apps.tenants.tenant import Tenant
from zkv.core.formats import apps
from zkv.core.formats.tasks import hold_key
from zkv.core.formats.tenant_spellings import shown_database

if TYPE_CHECKING:
    from zkv.documents.store.operations.tenant_overview import Summary

app = typer.Typer(no_args_is_help=True)
AppArgument = Annotated[str, typer.Argument(metavar="APP", help="Name of the app.")]
NameArgument = Annotated[str, typer.Argument(metavar="NAME", help="Name of the tenant.")]


class Order(StrEnum):
    """What the tenants are sorted by."""

    SIZE = "size"
    LOAD = "load"
    JOBS = "jobs"
    NAME = "name"


@app.callback()
def tenants() -> None:
    """Manage the tenants of an app.

    Example: zkv tenants list billing
    """


@app.command("list")
def list_tenants(
    of_app: AppArgument,
    sort: Annotated[Order, typer.Option(help="Which tenants come first.")] = Order.SIZE,
    limit: Annotated[int, typer.Option(min=1, metavar="N", help="Show at most this many.")] = 20,
    address: o.AddressOption = o.ADDRESS,
    timeout: o.TimeoutOption = o.TIMEOUT_S,
    as_json: o.JsonOption = False,
) -> None:
    """List the largest or the busiest tenants of an app.

    Documents are counted. The size, and the rows read or written in a second, are estimates from the samples of the
    nodes. Jobs are the unfinished ones and the dead letters, counted up to 1,000.

    Example: zkv tenants list billing --sort load
    """
    from zkv.documents.store.operations.tenant_overview import read_overview, read_ranking

    require_app_name(of_app)
    with o.connected(address, timeout) as client:
        overview = run(client.ask, read_overview(run(client.ask, read_ranking(of_app, sort)), 0, limit))
    shown, omitted = overview.tenants, overview.total - len(overview.tenants)
    if as_json:
        marks = {"has_all_estimates": overview.has_all_estimates, "is_order_exact": overview.is_order_exact}
        print_json({"tenants": [one._asdict() for one in shown], "omitted": omitted, **marks})
        return
    show_rows([*map(_cells, shown)], as_json=False, spare=["created_at", "holds_jobs", "collections"])
    if omitted:
        note(f"{omitted:,} more: see --limit and --sort")
    if not shown:
        note(f"app {of_app} has no tenants")
    if not (overview.is_order_exact or all(one.estimated_bytes for one in shown)):
        note("among so many tenants, the order of those without a size is an estimate")
    _note_silent_shards(overview.has_all_estimates)


@app.command()
def show(
    of_app: AppArgument,
    name: NameArgument,
    address: o.AddressOption = o.ADDRESS,
    timeout: o.TimeoutOption = o.TIMEOUT_S,
    as_json: o.JsonOption = False,
) -> None:
    """Show one tenant, with its collections and its jobs.

    It counts up to 1,000 jobs by task and state. `zkv queues jobs --tenant` lists them.

    Example: zkv tenants show billing acme
    """
    from zkv.documents.store.operations.tenant_overview import read_details

    tenant = _tenant(of_app, name)
    with o.connected(address, timeout) as client:
        details = run(client.ask, read_details(tenant))
    collections = [{"collection": one, "documents": count} for one, count in details.collections.items()]
    jobs, database = [one._asdict() for one in details.jobs], shown_database(tenant.app, tenant.name)
    if as_json:
        parts = {"database": database, "collections": collections, "jobs": jobs}
        print_json({"tenant": details.summary._asdict(), **parts, "has_all_estimates": details.has_all_estimates})
        return
    show_fields(_cells(details.summary) | {"database": database})
    for rows in filter(None, [collections, jobs]):
        print()
        show_rows(rows, as_json=False)
    _note_silent_shards(details.has_all_estimates)


@app.command()
def create(
    of_app: AppArgument,
    name: NameArgument,
    address: o.AddressOption = o.ADDRESS,
    timeout: o.TimeoutOption = o.TIMEOUT_S,
) -> None:
    """Create a tenant. If one has this name, nothing changes, and the exit code is 1.

    Example: zkv tenants create billing acme
    """
    _tenant(of_app, name)
    with o.connected(address, timeout) as client:
        is_new = client.app(of_app).tenants.create(name)
    if not is_new:
        note(f"zkv: app {of_app} already has a tenant {name!r}")
        raise typer.Exit(o.FAILED)


@app.command()
def drop(
    of_app: AppArgument,
    name: NameArgument,
    yes: o.YesOption = False,
    address: o.AddressOption = o.ADDRESS,
    timeout: o.TimeoutOption = o.TIMEOUT_S,
) -> None:
    """Drop a tenant with its documents, jobs and cached results.

    Prompts for confirmation; without a terminal, --yes is required.

    Example: zkv tenants drop billing acme --yes
    """
    tenant, what = _tenant(of_app, name), f"tenant {name!r} of app {of_app}"
    o.confirm(f"Drop {what} with all its documents and jobs?", yes=yes, effect=f"drops {what}")
    with o.connected(address, timeout) as client:
        if not client.app(of_app).tenants.drop(name):
            raise tenant.missing()


@app.command()
def release_jobs(
    of_app: AppArgument,
    name: NameArgument,
    address: o.AddressOption = o.ADDRESS,
    timeout: o.TimeoutOption = o.TIMEOUT_S,
) -> None:
    """Let workers run the jobs and schedules of a restored copy, and let reports over all tenants count it.

    Example: zkv tenants release-jobs billing acme-before
    """
    _tenant(of_app, name)
    with o.connected(address, timeout) as client:
        was_held = client.app(of_app).tenants.release_jobs(name)
        if client.get(hold_key(of_app), table=apps.TABLE) is not None:
            note(f"the app {of_app} is a restored copy, and holds the jobs of each queue until `zkv queues resume`")
        elif not was_held:
            note(f"the jobs of tenant {name!r} were not held")


app.command()(adopt)
app.command()(share)


def _tenant(of_app: str, name: str) -> Tenant:
    """Check both names, before any prompt or request. Raises InvalidRequest."""
    require_app_name(of_app)
    return Tenant(of_app, name_text(name))


def _cells(one: "Summary") -> dict[str, object]:
    from zkv.documents.store.operations.tenant_overview import JOBS_COUNTED_MAX, SIZE_MIN

    return {
        "name": on_one_line(one.name),
        "collections": one.collections,
        "documents": one.documents,
        "estimated_size": human_bytes(one.estimated_bytes) if one.estimated_bytes else f"< {human_bytes(SIZE_MIN)}",
        "estimated_rows/s": one.estimated_rows_per_s,
        "jobs": f"{one.jobs:,}+" if one.jobs == JOBS_COUNTED_MAX else one.jobs,
        "holds_jobs": one.holds_jobs,
        "created_at": time.strftime("%Y-%m-%dT%H:%M:%SZ", time.gmtime(one.created_at)),
    }


def _note_silent_shards(has_all_estimates: bool) -> None:
    if not has_all_estimates:
        note("sizes and rates can be too low, because a shard has not reported them")
