"""The commands `zkv backups`. Only `follow` needs a cluster."""

import os
import time
from pathlib import Path
from typing import Annotated, Any

import typer

from zkv.backup.archives import Archive, PartedArchive, stored_archive, unless_deleted
from zkv.backup.encryption import is_encrypted, load_keys, new_key
from zkv.backup.format import TenantHeader
from zkv.backup.locations import Location, locate
from zkv.backup.names import Backup, backups_in, log_prefix, parts_prefix
from zkv.backup.owners.inventory import Inventory
from zkv.backup.points.stored import timeline_of
from zkv.backup.restorable import Verified, lost_backups, verify_archive
from zkv.backup.retention import prune
from zkv.backup.stores import OWNER_ONLY
from zkv.cli import options as o
from zkv.cli.backups import backup_options as b
from zkv.cli.backups.backup_points import described_log, follow, show_ranges
from zkv.cli.backups.sources import ClusterOption, Source, SourceArgument, ToOption
from zkv.cli.file_progress import progress
from zkv.cli.render import human_bytes, note, print_json, show_table
from zkv.errors import InvalidRequest
from zkv.storage.flushing import flush_fully
from zkv.storage.whole_files import sync_names

app = typer.Typer(
    no_args_is_help=True,
    help="Back up continuously; list, verify and delete backups.\n\nExample: zkv backups list backups/",
)

LocationArgument = Annotated[str, typer.Argument(metavar="LOCATION", help="A directory, or s3://BUCKET/PREFIX/.")]

app.command()(follow)


@app.command("list")
def list_backups(path: LocationArgument, encryption_key: b.KeyOption = None, as_json: o.JsonOption = False) -> None:
    """List the backups of a location, the oldest first. It reads only their first bytes.

    For a continuous backup, it also shows the times that `zkv restore --to` accepts, and the gaps between them.

    Example: zkv backups list backups/
    """
    location = _location(path, encryption_key)
    rows: list[dict[str, Any]] = []
    found = Inventory(location)
    owner = found.owner()
    for backup in found.backups:
        cluster = found.clusters[backup.name]
        with unless_deleted(location, backup.name):
            rows.append(_described(location, backup) | {"cluster": cluster, "owner": cluster == owner})
    if as_json:
        print_json(rows)
        return
    columns = ["name", "created", "size", "log", "encrypted", "tables"]
    if len(set(found.clusters.values())) > 1:
        columns += ["cluster", "owner"]
    for row in rows:
        row.update(size=human_bytes(row["bytes"]), log=human_bytes(row["log_bytes"]) if row["log_bytes"] else None)
        row["tables"] = f"({row['problem']})" if row["problem"] else "all" if row["full"] else ", ".join(row["tables"])
    show_table(columns, [[row[name] for name in columns] for row in rows])
    with_logs = dict.fromkeys([found.clusters[one.name] for one in found.backups if one.log])
    if len(with_logs) <= 1:
        show_ranges(timeline_of(location))
        return
    for cluster in with_logs:
        print(f"cluster {cluster}:")
        show_ranges(timeline_of(location, ignored=found.ignored_by(cluster)))


def _described(location: Location, backup: Backup) -> dict[str, Any]:
    with location.store.open(backup.name) as file:
        encrypted = is_encrypted(file)
    tables, problem, parts = [], "", 0
    try:
        with stored_archive(Location(location.store, location.keys if encrypted else ()), backup.name) as archive:
            tables = [table.name for table in archive.read()[0].tables]
            if isinstance(archive, PartedArchive):
                parts = len(archive.head.parts)
                archive.head.check_sizes(location.sizes(parts_prefix(backup.name)))
    except InvalidRequest as error:
        problem = error.what
    found = {"name": backup.name, "created": _time(backup.created_s), "bytes": backup.size, "log_bytes": backup.log}
    found |= described_log(location, backup.name) if backup.log else {}
    found |= {"parts": parts} if parts else {}
    return found | {"encrypted": encrypted, "full": not backup.series, "tables": tables, "problem": problem}


@app.command()
def verify(
    path: SourceArgument,
    is_all: Annotated[bool, typer.Option("--all", help="Verify all backups, not only the newest.")] = False,
    to: ToOption = None,
    cluster: ClusterOption = None,
    encryption_key: b.KeyOption = None,
    as_json: o.JsonOption = False,
) -> None:
    """Read a whole backup, with its log, and check it as a restore does. Exit with 2 if it cannot be restored.

    In a location, it chooses the backup as a restore does. It also checks the latest point, if that one is later.

    Example: zkv backups verify monday.zkv
    Example: zkv backups verify backups/ --to latest
    """
    if is_all and (to is not None or cluster is not None):
        raise InvalidRequest("--all verifies each point of each cluster", advice="leave out --to and --cluster")
    if is_all:
        _verify_all(path, _location(path, encryption_key), as_json=as_json)
        return
    source = Source(path, load_keys(encryption_key), cluster)
    with source.opened(to) as archive:
        verified = _verified(archive, source.location)
    if source.choice is not None and to is None:
        source.choice.verify_later_point(archive)
    _show_verified(archive, verified, as_json=as_json)


def _verify_all(path: str, location: Location, *, as_json: bool) -> None:
    refused, intact = lost_backups(location), 0
    for name in refused:
        note(f"zkv: {name} is missing, so the points in {log_prefix(name)} cannot be restored")
    for backup in backups_in(location):
        try:
            with unless_deleted(location, backup.name), stored_archive(location, backup.name) as archive:
                _show_verified(archive, _verified(archive, location), as_json=as_json)
                intact += 1
        except InvalidRequest as error:
            note(f"zkv: {backup.name}: {error.what}")
            refused.append(backup.name)
    if refused or not intact:
        count = len(refused) + intact
        what = f"{len(refused)} of {count} backups cannot be restored" if count else f"{path} has no backup"
        raise InvalidRequest(what, advice="take a new backup")


def _verified(archive: Archive, location: Location | None) -> Verified:
    with progress("rows checked", archive, archive.size) as report:
        return verify_archive(archive, location, report)


def _show_verified(archive: Archive, verified: Verified, *, as_json: bool) -> None:
    header, tables, points = verified
    users, created, rows = [user.name for user in header.access.users], _time(header.created_s), sum(tables.values())
    tenants = [f"{header.app}/{header.tenant}"] if isinstance(header, TenantHeader) else []
    if as_json:
        log: dict[str, object] = ({"points": points} if points else {}) | ({"tenants": tenants} if tenants else {})
        print_json({"file": archive.name, "created": created, "tables": tables, "rows": rows, "users": users, **log})
        return
    show_table(("table", "rows"), tables.items())
    content = b.summary(rows, [] if tenants else list(tables), users, tenants=tenants)
    print(f"{archive.name} is intact: {content}, saved at {created}")
    if points:
        print(f"its log is intact: {b.counted(points, 'point')}")


@app.command("prune")
def prune_backups(
    path: LocationArgument,
    keep: b.KeepOption = None,
    keep_for: b.KeepForOption = None,
    dry_run: Annotated[bool, typer.Option("--dry-run", help="Only print what would be deleted.")] = False,
    encryption_key: b.KeyOption = None,
) -> None:
    """Delete old backups, and print their names. The newest one that can be restored always stays.

    Backups of different tables or clusters are counted apart. With both options, a backup stays if either keeps it.
    The command also deletes backups that a job would keep.

    Example: zkv backups prune backups/ --keep 7 --keep-for 30d
    """
    policy = b.policy_of(keep, keep_for)
    if policy is None:
        raise InvalidRequest("it is not stated which backups stay", advice="give --keep or --keep-for")
    pruned = prune(_location(path, encryption_key), policy, time.time(), dry_run=dry_run)
    for name in pruned.deleted:
        print(name)
    b.note_refused(pruned)
    note(f"{b.counted(len(pruned.deleted), 'backup')} {'would be ' if dry_run else ''}deleted")
    if pruned.refused:
        raise typer.Exit(o.USAGE)


@app.command()
def key(path: Annotated[str, typer.Argument(metavar="FILE", help="Key file to create; it must not exist.")]) -> None:
    """Write a new key for --encryption-key. Keep a copy apart from the backups: without it they cannot be read.

    Example: zkv backups key backup.key
    """
    with open(path, "x", opener=lambda name, flags: os.open(name, flags, OWNER_ONLY)) as file:
        file.write(f"{new_key()}\n")
        file.flush()
        flush_fully(file.fileno(), allow_fsync=True)
    sync_names(Path(path).parent)
    note(f"a new key is in {path}")


def _location(path: str, key_file: str | None) -> Location:
    location, name = locate(path, load_keys(key_file))
    if name:
        raise InvalidRequest(f"{path} is not a directory", advice="`zkv backups verify` shows the tables of one backup")
    return location


def _time(seconds: int) -> str:
    return time.strftime("%Y-%m-%dT%H:%M:%SZ", time.gmtime(seconds))
