"""The command `zkv restore`."""

import signal
import sys
import time
from functools import partial
from typing import Annotated

import typer

import zkv
from zkv.backup.archives import Archive
from zkv.backup.encryption import load_keys
from zkv.backup.interruptions import interrupted_when
from zkv.backup.locations import Location
from zkv.backup.names import named
from zkv.backup.origins import ageing_by_clock_of
from zkv.backup.owners.duties import after_restore
from zkv.backup.owners.marks import cluster_name
from zkv.backup.restoring import Checked, Restore, check
from zkv.backup.saved_tasks import require_own_cluster
from zkv.backup.selection import Selection
from zkv.backup.shared_writing import Shared
from zkv.backup.shares import Sharing, sharing_of
from zkv.backup.tuned_settings import restore_settings
from zkv.backup.users import require_restorable
from zkv.cli import options as o
from zkv.cli.backups import backup_options as b
from zkv.cli.backups.restore_output import (
    note_ended_rights,
    note_held_jobs,
    note_writes_of_clients,
    print_plan,
    print_result,
)
from zkv.cli.backups.sources import ClusterOption, Source, SourceArgument, ToOption
from zkv.cli.file_progress import progress
from zkv.cli.interrupts import InterruptFlag
from zkv.cli.render import is_terminal, note
from zkv.client.callback_client import CallbackClient
from zkv.client.loading import LoadingClient
from zkv.core.formats.tenant_spellings import portable_in_tenant
from zkv.errors import InvalidRequest, OutOfDiskSpace
from zkv.server.process_tuning import SERVER_MMAP_THRESHOLD_BYTES, tune_malloc

_CollectionsOption = Annotated[
    list[str] | None,
    typer.Option("--collection", metavar="DATABASE.NAME", help="Only this collection; can be repeated."),
]


def restore(
    path: SourceArgument,
    to: ToOption = None,
    cluster: ClusterOption = None,
    table: b.TablesOption = None,
    collection: _CollectionsOption = None,
    app: Annotated[
        list[str] | None,
        typer.Option("--app", metavar="NAME", help="Only this app, with its jobs and tenants; can be repeated."),
    ] = None,
    tenant: Annotated[
        list[str] | None,
        typer.Option("--tenant", metavar="APP/NAME", help="Only this tenant's collections and jobs; can be repeated."),
    ] = None,
    new_name: Annotated[
        str | None,
        typer.Option("--as", metavar="NAME", help="Another name for the one table, collection, app or tenant."),
    ] = None,
    replace: Annotated[
        bool, typer.Option("--replace", help="Replace tables, users and roles of the same names, with all rows.")
    ] = False,
    pause_tasks: Annotated[
        bool, typer.Option("--pause-tasks", help="Leave the restored queues and apps paused, so that no job runs.")
    ] = False,
    run_tasks: Annotated[
        bool,
        typer.Option("--run-tasks", help="Run another cluster's jobs and schedules, as after a loss."),
    ] = False,
    keep_ttls: Annotated[
        bool, typer.Option("--keep-ttls", help="Give rows their saved TTLs, without subtracting the backup's age.")
    ] = False,
    dry_run: Annotated[
        bool, typer.Option("--dry-run", help="Check the backup and the cluster, show what would be replaced, and stop.")
    ] = False,
    settings: Annotated[bool, typer.Option("--settings", help="Also restore the settings of `zkv tune`.")] = False,
    processes: b.ProcessesOption = None,
    yes: o.YesOption = False,
    users: b.UsersOption = None,
    encryption_key: b.KeyOption = None,
    address: o.AddressOption = o.ADDRESS,
    timeout: o.TimeoutOption = b.TIMEOUT_S,
    as_json: o.JsonOption = False,
) -> None:
    """Create the users, roles and tables of a backup, with all rows.

    The whole backup is checked first. The cluster may serve other tables meanwhile. Tables that exist and have rows are
    refused without --replace, which asks on a terminal. It keeps the old rows until the new ones are complete. After an
    interruption, the same command continues with the missing parts of a large backup; for others, add --replace.
    A location with points after its last full backup needs --to.
    Another cluster's jobs and schedules need --run-tasks or --pause-tasks.

    Example: zkv restore monday.zkv
    Example: zkv restore backups/ --to "10m ago" --replace --dry-run
    Example: zkv restore backups/ --to latest --table orders --as old-orders
    Example: zkv restore backups/ --tenant billing/acme --to 14:05 --as acme-before
    Example (from a tenant): zkv restore monday.zkv --collection billing.invoices --tenant acme --as old.invoices
    """
    if new_name is not None and collection and tenant and len(collection) == len(tenant) == 1:
        collection, tenant = [portable_in_tenant(collection[0], tenant[0])], None
    selection = Selection(table or (), collection or (), new_name, app or (), pause_tasks, tenant or (), run_tasks)
    selection.check()
    tune_malloc(SERVER_MMAP_THRESHOLD_BYTES)  # so that each piece reuses the memory of the last
    source = Source(path, load_keys(encryption_key), cluster)
    backup = named(source.name)
    is_whole = selection.is_all and (not source.name or (backup is not None and not backup.series))
    with source.opened(to) as archive:
        if source.choice is not None and to is None:
            source.choice.require_no_later_point(archive)
        restore_archive(
            archive,
            selection,
            address,
            timeout,
            replace=replace,
            yes=yes,
            users=users,
            as_json=as_json,
            adopted=source.location if is_whole else None,
            settings=settings,
            keeps_ttls=keep_ttls,
            is_dry=dry_run,
            processes=processes,
        )


def restore_archive(
    archive: Archive,
    selection: Selection,
    address: str,
    timeout_s: float,
    *,
    replace: bool,
    yes: bool,
    users: bool | None,
    as_json: bool,
    adopted: Location | None = None,
    settings: bool = False,
    keeps_ttls: bool = False,
    is_dry: bool = False,
    processes: int | None = None,
) -> None:
    """Verify an open backup, restore its selected parts into the cluster at `address`, and print a summary.

    With `replace` but not `yes`, it asks on a terminal before it writes. If `users` is None, users and roles are
    restored only with the whole backup. After a complete restore, the cluster claims the location `adopted`.
    """
    if (processes or 1) > 1 and not selection.has_only_tables:
        raise InvalidRequest("one process restores collections, apps and tenants", advice="leave out --processes")
    sharing = sharing_of(archive, processes) if selection.has_only_tables else None
    position = sharing or archive
    with progress("rows checked", position, position.size) as report:
        checked = check(archive, selection, report, users=selection.is_all if users is None else users, sharing=sharing)
    clients = partial(zkv.connect, address, timeout_s=timeout_s), partial(_further_driver, address, timeout_s)
    shared = None if sharing is None else Shared(sharing, *clients)
    interruption = InterruptFlag()
    with LoadingClient(address, timeout_s, lambda: interruption.is_set) as client:
        cluster = cluster_name(client.shard_map().cluster)
        if not (selection.is_copy or selection.pauses_tasks or selection.runs_tasks):
            require_own_cluster(checked.running, checked.header, client.shard_map().cluster)
        ageing = None if keeps_ttls or selection.is_copy else ageing_by_clock_of(client, checked.header)
        job = Restore(client, checked, timeout_s, replace=replace, ageing=ageing, shared=shared)
        require_restorable(client, checked.access, replace=replace)
        if sharing is not None and (done := job.count_done()):
            note(
                f"an interrupted restore has written {done:,} of {len(sharing.shares.sizes):,} parts, which are skipped"
            )
        for name in job.skipped:
            note(f"zkv: the quota of {name} is not restored: the table has rows, and is not in the backup")
        for saved in [one.collection for one in checked.all_collections]:
            for name in [index.name for index in saved.indexes if not index.is_ready]:
                note(f"zkv: the index {name} of {saved.namespace} is not restored: it was still being built")
        if is_dry:
            print_plan(archive.name, checked, job.replaced, as_json=as_json)
            return
        if replace and not yes:
            _confirm(job, checked)
        if settings:  # before the users, whose restore can take away this client's rights
            tuned = ", ".join(restore_settings(client, checked.header))
            note(f"settings restored: {tuned}" if tuned else "zkv: the backup has no tuned settings")
        job.restore_users()
        with job.running():
            rows = _write(job, archive, position, address, timeout_s, interruption)
        note_ended_rights(client, checked, has_replaced=bool(job.replaced))
    note_held_jobs(checked, job.held_tenants)
    if adopted is not None:
        after_restore(adopted, cluster, note)
    print_result(archive.name, checked, rows, job.ageing.ended, as_json=as_json)
    if note_writes_of_clients(job.left_out, job.namesakes):
        raise typer.Exit(o.FAILED)


def _confirm(job: Restore, checked: Checked) -> None:
    """Ask before data is replaced, and raise typer.Abort on no. Without a terminal, `--replace` alone suffices."""
    lost = [f"all rows of {', '.join(job.replaced)}"] if job.replaced else []
    lost += ["users and roles of the same names"] if checked.access.users or checked.access.roles else []
    if lost and is_terminal(sys.stdin) and is_terminal(sys.stderr):
        created = time.strftime("%Y-%m-%d %H:%M:%S UTC", time.gmtime(checked.header.created_s))
        typer.confirm(f"Replace {', and '.join(lost)} by the backup of {created}?", abort=True, err=True)


def _further_driver(address: str, timeout_s: float) -> CallbackClient:
    """Connect a further process of a restore."""
    tune_malloc(SERVER_MMAP_THRESHOLD_BYTES)
    driver = CallbackClient(address, timeout_s=timeout_s)
    driver.wait_for_space(bool)
    return driver


def _write(
    job: Restore,
    archive: Archive,
    position: Archive | Sharing,
    address: str,
    timeout_s: float,
    interruption: InterruptFlag,
) -> int:
    """Create the tables of a restore, write their rows, and return the number of rows.

    After Ctrl-C or SIGTERM, it prints how to complete the restore and raises typer.Exit.
    """

    def is_interrupted() -> bool:
        return interruption.is_set

    previous = signal.signal(signal.SIGTERM, signal.default_int_handler)
    try:
        job.prepare_tables()  # before the next client connects, whose map would otherwise have the dropped tables
        with job.begun(), CallbackClient(address, timeout_s=timeout_s) as driver, interruption:
            driver.wait_for_space(is_interrupted)
            driver.ready()
            with progress("rows restored", position, position.size) as report, interrupted_when(is_interrupted):
                rows = job.write(archive, job.row_writer(driver, is_interrupted), report)
        if interruption.is_set:
            raise KeyboardInterrupt
    except (KeyboardInterrupt, OutOfDiskSpace) as error:
        if isinstance(error, OutOfDiskSpace) and not interruption.is_set:
            raise
        note(f"zkv: interrupted; {job.unfinished}")
        raise typer.Exit(o.INTERRUPTED) from None
    finally:
        signal.signal(signal.SIGTERM, previous)
    return rows
