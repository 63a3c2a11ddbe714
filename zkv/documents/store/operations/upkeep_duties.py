"""The background work of a MongoDB gateway for all databases, or of a worker for its app.

One process at a time holds the lease of an app. Only that one serves the records of the app's tenants, and a worker
without it does nothing. The lease only saves work: each step has conditions of its own. The collections outside of
tenants have no records of due work, so a round checks a limited number of them in turn.
"""

from collections.abc import Callable
from contextlib import suppress
from functools import partial
from typing import Final, NamedTuple

from zkv.core.formats import apps, tenants, upkeep
from zkv.core.shardmap.partitioner import after_prefix
from zkv.documents.store.catalogue.catalogue import read_rows
from zkv.documents.store.catalogue.leases import Lease
from zkv.documents.store.catalogue.rotation import Rotation
from zkv.documents.store.catalogue.state import StoreState
from zkv.documents.store.index_builds.text_forms import finished_protocol
from zkv.documents.store.layout import limits, requests
from zkv.documents.store.layout.keys import CATALOGUE_NAMES, name_key
from zkv.documents.store.layout.parallel import each
from zkv.documents.store.layout.requests import Steps
from zkv.documents.store.operations import housekeeping, tenant_upkeep
from zkv.documents.store.operations.database_garbage import DatabaseGarbage
from zkv.documents.store.operations.expiry_schedule import ExpirySchedule
from zkv.documents.store.operations.ttl_indexes import collections_with_ttl
from zkv.errors import NoSuchTable, OutOfDiskSpace

_EXPIRY_LANES: Final = 8  # duties that share the partitions, so that their round trips overlap


class Duty(NamedTuple):
    """One kind of work, which `what` names in an error. `run` does a round, and returns True if more is due at once."""

    what: str
    run: Callable[[], Steps[object]]


class Upkeep:
    """What one process remembers between its rounds. Without an `app`, it serves all databases.

    The caller repeats each of the `duties` in a loop of its own, so that a slow or failing one delays no other.
    """

    def __init__(self, state: StoreState, app: str | None) -> None:
        self._state = state
        self._app = app
        self._leases: dict[str, Lease] = {}
        self._is_on_duty = app is None
        self._partitions: list[str] = []  # of the apps that have tenants, and whose leases this process has
        self._with_tenants: list[str] = []
        self._renewed: set[str] = set()  # partitions
        self._finished = 0  # the protocol for which they were renewed
        names = CATALOGUE_NAMES if app is None else name_key(app, "")
        schedule = ExpirySchedule(names)
        builds, outputs = Rotation(limits.TIDIED_COLLECTIONS, names), Rotation(limits.TIDIED_COLLECTIONS, names)
        collect = partial(housekeeping.collect_garbage, state, outputs)
        shared: list[tuple[str, Callable[[], Steps[object]]]] = [
            ("delete expired documents", partial(schedule.run_round, state)),
            ("finish an index build", partial(housekeeping.finish_builds, state, builds, renews=app is None)),
            ("delete what was dropped", collect if app is None else DatabaseGarbage(state, app).collect),
        ]
        self.duties = [
            Duty("hold the lease on the upkeep of an app", self._hold_leases),
            *[Duty(what, partial(self._if_on_duty, run)) for what, run in shared],
            *[Duty("delete expired documents of tenants", partial(self._expire, n)) for n in range(_EXPIRY_LANES)],
            Duty("clean up in tenants", self._finish_work),
        ]
        if app is None:
            self.duties.append(Duty("rebuild an index of a tenant", self._renew))

    def round(self) -> Steps[None]:
        """Run each duty once, in their order."""
        yield from each([duty.run() for duty in self.duties])

    def close(self) -> Steps[None]:
        """Release the leases, so that another process goes on in its next round."""
        for lease in self._leases.values():
            yield from lease.release()

    def _hold_leases(self) -> Steps[None]:
        with_tenants = self._with_tenants = yield from apps_with_tenants(self._app)
        held: list[str] = []
        try:
            yield from each([self._hold(app, held) for app in (with_tenants if self._app is None else [self._app])])
        finally:
            self._is_on_duty = self._app is None or bool(held)
            self._partitions = [one for app in held if app in with_tenants for one in apps.partitions(app)]

    def _hold(self, app: str, held: list[str]) -> Steps[None]:
        lease = self._leases.setdefault(app, Lease(self._state, upkeep.lease_key(app), prefix=b""))
        with suppress(NoSuchTable):
            try:
                is_held = yield from lease.keep()
            except OutOfDiskSpace:  # this work frees space
                is_held = True
            held += [app] if is_held else []

    def _if_on_duty(self, run: Callable[[], Steps[object]]) -> Steps[None]:
        if self._is_on_duty:
            yield from run()

    def _expire(self, lane: int) -> Steps[bool]:
        own = self._partitions[lane::_EXPIRY_LANES]
        return bool(own) and (yield from tenant_upkeep.expire_due(self._state, own))

    def _finish_work(self) -> Steps[None]:
        yield from tenant_upkeep.finish_work(self._state, self._partitions, renews=self._app is None)

    def _renew(self) -> Steps[None]:
        """Rebuild the indexes that an older library has built. No worker does that.

        A new gateway can have brought a newer library, so it looks once at all collections. Later indexes have records.
        It looks again when an upgrade is finished.
        """
        if self._with_tenants and (finished := (yield from finished_protocol())) > self._finished:
            self._finished, self._renewed = finished, set()
        partitions = [one for app in self._with_tenants for one in apps.partitions(app)]
        unseen = [one for one in partitions if one not in self._renewed]
        yield from each([tenant_upkeep.renew_recorded(self._state, partitions), *map(self._renew_in, unseen)])

    def _renew_in(self, partition: str) -> Steps[None]:
        rotation = Rotation(limits.READ_ROWS, tenants.catalogue_prefix(partition) + b"n")
        while partition not in self._renewed:
            yield from housekeeping.finish_builds(self._state, rotation)
            if rotation.is_at_start:
                self._renewed.add(partition)


def apps_with_tenants(app: str | None = None) -> Steps[list[str]]:
    """List the apps that have had a tenant, among all or only this one."""
    if app is not None:
        key = upkeep.app_key(app)
        return [] if (yield from read_rows([key]))[key] is None else [app]
    found: list[str] = []
    start, end = upkeep.APPS_WITH_TENANTS, after_prefix(upkeep.APPS_WITH_TENANTS)
    with suppress(NoSuchTable):
        while True:
            page = yield from requests.first_page(start, end, limit=limits.FIRST_PAGE_ROWS)
            found += [name for key, _, _ in page.rows if (name := upkeep.app_in(key))]
            if page.position is None:
                break
            start = page.rows[-1][0].partition(b"\0")[0] + b"\1"  # an app can have any number of records of names
    return found


def without_upkeep() -> Steps[list[str]]:
    """Name the collections with TTL indexes whose app has no holder of its lease. APP:* stands for those of tenants."""
    shared, with_tenants = (yield from collections_with_ttl()), (yield from apps_with_tenants())
    keys = {name: upkeep.lease_key(name) for name in [*(one.database for one in shared), *with_tenants]}
    leases = yield from requests.read_many_rows(list(keys.values()), limits.READ_ROWS)
    names = [str(one) for one in shared if leases[keys[one.database]] is None]
    for app in with_tenants:
        if leases[keys[app]] is None and (yield from tenant_upkeep.has_expiry_records(app)):
            names.append(f"{app}{tenants.SEPARATOR}*")
    return names
