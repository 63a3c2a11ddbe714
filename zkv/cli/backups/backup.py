"""The command `zkv backup`."""

import time
from collections.abc import Iterator, Sequence
from contextlib import ExitStack, contextmanager
from functools import partial
from typing import Annotated, BinaryIO

import typer

import zkv
from zkv.backup.encryption import Keys, encrypting, load_keys
from zkv.backup.format import ArchivedAccess, ArchiveWriter, Content, Header, extended_header
from zkv.backup.last_success import record_success, reporting_failure
from zkv.backup.locations import Location, is_location, locate
from zkv.backup.names import backup_name
from zkv.backup.origins import Origins
from zkv.backup.owners import duties
from zkv.backup.owners.marks import Label, cluster_name
from zkv.backup.part_saving import Savers, save_backup
from zkv.backup.quotas import archived_quotas, no_coordinator
from zkv.backup.retention import Policy, prune, record_policy
from zkv.backup.saving import UnreadRows, all_unread, write_archive
from zkv.backup.selection import tenant_in
from zkv.backup.tables import archived_table
from zkv.backup.tenant_saving import header_for, save_tenant
from zkv.backup.tuned_settings import archived_settings
from zkv.backup.users import archived_access
from zkv.cli import options as o
from zkv.cli.backups import backup_options as b
from zkv.cli.backups.damage_notes import noting_damage
from zkv.cli.file_progress import progress
from zkv.cli.render import data_output, note, print_json
from zkv.client.runners import run
from zkv.client.transactions.snapshots import Snapshot, with_spares
from zkv.core.apps.tenants.tenant import Tenant
from zkv.core.client.transactions.open_snapshot import OpenSnapshot
from zkv.core.protocol.backups import JOB_FAILED
from zkv.core.shardmap.messages import finished_in
from zkv.errors import InvalidRequest


def backup(
    path: Annotated[
        str,
        typer.Argument(
            metavar="TARGET", help="A file, - for stdout, s3://BUCKET/NAME.zkv, a directory or s3://BUCKET/PREFIX/."
        ),
    ],
    table: b.TablesOption = None,
    tenant: Annotated[
        list[str] | None,
        typer.Option("--tenant", metavar="APP/NAME", help="Only this tenant's collections and jobs. Give only one."),
    ] = None,
    users: b.UsersOption = None,
    encryption_key: b.KeyOption = None,
    keep: b.KeepOption = None,
    keep_for: b.KeepForOption = None,
    adopt: b.AdoptOption = False,
    processes: b.ProcessesOption = None,
    address: o.AddressOption = o.ADDRESS,
    timeout: o.TimeoutOption = b.TIMEOUT_S,
    as_json: o.JsonOption = False,
) -> None:
    """Save all tables as of one moment, and the users and roles, while the cluster serves.

    An existing file is replaced only after a complete backup. In a directory or under a prefix, the backup is named
    after the time, and --keep and --keep-for then delete older ones of the same tables and the same cluster.
    A backup that a job with other options has saved stays as long as that job keeps it. A large backup in such a
    place consists of parts, which several processes write.

    Example: zkv backup monday.zkv
    Example: zkv backup backups/ --keep 7
    Example: zkv backup acme.zkv --tenant billing/acme
    """
    policy, chosen = b.policy_of(keep, keep_for), sorted(set(table or ()))
    if tenant:
        if len(set(tenant)) > 1:  # `zkv restore` takes several, so the last one must not override the others
            raise InvalidRequest("a backup with --tenant holds one tenant", advice="run the command for each")
        if chosen or users or policy is not None or adopt or (processes or 1) > 1:
            what = "--tenant excludes --table, --users, --keep, --keep-for, --adopt and --processes"
            raise InvalidRequest(what, advice="leave them out")
        one = Tenant(*tenant_in(tenant[0]))
        _backup_tenant(path, one, load_keys(encryption_key), address, timeout, as_json=as_json)
        return
    is_job = not chosen and path != "-" and (policy is not None or is_location(path))
    with ExitStack() as job:
        if is_job:
            job.enter_context(reporting_failure(address, JOB_FAILED))
        keys = load_keys(encryption_key)
        location, name = (None, path) if path == "-" else locate(path, keys)
        _check_options(name, policy, chosen, processes or 1, adopt=adopt)
        created_s, label = int(time.time()), None
        client = job.enter_context(o.connected(address, timeout))
        access = archived_access(client) if (not chosen if users is None else users) else ArchivedAccess()
        if location is not None and not name:
            cluster = cluster_name(client.shard_map().cluster)
            created_s = duties.reserve_name(location, cluster, chosen)
            name = backup_name(created_s, chosen)
            path, label = location.address(name), Label(name, cluster)
            record_policy(location, name, policy)
        with ExitStack() as stack:
            with noting_damage(client, chosen):
                snapshot = stack.enter_context(with_spares(client.snapshot(*chosen)))
            _note_missing_spares(snapshot)
            header = _header_of(client, snapshot, created_s, access, chosen, needs_coordinator=users is not False)
            savers = Savers(client, timeout, partial(zkv.connect, address, timeout_s=timeout), processes)
            rows = _save(savers, location, name, keys, header, snapshot.contents, may_have_parts=label is not None)
        if location is not None and label is not None:
            if adopt:
                duties.adopt(location, label.cluster, created_s)
            duties.after_backup(location, label, note)
        deleted = _prune(location, policy, name) if location is not None and policy is not None else []
        if why := record_success(client, "partial" if chosen else "full", created_s):
            note(f"zkv: the metric of the last backup is not updated: {why}")
    tables, names = [one.name for one in header.tables], [user.name for user in access.users]
    if as_json and location is not None:
        retention = {"deleted": deleted} if policy is not None else {}
        print_json({"file": path, "tables": tables, "rows": rows, "users": names, **retention})
    else:
        also = f"; {b.counted(len(deleted), 'older backup')} deleted" if deleted else ""
        note(f"{b.summary(rows, tables, names)} saved{'' if location is None else f' to {path}'}{also}")


def _backup_tenant(path: str, tenant: Tenant, keys: Keys, address: str, timeout_s: float, *, as_json: bool) -> None:
    """Save one tenant. It counts as no backup of the cluster, so it gets no place in a location and no metric."""
    location, name = (None, path) if path == "-" else locate(path, keys)
    if not name:
        raise InvalidRequest("the backup of a tenant needs a name", advice="give a file, or s3://BUCKET/NAME.zkv")
    target = _stdout(keys) if location is None else location.writing(name)
    with o.connected(address, timeout_s) as client, target as file, progress("rows saved", None, None) as report:
        header = header_for(tenant, int(time.time()), finished_in(client.shard_map()))
        writer = ArchiveWriter(file, Origins(client).added_to(header))

        def write(piece: Content) -> None:
            writer.write_piece(piece)
            report(writer.rows)

        run(client.ask, save_tenant(tenant, write))
        writer.close()
    tenants = [f"{tenant.app}/{tenant.name}"]
    if as_json and location is not None:
        print_json({"file": path, "tables": [], "rows": writer.rows, "users": [], "tenants": tenants})
    else:
        note(f"{b.summary(writer.rows, [], [], tenants=tenants)} saved{'' if location is None else f' to {path}'}")


def _check_options(name: str, policy: Policy | None, chosen: Sequence[str], processes: int, *, adopt: bool) -> None:
    if processes > 1 and name:
        advice = "give a directory or s3://BUCKET/PREFIX/, or leave out --processes"
        raise InvalidRequest("one process writes a single file or a pipe", advice=advice)
    if policy is not None and name:
        advice = "give a directory, or s3://BUCKET/PREFIX/"
        raise InvalidRequest("--keep and --keep-for need a place for several backups", advice=advice)
    if adopt and (name or chosen):
        advice = "give a directory or s3://BUCKET/PREFIX/, and no --table"
        raise InvalidRequest("--adopt needs a backup of all tables in a place for several backups", advice=advice)


def _note_missing_spares(snapshot: Snapshot) -> None:
    view = snapshot.contents
    pins = [pin for _, pins in view.tables.values() for pin in pins if pin.info.shard not in view.with_spares]
    if nodes := sorted({pin.node for pin in pins if len(pin.info.membership.voters) > 1}):
        note(f"zkv: a restart of {' or '.join(nodes)} would end this backup: followers lag")


def _header_of(
    client: zkv.Client,
    snapshot: Snapshot,
    created_s: int,
    access: ArchivedAccess,
    only: Sequence[str],
    *,
    needs_coordinator: bool,
) -> Header:
    """Build the header for a backup of this snapshot, with the quotas and settings that the coordinators report.

    If no coordinator replies, it raises Unavailable, or without `needs_coordinator` prints a note and saves neither.
    `only` names the chosen tables, and is empty for all. Only a backup of all tables has settings.
    """
    tables = tuple([archived_table(info, pins) for info, pins in snapshot.contents.tables.values()])
    header = Header(created_s, snapshot.contents.newest, tables, access, finished=finished_in(client.shard_map()))
    header = Origins(client).added_to(header)
    found = archived_quotas(client, {table.name for table in tables})
    settings = {} if only else archived_settings(client)
    if needs_coordinator and (found is None or settings is None):
        raise no_coordinator()
    if found is None:
        note("zkv: quotas are not saved: no coordinator replies")
    quotas = tuple([quota for quota in found or () if not only or quota.name in only])
    if settings is None:
        note("zkv: the settings of `zkv tune` are not saved: no coordinator replies")
    return extended_header(header, quotas, settings or {})


def _save(
    savers: Savers,
    location: Location | None,
    name: str,
    keys: Keys,
    header: Header,
    snapshot: OpenSnapshot,
    *,
    may_have_parts: bool,
) -> int:
    """Write the snapshot as a backup, with a progress bar. Returns the number of rows."""
    with progress("rows saved", None, None) as report:
        if location is not None and may_have_parts:
            return save_backup(savers, location, name, header, snapshot, report)
        rows = UnreadRows(savers.client, savers.timeout_s, all_unread(snapshot))
        with _stdout(keys) if location is None else location.writing(name) as file:
            return write_archive(file, header, rows.pieces(), report)


@contextmanager
def _stdout(keys: Keys) -> Iterator[BinaryIO]:
    with encrypting(data_output(), keys) as file:
        yield file


def _prune(location: Location, policy: Policy, name: str) -> list[str]:
    """Delete the older backups of the same tables and cluster that the policy does not keep, and return their names.

    `name` is the new backup, which always stays. It is read back only if some backup is to be deleted, and
    InvalidRequest is raised if that fails.
    """
    try:
        pruned = prune(location, policy, time.time(), saved=name)
    except OSError:
        note(f"zkv: {location.address(name)} is saved, but deleting older backups has failed")
        raise
    if name in pruned.refused:
        what = f"{location.address(name)} cannot be read back: {pruned.refused[name]}"
        raise InvalidRequest(what, advice="check the storage, and repeat the command")
    b.note_refused(pruned)
    if pruned.spared:
        note(pruned.spared_text)
    return pruned.deleted
