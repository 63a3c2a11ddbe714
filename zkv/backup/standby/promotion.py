"""Lets a standby serve, at exactly one point of its source (rule 121). Each step can be repeated after a kill."""

import errno
import time
from collections.abc import Callable
from functools import partial
from typing import Final, NamedTuple

from zkv.backup.encryption import WrongKey
from zkv.backup.interruptions import call_interruptibly
from zkv.backup.owners.claims import Claim, Switch, switch_of
from zkv.backup.owners.marks import claims_in, cluster_name, file_of, switches_in, write_mark
from zkv.backup.points.segment import Point
from zkv.backup.points.timeline import shown_time
from zkv.backup.standby.journal import TABLE
from zkv.backup.standby.source import Source
from zkv.backup.standby.standby import Site, Standby, change_role, drop_tables, role_of
from zkv.backup.standby.succession import has_writes_of
from zkv.core.protocol.roles import ClusterRole, RoleKind
from zkv.errors import InvalidRequest, NotPossible, NotServing, StartError

_LOCATION_S: Final = 5.0  # a location that is silent for so long may be lost with the source
_POLL_S: Final = 0.2
_ATTEMPTS: Final = 5  # a follower that starts meanwhile supersedes one attempt
_AT_ONCE: Final = "--now promotes at the standby's last point"


class Promoted(NamedTuple):
    """The time of the point at which the cluster serves. `is_planned`: it has the last point of a planned switch."""

    point_ms: int
    is_planned: bool
    has_adopted: bool


def require_point(role: ClusterRole) -> None:
    """Raise NotPossible unless the cluster is a standby with a whole point, or has been promoted from one."""
    if role.kind is RoleKind.STANDBY and not role.progress.point_ms:
        advice = "let `zkv standby follow` complete it; `zkv standby undo` serves the old rows instead"
        raise NotPossible("the first load of the standby is not complete", advice=advice)
    if role.kind is RoleKind.SWITCHED or not role.progress.point_ms:
        raise NotPossible("this cluster is no standby", advice="give the --address of the standby")


def finish(site: Site, role: ClusterRole) -> None:
    """Let a sealed standby serve, or complete that, and drop its journal. Raises ZkvError."""
    change_role(site.client, RoleKind.SERVING, role.epoch)
    drop_tables(site.client, lambda name: name == TABLE)


class Promotion:
    """One promotion. The constructor only reads, and waits until a planned switch has saved its last point.

    With `at_once`, no further point is read. `last` is the last point of a planned switch, or None.
    """

    def __init__(
        self, site: Site, role: ClusterRole, source: Source, note: Callable[[str], None], *, at_once: bool
    ) -> None:
        self._site, self._role, self._source, self._note = site, role, source, note
        self._end_s = time.monotonic() + site.timeout_s
        self._is_reachable = True
        self._reads = not at_once
        self.last: Point | None = None
        try:
            switch = self._switch() if self._reads else None
        except StartError as error:
            raise StartError(error.what, advice=f"{error.advice}; {_AT_ONCE}") from error
        except OSError as error:
            note(f"zkv: {source.path} cannot be read: {error.strerror or error}")
            self._is_reachable = self._reads = False
            return
        while switch is not None and not switch.point:
            self._wait("the planned switch has not saved its last point", "repeat `zkv standby switch`")
            switch = self._switch()
        if switch is not None:
            name = next((one for one in self._source.later(switch.time_ms - 1) if one.id == switch.point), None)
            if name is None:
                advice = f"repeat `zkv standby switch`; {_AT_ONCE}"
                raise NotPossible("the last point of the planned switch is missing", advice=advice)
            self.last = self._source.described(name)[0]

    def run(self) -> Promoted:
        """Supersede the follower, apply the remaining points, adopt the location, and serve."""
        for attempt in range(1, _ATTEMPTS + 1):
            standby = Standby(self._site, self._source, self._role.epoch)
            try:
                with standby.reporting():
                    return self._promote(standby)
            except NotPossible, NotServing:
                self._role = role_of(self._site.client)
                if attempt == _ATTEMPTS or self._role.epoch == standby.epoch or self._role.kind is not RoleKind.STANDBY:
                    raise
        raise AssertionError

    def _promote(self, standby: Standby) -> Promoted:
        standby.take()
        standby.report()
        require_point(role_of(self._site.client))
        if self.last is not None:
            self._reach(standby, self.last)
        elif self._reads:
            self._catch_up(standby)
        standby.seal()
        standby.report()
        point_ms = standby.whole.point.name.time_ms
        if self.last is not None:
            self._adopt_planned(self.last)
        has_adopted = self.last is not None or (self._is_reachable and self._adopt(point_ms))
        standby.is_taken = False
        finish(self._site, self._role._replace(epoch=standby.epoch))
        return Promoted(point_ms, self.last is not None, has_adopted)

    def _reach(self, standby: Standby, last: Point) -> None:
        while not has_writes_of(standby.whole.point, last):
            if self._advance(standby):
                continue
            if standby.whole.point.name.time_ms < last.name.time_ms:
                self._note("the last point follows a gap, so the standby reloads")
                standby.load(self._source.latest())
            else:
                self._wait("no point has all writes of the planned switch", "repeat `zkv standby switch`")

    def _catch_up(self, standby: Standby) -> None:
        """Apply the points that the location has by now. A source that still saves does not prolong that."""
        try:
            later = self._source.later(standby.whole.point.name.time_ms)
            while later and standby.whole.point.name.time_ms < later[-1].time_ms:
                if not self._advance(standby):
                    self._note(f"zkv: the points until {shown_time(later[-1].time_ms)} follow a gap, and are left out")
                    return
        except WrongKey as error:
            raise WrongKey(error.what, advice=f"{error.advice}; {_AT_ONCE}") from error
        except (OSError, InvalidRequest, NotPossible) as error:
            self._note(f"zkv: the next point is left out: {error}")
            standby.take()

    def _advance(self, standby: Standby) -> bool:
        present, source = standby.whole.point, self._source
        name = source.child(present.name) or source.successor(present, source.later(present.name.time_ms))
        if name is not None:
            standby.apply(name)
        return name is not None

    def _switch(self) -> Switch | None:
        files, _ = _briefly(partial(self._source.location.store.children, ""))
        return switch_of(cluster_name(self._source.cluster), switches_in(files), claims_in(files))

    def _claim(self, point_ms: int) -> Claim:
        return Claim(point_ms, is_firm=True, cluster=cluster_name(self._site.client.shard_map().cluster))

    def _adopt_planned(self, last: Point) -> None:
        """Claim the location, and then read its marks. So this sees an `undo` or another standby, or they see this."""
        location, claim = self._source.location, self._claim(last.name.time_ms)
        _briefly(partial(write_mark, location, claim))
        files, _ = _briefly(partial(location.store.children, ""))
        claims = claims_in(files)
        switch = switch_of(cluster_name(self._source.cluster), switches_in(files), claims)
        rivals = [one.cluster for one in claims if one.is_firm and one.after_ms >= claim.after_ms]
        if switch is None or switch.point != last.name.id:
            what, advice = "the planned switch was undone or repeated", "this cluster stays a standby"
        elif rival := next((one for one in rivals if one != claim.cluster), ""):
            what, advice = f"cluster {rival} has taken over", f"follow it by --cluster; if it is lost, {_AT_ONCE}"
        else:
            return
        location.delete(file_of(claim))
        raise NotPossible(what, advice=advice)

    def _adopt(self, point_ms: int) -> bool:
        try:
            _briefly(partial(write_mark, self._source.location, self._claim(point_ms)))
        except (OSError, StartError) as error:
            self._note(f"zkv: {self._source.path} cannot be written: {error}")
            return False
        return True

    def _wait(self, what: str, advice: str) -> None:
        if time.monotonic() > self._end_s:
            raise NotPossible(what, advice=f"{advice}; {_AT_ONCE}")
        time.sleep(_POLL_S)


def _briefly[T](call: Callable[[], T]) -> T:
    def waiting(waited_s: float) -> None:
        if waited_s > _LOCATION_S:
            raise OSError(errno.ETIMEDOUT, f"no reply in {_LOCATION_S:g} s")

    return call_interruptibly(call, waiting)
