"""Changes on purpose whether a collection is shared or per tenant, and compares that with a program's declarations.

An adoption leaves both placements in service. The first migration that declares the name as `per_tenant` ends that.
"""

from collections.abc import Mapping
from hashlib import blake2b

from zkv.client.migrations.report import MigrationFinding, MigrationReport
from zkv.core.client.steps import Pause, Steps
from zkv.core.formats import upkeep
from zkv.core.shard.atomic_batch import AtomicOperation, CheckVersion
from zkv.core.shard.commands import Delete
from zkv.documents.store.catalogue import placements
from zkv.documents.store.catalogue.placements import ADOPTED, COPYING, PER_TENANT, Stored, read_stored
from zkv.documents.store.catalogue.reads import read_row, read_rows
from zkv.documents.store.catalogue.templates import template_key
from zkv.documents.store.document_store import DocumentStore
from zkv.documents.store.layout import requests
from zkv.documents.store.layout.collection import Collection, Namespace
from zkv.documents.store.layout.keys import COUNT, DESCRIPTION
from zkv.errors import NotPossible, ZkvError


def read_writes(source: Collection) -> Steps[list[CheckVersion]]:
    """Return conditions that hold until a document of the collection changes."""
    rows = yield from read_rows([root + kind for root in source.roots for kind in (COUNT, DESCRIPTION)])
    return [CheckVersion(key, row.version if row else 0) for key, row in sorted(rows.items())]


def adopted_at(writes: list[CheckVersion]) -> bytes:
    """The record of a complete adoption, whose source was in the state that `read_writes` has returned."""
    return ADOPTED + blake2b(repr([(one.key, one.version) for one in writes]).encode(), digest_size=16).digest()


def record_adoption(namespace: Namespace, value: bytes) -> Steps[None]:
    """Record that an adoption begins or is complete. A repeated one takes no placement out of service or back."""
    while True:
        stored = yield from read_stored(namespace)
        if stored.state == PER_TENANT or (stored.state and value == COPYING) or (yield from stored.change(value)):
            return


def share(namespace: Namespace) -> Steps[None]:
    """Free a name that no tenant has any longer, so that it can be shared. Raises NotPossible."""
    app, name = namespace
    what = f"tenants of app {app} have the collection {name}"
    advice = "stop the programs that declare it as per_tenant, and drop it in each tenant"
    if name in (yield from placements.names_in_tenants(app, is_sample=False)).found:
        raise NotPossible(what, advice=advice, effect="none")
    stored = yield from read_stored(namespace)
    if stored.record is None:
        return
    yield from requests.written([Delete(placements.record_key(app, name))])
    yield Pause(placements.TRUSTED_MS / 1_000)
    if name in (yield from placements.names_in_tenants(app, is_sample=False)).found:
        yield from requests.written([stored._replace(record=None).put(stored.record.value)])
        raise NotPossible(f"{what} again", advice=advice, effect="none")
    yield from requests.written([Delete(template_key(namespace))])  # an import would follow the tenants' models


class PlacementsRun:
    """The first step of a migration. Unless it `changes` them, it only reports on the placements."""

    def __init__(self, store: DocumentStore, app: str, report: MigrationReport, *, changes: bool) -> None:
        self._store, self._app, self._report, self._changes = store, app, report, changes
        self._in_tenants: frozenset[str] | None = None

    def misplaced(self, per_tenant: Mapping[str, bool]) -> Steps[set[str]]:
        """Record these declarations, and return the names that have the other placement. Each is a problem."""
        found = set()
        if self._changes:
            has_tenants, searched = upkeep.app_key(self._app), placements.searched_key(self._app)
            rows = yield from read_rows([has_tenants, searched])
            if rows[has_tenants] is not None and rows[searched] is None:  # it spares a program's call that search
                self._in_tenants = yield from placements.record_all_names(self._app)
        for name, is_per_tenant in list(per_tenant.items()):
            try:
                stored = yield from read_stored(Namespace(self._app, name))
                while is_per_tenant and not (yield from self._make_per_tenant(stored)):
                    stored = yield from read_stored(stored.namespace)
                if not is_per_tenant:
                    yield from self._require_shared(stored)
            except _Misplaced as misplaced:
                error = misplaced.error
                self._report.problems.append(MigrationFinding("placement", name, error.what, detail=error.advice))
                found.add(name)
        return found

    def _require_shared(self, stored: Stored) -> Steps[None]:
        is_taken = stored.shared is None and (stored.record is not None or (yield from self._is_in_tenants(stored)))
        if is_taken or stored.state == PER_TENANT:
            raise _Misplaced(placements.is_per_tenant(stored.namespace))

    def _make_per_tenant(self, stored: Stored) -> Steps[bool]:
        """Return False if another client has changed the rows."""
        if stored.state == PER_TENANT:
            return True
        if stored.shared is None:
            if not self._changes or (yield from read_row(upkeep.app_key(self._app))) is None:
                return True  # an app without tenants can lack the table
            return (yield from stored.change(PER_TENANT))
        if stored.state == COPYING or not (stored.state or (yield from self._is_in_tenants(stored))):
            raise _Misplaced(placements.is_shared(stored.namespace))
        catalogue = self._store._state.catalogue
        source = yield from catalogue.without_view(stored.namespace)
        if source is None:
            raise _Misplaced(placements.is_shared(stored.namespace))
        writes = yield from read_writes(source)
        if stored.state and stored.record is not None and stored.record.value not in (ADOPTED, adopted_at(writes)):
            advice = "stop its writers and repeat `zkv tenants adopt`, or drop it if the tenants' copies are right"
            raise _Misplaced(NotPossible("the shared collection has changed since its adoption", advice=advice))
        also: list[AtomicOperation] = [stored.put(PER_TENANT), *writes]
        # New index rows make the processes that have cached the source read the record.
        if self._changes and not (yield from catalogue.change_indexes(source, source.indexes, also=also)):
            return False
        if self._changes or self._report.is_check:
            what = "refuse programs that declare the adopted collection as shared"
            self._report.steps.append(MigrationFinding("placement", stored.namespace.collection, what))
        return True

    def _is_in_tenants(self, stored: Stored) -> Steps[bool]:
        if (yield from read_row(upkeep.app_key(self._app))) is None:
            return False
        if self._in_tenants is None:
            self._in_tenants = (yield from placements.names_in_tenants(self._app, is_sample=False)).found
        return stored.namespace.collection in self._in_tenants


class _Misplaced(Exception):
    def __init__(self, error: ZkvError) -> None:
        self.error = error
