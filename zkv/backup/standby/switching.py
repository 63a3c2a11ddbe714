"""The first cluster's part of a planned switch: it refuses writes and saves its last point. And the way back."""

import time
from collections.abc import Callable

from zkv.backup.format import ArchivedAccess
from zkv.backup.locations import Location
from zkv.backup.owners.claims import Switch, successor_of
from zkv.backup.owners.marks import claims_in, cluster_name, file_of, switches_in, write_mark
from zkv.backup.points.follower import Follower, Settings
from zkv.backup.points.timeline import PointName, shown_time
from zkv.backup.standby.journal import TABLE, is_followed
from zkv.backup.standby.source import Source
from zkv.backup.standby.standby import Site, change_role, drop_tables, role_of
from zkv.core.protocol.roles import RoleKind
from zkv.core.shardmap.messages import MapSnapshot
from zkv.core.staged_names import staged
from zkv.errors import InvalidRequest, NotPossible, ZkvError

_UNFINISHED = "the cluster may refuse writes: repeat the command, or run `zkv standby undo`"
_ANYWAY = "--force lets this cluster serve anyway"


def switch(site: Site, location: Location, note: Callable[[str], None]) -> PointName:
    """Make the cluster refuse writes, and save and return its last point. Raises ZkvError or OSError."""
    role, cluster = role_of(site.client), site.client.shard_map().cluster
    if role.kind is RoleKind.STANDBY:
        raise NotPossible("this cluster is a standby", advice="give the --address of the cluster that serves")
    source = Source(location.address(), location.keys, cluster)
    latest, header = source.described(source.latest().point)
    if time.time() * 1_000 - latest.name.time_ms > latest.keep_ms:
        what = f"the last point of this cluster is of {shown_time(latest.name.time_ms)}"
        raise NotPossible(what, advice="start `zkv backups follow`, and wait until the standby has a new point")
    users = header.origin.has_users or header.access != ArchivedAccess()
    settings = Settings(latest.name.every_ms / 1_000, 0, latest.keep_ms / 1_000, None, users, site.timeout_s)
    writer = Follower(site.client, location, settings, note, lambda point: None)
    trial = writer.save_point()  # so a missing right or key ends the command while the cluster still serves
    write_mark(location, begun := Switch(trial.name.time_ms, "", cluster_name(cluster)))
    try:
        change_role(site.client, RoleKind.SWITCHED, role.epoch)
        last = writer.save_point().name
        write_mark(location, Switch(last.time_ms, last.id, cluster_name(cluster)))
        if begun not in switches_in(location.store.children("")[0]):
            raise NotPossible("the switch was undone meanwhile")
    except ZkvError as error:
        failure = error.with_effect("unknown")
        failure.advice = _UNFINISHED
        raise failure from None
    except OSError as error:
        error.strerror = f"{error.strerror or error}; {_UNFINISHED}"
        raise
    return last


def undo(site: Site, location: Location | None, note: Callable[[str], None], *, force: bool) -> None:
    """Let a cluster serve again after `switch`, or as a standby before its first load is complete.

    Without `force`, a switch is undone only if the location shows no promotion. Raises ZkvError or OSError.
    """
    role = role_of(site.client)
    if role.kind is RoleKind.STANDBY and role.progress.point_ms:
        raise NotPossible("the standby has replaced its old rows", advice="`zkv standby promote` lets it serve")
    if role.kind is RoleKind.STANDBY and not force:
        role = change_role(site.client, RoleKind.STANDBY, role.epoch, role.source)  # so no load ends after the test
        if _has_loaded_table(site.client.shard_map()):
            advice = f"let `zkv standby follow` complete its load, and promote it; {_ANYWAY}"
            raise NotPossible("the standby has replaced its old rows", advice=advice)
    if location is None and role.kind is RoleKind.SWITCHED and not force:
        raise InvalidRequest("only the location shows whether the standby is promoted", advice=f"name it; {_ANYWAY}")
    if location is not None:
        _withdraw(location, cluster_name(site.client.shard_map().cluster), force=force)
    elif role.kind is RoleKind.SWITCHED:
        note("zkv: the location still shows the switch: repeat this command with it, once it can be reached")
    change_role(site.client, RoleKind.SERVING, role.epoch)
    drop_tables(site.client, lambda name: name == TABLE or (role.kind is RoleKind.STANDBY and staged(name)))


def _has_loaded_table(shard_map: MapSnapshot) -> bool:
    """A follower creates its journal before any other table, and the ids of tables rise."""
    ids = {info.name: info.table for info in shard_map.tables}
    return TABLE in ids and any(table > ids[TABLE] for name, table in ids.items() if is_followed(name))


def _withdraw(location: Location, cluster: str, *, force: bool) -> None:
    """Delete the marks of the switch, and then read the claims. A promotion does the reverse, so one sees the other."""
    marks = sorted([one for one in switches_in(location.store.children("")[0]) if one.cluster == cluster])
    for mark in reversed(marks):
        location.delete(file_of(mark))
    if not force and (claim := successor_of(cluster, claims_in(location.store.children("")[0]))):
        for mark in marks:
            write_mark(location, mark)
        what = f"cluster {claim.cluster} has taken over at the point {shown_time(claim.after_ms)}"
        raise NotPossible(what, advice=f"make this cluster its standby, and switch back; {_ANYWAY}")
