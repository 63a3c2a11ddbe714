"""The commands `zkv standby`."""

import signal
import sys
import time
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import Annotated

import typer

from zkv.backup.encryption import load_keys
from zkv.backup.locations import Location, open_location
from zkv.backup.owners.marks import cluster_name
from zkv.backup.points.timeline import PointName, shown_time
from zkv.backup.standby import following, promotion, switching
from zkv.backup.standby.source import Source, location_of
from zkv.backup.standby.standby import Site, role_of
from zkv.cli import options as o
from zkv.cli.backups import backup_options as b
from zkv.cli.backups.backup_points import log_line
from zkv.cli.render import is_terminal, note, print_json, show_fields
from zkv.client.loading import LoadingClient
from zkv.core.protocol.roles import RoleKind
from zkv.server.process_tuning import SERVER_MMAP_THRESHOLD_BYTES, tune_malloc

app = typer.Typer(
    no_args_is_help=True,
    help="Keep a cluster at another site ready, and let it take over.\n\nExample: zkv standby status",
)

_LOCATION = "A directory, or s3://BUCKET/PREFIX/."
LocationArgument = Annotated[str, typer.Argument(metavar="LOCATION", help=_LOCATION)]


@app.command()
def follow(
    path: LocationArgument,
    cluster: Annotated[
        str | None, typer.Option(metavar="ID", help="The cluster to follow.", show_default="the location's owner")
    ] = None,
    replace: Annotated[bool, typer.Option("--replace", help="Replace all tables, users and roles.")] = False,
    yes: o.YesOption = False,
    users: Annotated[bool, typer.Option("--users/--no-users", help="Follow users and roles.")] = True,
    encryption_key: b.KeyOption = None,
    address: o.AddressOption = o.ADDRESS,
    timeout: o.TimeoutOption = b.TIMEOUT_S,
    as_json: o.JsonOption = False,
) -> None:
    """Make the cluster a standby: load a continuous backup, and apply each new point until the promotion.

    The cluster serves no program meanwhile. After a restart, the command continues with the next point. A cluster that
    can have writes which the source lacks becomes a standby only after a confirmation. --json prints each point.

    Example: zkv standby follow backups/ --replace
    """
    location = _location(path, encryption_key)
    tune_malloc(SERVER_MMAP_THRESHOLD_BYTES)
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    with _site(address, timeout) as site:
        role = role_of(site.client)
        source = following.chosen_source(site.client, location, role, cluster)
        is_new = role.kind is not RoleKind.STANDBY or role.source != source.cluster
        lost = ["the rows of another source"] if is_new else []
        if role.kind is not RoleKind.STANDBY:
            lost = following.contents_of(site.client)
        if lost and not replace:
            raise following.not_empty(lost)
        name = cluster_name(source.cluster)
        if following.has_own_writes(site.client, source, role):
            note(f"zkv: this cluster can have writes that cluster {name} lacks; `zkv backup` saves them")
            o.confirm("Destroy them, and make this cluster a standby?", yes=yes, effect="destroys those writes")
        elif lost and _can_ask() and not yes:
            typer.confirm(f"Replace {', '.join(lost)} by the data of cluster {name}?", abort=True, err=True)
        with suppress(KeyboardInterrupt):
            job = following.Following(site, source, log_line, _print_point if as_json else lambda _: None)
            job.run(role, users=users, must_be_empty=is_new and not replace)
            log_line(f"the cluster is no standby of {name} any more")


@app.command()
def status(
    address: o.AddressOption = o.ADDRESS, timeout: o.TimeoutOption = o.TIMEOUT_S, as_json: o.JsonOption = False
) -> None:
    """Show the role of the cluster, and for a standby its last point and how old that is.

    Example: zkv standby status
    """
    with o.connected(address, timeout) as client:
        role = role_of(client)
    fields: dict[str, object] = {"role": role.kind.name.lower()}
    if role.kind is RoleKind.STANDBY:
        point_ms, now_ms = role.progress.point_ms, time.time() * 1_000
        fields |= {
            "source": cluster_name(role.source),
            "location": location_of(role.progress.point) if point_ms else None,
            "point": shown_time(point_ms) if point_ms else None,
            "age_s": round((now_ms - point_ms) / 1_000, 1) if point_ms else None,
            "follower_silent_s": round(max(0, now_ms - role.contact_ms) / 1_000, 1),
            "problem": role.progress.problem or (None if point_ms else "the first load is not complete"),
        }
    print_json(fields) if as_json else show_fields(fields)


@app.command()
def promote(
    path: Annotated[
        str | None, typer.Argument(metavar="[LOCATION]", help=_LOCATION, show_default="that of the follower")
    ] = None,
    now: Annotated[bool, typer.Option("--now", help="Read no further point, even after a planned switch.")] = False,
    yes: o.YesOption = False,
    encryption_key: b.KeyOption = None,
    address: o.AddressOption = o.ADDRESS,
    timeout: o.TimeoutOption = b.TIMEOUT_S,
    as_json: o.JsonOption = False,
) -> None:
    """Let the standby serve at its last whole point, run its jobs, and make it the owner of the location.

    It first applies the points that the location still has. After `zkv standby switch`, it waits for the last point.
    Otherwise it asks on a terminal, and the old cluster must stay off. After an interruption, repeat the command.

    Example: zkv standby promote
    """
    with _site(address, timeout) as site:
        role = role_of(site.client)
        promotion.require_point(role)
        if role.kind is RoleKind.SERVING:
            promotion.finish(site, role)
            _print_promoted(role.progress.point_ms, {}, as_json=as_json)
            return
        source = Source(_absolute(path or location_of(role.progress.point)), load_keys(encryption_key), role.source)
        job = promotion.Promotion(site, role, source, note, at_once=now)
        if job.last is None and _can_ask() and not yes:
            what = f"The standby is at {shown_time(role.progress.point_ms)}, and this is no planned switch."
            typer.confirm(f"{what} Is the old cluster off for good?", abort=True, err=True)
        done = job.run()
    if not done.is_planned:
        note("zkv: the old cluster's writes after the point are lost, and it must stay off until it is a standby")
    if not done.has_adopted:
        note("zkv: the location is not adopted; if this cluster is to save there, run its job once with --adopt")
    _print_promoted(done.point_ms, {"planned": done.is_planned, "adopted": done.has_adopted}, as_json=as_json)


@app.command()
def switch(
    path: LocationArgument,
    yes: o.YesOption = False,
    encryption_key: b.KeyOption = None,
    address: o.AddressOption = o.ADDRESS,
    timeout: o.TimeoutOption = b.TIMEOUT_S,
    as_json: o.JsonOption = False,
) -> None:
    """Begin a planned switch: make the serving cluster refuse writes, and save its last point.

    Then run `zkv standby promote` against the standby. The refusal lasts until this cluster becomes a standby, or until
    `zkv standby undo`. It asks on a terminal.

    Example: zkv standby switch backups/
    """
    location = _location(path, encryption_key)
    if _can_ask() and not yes:
        typer.confirm(f"Make the cluster at {address} refuse all writes?", abort=True, err=True)
    with _site(address, timeout) as site:
        last = switching.switch(site, location, note)
    if as_json:
        _print_point(last)
    else:
        note(f"the cluster refuses writes, and its last point is {shown_time(last.time_ms)}; now promote the standby")


@app.command()
def undo(
    path: Annotated[str | None, typer.Argument(metavar="[LOCATION]", help=_LOCATION)] = None,
    force: Annotated[bool, typer.Option("--force", help="Serve despite a promotion or a complete load.")] = False,
    address: o.AddressOption = o.ADDRESS,
    timeout: o.TimeoutOption = b.TIMEOUT_S,
) -> None:
    """Let the cluster serve again after `zkv standby switch`, or before the first load of a standby is complete.

    Example: zkv standby undo backups/
    """
    location = None if path is None else _location(path, None)
    with _site(address, timeout) as site:
        switching.undo(site, location, note, force=force)
    note("the cluster serves")


@contextmanager
def _site(address: str, timeout_s: float) -> Iterator[Site]:
    with LoadingClient(address, timeout_s, lambda: False) as client:  # never that of a shell: it gets a token
        yield Site(client, address, timeout_s)


def _location(path: str, encryption_key: str | None) -> Location:
    return open_location(_absolute(path), load_keys(encryption_key))


def _absolute(path: str) -> str:
    return path if "://" in path else str(Path(path).absolute())  # a promotion can run in another directory


def _can_ask() -> bool:
    return is_terminal(sys.stdin) and is_terminal(sys.stderr)


def _print_point(name: PointName) -> None:
    print_json({"point": shown_time(name.time_ms), "file": name.file})
    sys.stdout.flush()


def _print_promoted(point_ms: int, more: dict[str, bool], *, as_json: bool) -> None:
    if as_json:
        print_json({"point": shown_time(point_ms), **more})
    else:
        note(f"the cluster serves, from the point {shown_time(point_ms)} on")
