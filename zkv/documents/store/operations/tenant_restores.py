"""Restores one tenant of a backup while its app goes on serving (rule 107).

The rows are written under a new ID, which no tenant row has. A garbage mark covers them, and counts once the lease of
the restore has expired. One commit, the *switch*, deletes that mark, gives the tenant row the new ID, names the
collections, and drops the tenant that had the name.
"""

from collections.abc import Sequence
from contextlib import suppress
from typing import Final, NamedTuple, cast

from zkv.core.apps.queues.settings import Surroundings
from zkv.core.apps.tasks import tenant_jobs
from zkv.core.apps.tasks.of_tenants.successors import Successor
from zkv.core.apps.tenants import directory
from zkv.core.apps.tenants.tenant import Tenant
from zkv.core.client.steps import Pause
from zkv.core.formats import apps, collection_ids, tenants, upkeep
from zkv.core.shard.atomic_batch import AtomicOperation
from zkv.core.shard.commands import Delete, Put, PutIf
from zkv.core.shard.key_layout import Row
from zkv.documents.store.catalogue import due_records
from zkv.documents.store.catalogue.catalogue import index_rows, random_bytes, read_rows
from zkv.documents.store.catalogue.leases import Lease
from zkv.documents.store.catalogue.placements import record_names
from zkv.documents.store.catalogue.state import StoreState, attempts
from zkv.documents.store.layout import keys as k
from zkv.documents.store.layout import limits, requests
from zkv.documents.store.layout.buckets import bucket_prefixes
from zkv.documents.store.layout.collection import Collection, Namespace, encode_name_row
from zkv.documents.store.layout.requests import Steps
from zkv.documents.store.operations.collection_restores import SavedCollection, SavedTenant
from zkv.documents.store.operations.tenant_drops import delete_remains, removal
from zkv.errors import NotPossible, TableExists, ZkvError

_LOCKED_S: Final = 0.01
_LEASE_NAME_BYTES: Final = 12


class Loading(NamedTuple):
    """What the tenants of one app share while a restore writes them: above all, one lease with this `name`."""

    state: StoreState
    around: Surroundings
    app: str
    name: bytes
    lease: Lease


def new_loading(state: StoreState, around: Surroundings, app: str) -> Loading:
    """Prepare a restore of tenants into this app. Nothing is written yet."""
    name = random_bytes(state.environment(), _LEASE_NAME_BYTES).hex().encode()
    return Loading(state, around, app, name, Lease(state, name, prefix=upkeep.lease_key(app)))


class TenantRestore:
    """The steps that restore one saved tenant under the name `name`. The cluster must support tenants.

    The caller runs `begin`. It writes each row of the backup under its `new_key`, passes the tenant's jobs to
    `write_jobs`, and renews the lease meanwhile. It then runs `finish`, or `abandon` after any error.
    """

    def __init__(self, loading: Loading, saved: SavedTenant, name: str) -> None:
        self.saved = saved
        self.target = Tenant(loading.app, name)
        self._loading = loading
        self._id = directory.new_record(loading.around).id
        self._prefix = tenants.data_prefix(self.target.partition, self._id)
        self._mark = upkeep.garbage_key(self.target.partition, self._id)
        self._mark_version = 0
        self._moves = {one.collection.id: (one, self._moved(one)) for one in saved.collections}

    def _moved(self, saved: SavedCollection) -> Collection:
        old, uuid = saved.collection, random_bytes(self._loading.state.environment(), 16)
        new_id = collection_ids.new_id_in(self._prefix, uuid)
        new = old._replace(
            namespace=Namespace(self.target.database, old.namespace.collection),
            id=new_id,
            uuid=uuid,
            prefixes=bucket_prefixes(new_id, is_sharded=False),
            indexes=saved.ready_indexes,
            versions=(0,),
            name_versions=(),
        )
        return new.with_roots() if old.has_roots else new

    def begin(self) -> Steps[None]:
        """Write the lease and the garbage mark. The table must exist."""
        yield from self._loading.lease.renew()
        yield from directory.announce(self.target.app)
        roots = [Put(key, b"") for _, new in self._moves.values() if new.has_roots for key in new.root_marks]
        outcome = yield from _written([Put(self._mark, self._loading.name), *roots])
        self._mark_version = cast(int, outcome.results[0])

    def new_key(self, key: bytes, *, with_results: bool = False) -> bytes | None:
        """The key under which to write a row with the saved tenant's prefix, or None if it is not to be restored."""
        if with_results and key.startswith(self.saved.prefix + apps.RESULT):
            return self._prefix + key.removeprefix(self.saved.prefix)
        move = self._moves.get(collection_ids.id_of(key))
        return None if move is None else move[0].moved_key(key, move[1].id)

    def write_jobs(self, rows: Sequence[tuple[bytes, bytes, int]]) -> Steps[None]:
        """Write saved rows of the tenant's jobs, each with its TTL or 0. No worker takes them before the switch."""
        app, around = self.target.app, self._loading.around
        return tenant_jobs.write_copies(app, self.target.name, self._id, rows, around, self.saved.moment.wall_ms)

    def finish(self, *, replaces: bool, holds_jobs: bool | None = None) -> Steps[bool]:
        """Commit the switch, and return whether the tenant holds its jobs. By default, only a copy does.

        Raises TableExists if a tenant has the name and `replaces` is false, and NotPossible if the lease has expired.
        """
        collections = [new for _, new in self._moves.values()]
        names = {k.name_key(*new.namespace): encode_name_row(new) for new in collections}
        yield from record_names(self.target.app, [new.namespace.collection for new in collections])
        also: list[AtomicOperation] = [Delete(self._mark, self._mark_version)]
        for new in collections:
            also += [*index_rows(new), *due_records.of_restored(new)]
        for _ in attempts():
            rows = yield from read_rows([self.target.key, self._mark])
            present, mark = rows[self.target.key], rows[self._mark]
            if mark is None or mark.version != self._mark_version:
                what = f"the restore of the tenant {self.target.name!r} was silent for too long, and lost its rows"
                raise NotPossible(what, advice="repeat the command", effect="none")
            if present is not None and not replaces:
                raise exists_already(self.target.app, self.target.name)
            holds = self.saved.record.holds_jobs or (self._holds(present) if holds_jobs is None else holds_jobs)
            record = tenants.Record(self._id, self.saved.record.created_ms, holds, holds and self._is_marked(present))
            ticks = yield from self._take_over(present)
            if (yield from switch(self.target, present, record, names, [*also, *ticks])):
                break
        with suppress(ZkvError):  # the tenant is restored, and workers do both by themselves
            if not holds:
                yield from tenant_jobs.wake_workers(self.target.partition)
            if present is not None:
                yield from self._delete(tenants.decode_record(present.value).id)
        return holds

    def _take_over(self, present: Row | None) -> Steps[list[AtomicOperation]]:
        """If the tenant replaces itself, copy its rate limits, and return the operations for its undone ticks."""
        if present is None or not self._is_saved(present):
            return []
        successor = Successor(self.target, self._id, self.saved.moment, self._loading.around)
        yield from successor.take_windows(tenants.decode_record(present.value).id)
        return (yield from successor.undone_ticks())

    def _is_marked(self, present: Row | None) -> bool:
        """Under its own name, a tenant keeps its mark. If it replaces itself, a release since the backup counts."""
        if present is not None and self._is_saved(present):
            return tenants.decode_record(present.value).is_copy
        return self.saved.record.is_copy or self.target.name != self.saved.name

    def _holds(self, present: Row | None) -> bool:
        return present is None or not self._is_saved(present) or tenants.decode_record(present.value).holds_jobs

    def _is_saved(self, present: Row) -> bool:
        """A restore keeps the time of creation. So that time shows whether the present tenant is the saved one."""
        has_its_name = (self.target.app, self.target.name) == (self.saved.app, self.saved.name)
        return has_its_name and tenants.decode_record(present.value).created_ms == self.saved.record.created_ms

    def abandon(self) -> Steps[None]:
        """Make the written rows garbage, unless a switch with an unknown outcome has committed.

        The mark is written even if a sweeper has deleted it, because rows can have arrived afterwards.
        """
        if not self._mark_version:
            return
        yield from _written([PutIf(self._mark, b"", self._mark_version)])  # from now on, no switch commits
        present = (yield from read_rows([self.target.key]))[self.target.key]
        if present is None or tenants.decode_record(present.value).id != self._id:
            yield from _written([Put(self._mark, b"")])
            yield from self._delete(self._id)

    def _delete(self, tenant_id: str) -> Steps[None]:
        return delete_remains(self.target.partition, tenant_id, limits.TENANT_DROP_REQUESTS)


def switch(
    tenant: Tenant,
    present: Row | None,
    record: tenants.Record,
    names: dict[bytes, bytes],
    also: Sequence[AtomicOperation] = (),
) -> Steps[bool]:
    """Commit the tenant row, these name rows and `also`, and drop the tenant of the `present` tenant row.

    Returns False if a condition has failed, as after a change of that tenant's names.
    """
    removed = [] if present is None else (yield from removal(tenant, tenants.decode_record(present.value).id))
    reused = {one.key: one.version for one in removed if isinstance(one, Delete) and one.key in names}
    operations = [
        *[
            one for one in removed if not (isinstance(one, Delete) and one.key in reused)
        ],  # its range check must be first
        PutIf(tenant.key, tenants.encode_record(record), 0 if present is None else present.version),
        *[PutIf(key, value, reused.get(key, 0)) for key, value in names.items()],
        *also,
    ]
    return (yield from _written(operations)).failed is None


def exists_already(app: str, name: str) -> TableExists:
    """The refusal to replace a tenant unasked."""
    advice = "--replace replaces its documents and jobs, and --as gives another name"
    return TableExists(f"app {app} has a tenant {name!r} already", advice=advice, effect="none")


def _written(operations: Sequence[AtomicOperation]) -> Steps[requests.Outcome]:
    """Send a write until no transaction holds one of its rows."""
    for _ in attempts():
        outcome = yield from requests.written(operations, in_parts=True)
        if outcome.failed != requests.LOCKED:
            break
        yield Pause(_LOCKED_S)
    return outcome
