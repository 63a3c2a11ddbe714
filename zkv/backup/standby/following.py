"""Runs a standby: checks that a cluster may become one, and then applies each new point until the promotion."""

import time
from collections.abc import Callable
from typing import Final

import zkv
from zkv.backup.locations import Location
from zkv.backup.obstacles import require_finished
from zkv.backup.owners.claims import last_adopter, successor_of, switch_of
from zkv.backup.owners.inventory import Inventory, is_known
from zkv.backup.owners.marks import cluster_name, switches_in
from zkv.backup.points.timeline import NO_PARENT, PointName, shown_time
from zkv.backup.standby.journal import is_followed
from zkv.backup.standby.source import Source
from zkv.backup.standby.standby import Site, Standby, change_role, role_of
from zkv.core.client.retry_policy import is_temporary
from zkv.core.protocol.roles import ClusterRole, RoleKind
from zkv.errors import InvalidRequest, NotPossible, NotServing, TableExists, ZkvError
from zkv.monitoring import gateways

_POLL_S: Final = 1.0
_POLLS_PER_POINT: Final = 5
_OVERDUE: Final = 1.5  # intervals. Only then are the other logs listed, whose number can grow without a limit.
_RETRY_S: Final = 1.0
_LOAD_AGAIN_S: Final = 30.0  # a load that has failed can have read much
_SILENT_S: Final = 30.0  # then a superseded follower takes over again
_LONE_S: Final = 30.0  # so long, the old log can still get a point after the snapshot of a new full backup


def chosen_source(client: zkv.Client, location: Location, role: ClusterRole, cluster: str | None) -> Source:
    """Return the cluster to follow: the named one, that of the last follower, or the location's owner.

    Raises ZkvError or OSError if a cluster that is no standby of it could not load its latest point.
    """
    if role.kind is RoleKind.STANDBY and (cluster or "").lower() in ("", cluster_name(role.source)):
        return Source(location.address(), location.keys, role.source)
    found, own = Inventory(location), cluster_name(client.shard_map().cluster)
    if role.kind is RoleKind.SERVING and not cluster and last_adopter(found.claims) == own:
        advice = "stop its follower; to replace its data by those of another cluster, name that by --cluster"
        raise InvalidRequest(f"this cluster, {own}, serves, and has adopted {location.address()}", advice=advice)
    name = (cluster or found.owner()).lower()
    if name not in found.last or not is_known(name):
        what = f"{location.address()} has no continuous backup{f' of cluster {cluster}' if cluster else ''}"
        raise NotPossible(what, advice="`zkv backups follow` writes one, and `zkv backups list` shows the clusters")
    if name == own:
        advice = "give the --address of the other cluster, or wait until that has saved a point after its promotion"
        raise NotPossible(f"this cluster, {name}, would follow its own points in {location.address()}", advice=advice)
    source = Source(location.address(), location.keys, int(name, 16))
    require_finished(client.shard_map(), source.described(source.latest().point)[1])
    return source


def has_own_writes(client: zkv.Client, source: Source, role: ClusterRole) -> bool:
    """Whether the cluster has served in place of the source, and is not known to have passed on all its writes."""
    if role.kind is RoleKind.STANDBY:
        return False
    found, own = Inventory(source.location), cluster_name(client.shard_map().cluster)
    if role.kind is RoleKind.SERVING:
        has_claim = any(one.cluster == own for one in found.claims)  # a new standby can have saved there by accident
        first = next((one for one in found.last if one in (own, cluster_name(source.cluster))), "")
        return bool(role.source) or first == own or (has_claim and own in found.last)
    last = switch_of(own, switches_in(source.location.store.children("")[0]), found.claims)
    claim = successor_of(own, found.claims)
    return not (last and claim and (claim.after_ms, claim.cluster) == (last.time_ms, cluster_name(source.cluster)))


def contents_of(client: zkv.Client) -> list[str]:
    """Name what a load would replace: the tables with rows, and the users. Raises ZkvError."""
    found = []
    for name in filter(is_followed, [info.name for info in client.shard_map().tables]):
        rows = client.scan(table=name, limit=None if name == gateways.TABLE else 1)
        found += [name] if any(not gateways.is_report(name, key) for key, _ in rows) else []
    return [*found, "the users"] if client.access_rules().has_users else found


def not_empty(contents: list[str]) -> TableExists:
    """Return the error for a cluster that needs `--replace`."""
    return TableExists(f"the cluster is not empty: {', '.join(contents)}", advice="--replace replaces all of it")


class Following:
    """Keeps a standby at the latest point of its source.

    It calls `note` with each message for the user, and `reached` with each point that has become whole.
    """

    def __init__(
        self, site: Site, source: Source, note: Callable[[str], None], reached: Callable[[PointName], None]
    ) -> None:
        self._site, self._source, self._note, self._reached = site, source, note, reached
        self._has_begun = False
        self._is_sound = False  # no step has failed since the last `take`
        self._search_at_s = self._load_at_s = 0.0
        self._lone_since_s: float | None = None

    def run(self, role: ClusterRole, *, users: bool, must_be_empty: bool) -> None:
        """Make the cluster with this role a standby, and return once it is none any more.

        It outlasts each error of the cluster and of the location, except a refusal of its first step.
        """
        standby = Standby(self._site, self._source, role.epoch)
        with standby.reporting():
            while self._turn(standby, users=users, must_be_empty=must_be_empty):
                pass

    def _turn(self, standby: Standby, *, users: bool, must_be_empty: bool) -> bool:
        """Take one step. Returns False if the cluster is no standby any more."""
        try:
            if not (self._is_sound and standby.is_taken) and not self._take(standby, users=users):
                return False
            if not self._has_begun:
                if must_be_empty:
                    self._require_empty(standby)
                self._note_point(standby)
            self._has_begun = self._is_sound = True
            step = self._next_step(standby)
            self._is_sound = False
            step()
            self._is_sound = True
        except (ZkvError, OSError) as error:
            if not (self._has_begun or standby.is_taken or is_temporary(error) or isinstance(error, NotServing)):
                raise
            self._failed(standby, error)
        return True

    def _take(self, standby: Standby, *, users: bool) -> bool:
        """Become the follower, after another one has fallen silent. Returns False if the cluster is no standby now."""
        heard: tuple[int, int] | None = None
        heard_s = 0.0
        while True:
            try:
                standby.take(users=users)
                return True
            except NotPossible:
                role = role_of(self._site.client)
                if role.epoch == standby.epoch:
                    raise
            if role.kind is not RoleKind.STANDBY or role.source != self._source.cluster:
                return False
            if heard is None:
                self._note("another process follows or promotes now; this one waits")
            if heard != (role.epoch, role.contact_ms):
                heard, heard_s = (role.epoch, role.contact_ms), time.monotonic()
            elif time.monotonic() > heard_s + _SILENT_S:
                standby.epoch = role.epoch
            time.sleep(_POLL_S)

    def _require_empty(self, standby: Standby) -> None:
        """Serve again if a program has written since the first check."""
        if contents := contents_of(self._site.client):
            standby.is_taken = False
            change_role(self._site.client, RoleKind.SERVING, standby.epoch)
            raise not_empty(contents)

    def _next_step(self, standby: Standby) -> Callable[[], None]:
        """Look at the location, without a change of the standby, and return what to do."""
        if (whole := standby.state.whole) is None:
            return lambda: self._load(standby)
        present, now_s = whole.point.name, time.monotonic()
        every_s = present.every_ms / 1_000
        name = self._source.child(present)
        if name is None and now_s >= self._search_at_s:
            self._search_at_s = now_s + every_s
            later = self._source.later(present.time_ms)
            name = self._source.successor(whole.point, later)
            if name is None and later and self._has_gap(later, now_s):
                return lambda: self._load(standby)
            if not later:
                standby.problem = ""
        if name is None:
            return lambda: time.sleep(min(_POLL_S, every_s / _POLLS_PER_POINT))
        self._search_at_s, self._lone_since_s = now_s + _OVERDUE * every_s, None
        return lambda: self._apply(standby, name)

    def _has_gap(self, later: list[PointName], now_s: float) -> bool:
        self._lone_since_s = self._lone_since_s or now_s
        waited_s = now_s - self._lone_since_s - later[-1].every_ms / 1_000
        return waited_s > _LONE_S or any(one.parent != NO_PARENT for one in later)

    def _apply(self, standby: Standby, name: PointName) -> None:
        standby.apply(name)
        standby.problem = ""
        self._reached(name)

    def _load(self, standby: Standby) -> None:
        if time.monotonic() < self._load_at_s:
            time.sleep(_POLL_S)
            return
        archive, whole = self._source.latest(), standby.state.whole
        if whole is not None and archive.point.time_ms <= whole.point.name.time_ms:
            raise InvalidRequest("no later point can be restored", advice="see `zkv backups list`")
        self._note(f"{'loading' if whole is None else 'after a gap, reloading'} {archive.name}")
        standby.problem, began_s = "" if whole is None else "it reloads after a gap", time.monotonic()
        try:
            standby.load(archive)
        except ZkvError, OSError:
            self._load_at_s = time.monotonic() + min(_LOAD_AGAIN_S, time.monotonic() - began_s)
            raise
        standby.problem, self._lone_since_s = "", None
        self._note_point(standby)
        self._reached(archive.point)

    def _note_point(self, standby: Standby) -> None:
        if (whole := standby.state.whole) is not None:
            self._note(f"following after the point {shown_time(whole.point.name.time_ms)}")

    def _failed(self, standby: Standby, error: ZkvError | OSError) -> None:
        is_superseded = self._has_begun and isinstance(error, NotServing)  # `_take` says by whom
        if (problem := str(error)) != standby.problem and not is_superseded:
            self._note(f"zkv: cannot follow, trying again: {problem}")
        standby.problem = problem
        time.sleep(_RETRY_S)
