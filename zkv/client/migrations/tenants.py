"""Migrates the tenants of an app, at a cost that follows their documents.

A small collection is read by one scan, migrated in memory by the usual steps, and stored by one transaction. Many
tenants do that side by side, and share their round trips. If the collection is large, or a writer interferes, that
attempt has no effect, and the collection is migrated as a shared one is. So a run stores no position (rule 89).
"""

from collections.abc import Callable, Mapping, Sequence
from typing import Any, Final

from zkv.client.migrations.collections import CollectionRun
from zkv.client.migrations.declarations import DeclaredCollection
from zkv.client.migrations.report import TENANTS, MigrationFinding, MigrationReport, Progress, add_all, add_tenant
from zkv.client.tenants.context import Resumed
from zkv.core.apps.memoize.deletion import drop_results_of_tenant
from zkv.core.apps.tenants import directory
from zkv.core.apps.tenants.tenant import KnownTenants, Tenant
from zkv.core.client import operations as ops
from zkv.core.client.concurrent_steps import concurrently
from zkv.core.client.request import Request
from zkv.core.client.scan import Scan
from zkv.core.client.steps import Pause, Steps, result_of
from zkv.core.formats import apps, tenants, upkeep
from zkv.documents.collation.scopes import steps_through
from zkv.documents.errors import Code, DocumentError
from zkv.documents.store.document_store import DocumentStore
from zkv.documents.store.layout.collection import Namespace
from zkv.documents.store.reading.intercepted_requests import with_answers
from zkv.errors import Conflict, NoSuchTable, NoSuchTenant, ZkvError

TENANTS_AT_ONCE = 32  # with more, a writer is more likely to interfere
_MEMORY_BYTES_MAX: Final = 4 * 1024 * 1024  # of one transaction


class TenantsRun:
    """Migrates or checks tenants, and adds their findings to the report. `names` has those of the covered IDs."""

    def __init__(
        self,
        store: DocumentStore,
        app: str,
        collections: Mapping[str, DeclaredCollection],
        report: MigrationReport,
        progress: Progress,
        *,
        prune: bool,
    ) -> None:
        self.store, self.app, self.report, self.progress, self.prune = store, app, report, progress, prune
        self.collections = {name: one for name, one in collections.items() if one.per_tenant}
        self.names: dict[str, str] = {}

    def migrate_all(self) -> Steps[None]:
        """Cover each tenant that exists throughout."""
        listed = (yield from directory.listed(self.app)) if (yield from self._has_had_tenants()) else []
        for start in range(0, len(listed), TENANTS_AT_ONCE):
            some = listed[start : start + TENANTS_AT_ONCE]
            yield from self._migrate([Tenant(self.app, one.name, one.record.id) for one in some])
            self.progress(TENANTS, start + len(some), len(listed))

    def migrate_one(self, name: str) -> Steps[None]:
        """Cover one tenant. Raises NoSuchTenant."""
        tenant = Tenant(self.app, name)
        try:
            yield from tenant.read(KnownTenants())
        except NoSuchTable:
            raise tenant.missing() from None
        yield from self._migrate([tenant])
        if not self.names:
            raise tenant.missing()

    def drop_results(self) -> Steps[None]:
        """Drop the cached results of the covered tenants. They can be computed from the documents of any tenant."""
        covered = [Tenant(self.app, name, id) for id, name in self.names.items()]
        for start in range(0, len(covered), TENANTS_AT_ONCE):
            some = covered[start : start + TENANTS_AT_ONCE]
            errors = yield from concurrently([_without_pauses(_drop_results(one)) for one in some])
            for tenant, first_error in zip(some, errors, strict=True):
                if first_error is not None and (error := (yield from _drop_results(tenant))) is not None:
                    finding = MigrationFinding("failed", self.app, "cached results are left", detail=error.what)
                    add_tenant(self.report, tenant.name, MigrationReport(is_check=False, problems=[finding]))

    def _has_had_tenants(self) -> Steps[bool]:
        try:
            return (yield ops.get(upkeep.app_key(self.app), table=apps.TABLE)) is not None
        except NoSuchTable:
            return False

    def _migrate(self, some: Sequence[Tenant]) -> Steps[None]:
        runs = [_TenantRun(self, tenant) for tenant in some]
        yield from concurrently([inside(self.app, one.tenant, _without_pauses(one.begin())) for one in runs])
        for run in runs:
            yield from inside(self.app, run.tenant, run.finish())
        present = yield from concurrently([_without_pauses(one.present_id()) for one in runs])
        for run, id in zip(runs, present, strict=True):
            if id == run.tenant.id:
                self.names[id] = run.tenant.name
                self.report.tenants += 1
                add_tenant(self.report, run.tenant.name, run.report)
            elif id:  # a restore has replaced it, probably by older documents
                yield from self._migrate([Tenant(self.app, run.tenant.name, id)])


class _TenantRun:
    """The work on one tenant. Its first error ends that work, and becomes a problem in its own `report`."""

    def __init__(self, whole: TenantsRun, tenant: Tenant) -> None:
        self.tenant = tenant
        self.report = MigrationReport(whole.report.is_check)
        self._whole = whole
        self._store = whole.store.in_tenant(tenant)
        self._left: list[Namespace] = []  # for `finish`
        self._has_failed = False

    def begin(self) -> Steps[None]:
        """Do what needs few requests and no waiting."""
        try:
            for name in self._whole.collections:
                namespace = Namespace(self.tenant.database, name)
                if not (yield from self._migrate_at_once(namespace)):
                    self._left.append(namespace)
        except ZkvError as error:
            self._fail(error)

    def finish(self) -> Steps[None]:
        """Do the rest, in the order of the shared collections."""
        whole = self._whole
        runs: list[CollectionRun] = []

        def progress(name: str, read: int, total: int) -> None:
            whole.progress(f"{self.tenant.database}.{name}", read, total)

        if self._has_failed:
            return
        try:
            for namespace in self._left:
                if (yield from self._store.current(namespace)) is not None:
                    runs.append(run := self._run_of(self._store, namespace, self.report))
                    yield from run.documents(progress, prune=whole.prune)
            for run in runs:
                yield from run.indexes(prune=whole.prune)
        except ZkvError as error:
            self._fail(error)

    def present_id(self) -> Steps[str]:
        """After a problem, read the ID that the name has now, since a drop can cause any error. "": it has none."""
        if self.report.problems:
            try:
                return (yield from Tenant(self.tenant.app, self.tenant.name).read(KnownTenants())).record.id
            except NoSuchTenant:
                return ""
            except ZkvError:
                pass
        return self.tenant.id

    def _run_of(self, store: DocumentStore, namespace: Namespace, report: MigrationReport) -> CollectionRun:
        return CollectionRun(store, namespace, self._whole.collections[namespace.collection], report)

    def _migrate_at_once(self, namespace: Namespace) -> Steps[bool]:
        """Migrate a small collection by one transaction. Returns False if that has had no effect.

        An absent collection needs nothing, because its first write creates it with its indexes.
        """
        transaction, report = self._store.begin_transaction(), MigrationReport(self.report.is_check)
        transaction.count_memory = _require_small
        run = self._run_of(transaction.store, namespace, report)

        def all_steps() -> Steps[None]:
            yield from run.documents(lambda *_: None, prune=self._whole.prune)
            yield from run.indexes(prune=self._whole.prune)

        try:
            collection = yield from transaction.within(transaction.store.current(namespace))
            if collection is None:
                return True
            if not collection.is_in_one_shard or not all(one.is_ready for one in collection.indexes):
                return False
            if not (yield from transaction.load(collection.prefixes[0])):
                return False
            yield from transaction.within(all_steps())
            if transaction.changes_rows:
                yield from transaction.commit()
        except Conflict, DocumentError:
            return False
        add_all(self.report, report)
        return True

    def _fail(self, error: ZkvError) -> None:
        self._has_failed = True
        what = f"the migration has stopped with {type(error).__name__}"
        self.report.problems.append(MigrationFinding("failed", self.tenant.app, what, detail=error.what))


def _drop_results(tenant: Tenant) -> Steps[ZkvError | None]:
    """A computation that has begun has a claim. So one empty page shows that none can store an old result."""
    prefix = tenants.data_prefix(tenant.partition, tenant.id)
    results = tenants.moved_to(prefix, tenant.app, apps.results_prefix(tenant.app))
    request = Scan(apps.TABLE, prefix=results, limit=1, headers=True).next_request()
    assert request is not None
    try:
        page = yield from result_of(request)
        if page.rows or page.position is not None:
            yield from drop_results_of_tenant(prefix)
    except ZkvError as error:
        return error
    return None


def inside[T](app: str, tenant: Tenant | None, steps: Steps[T]) -> Steps[T]:
    """Run the steps, and so the program's functions that they call, in this tenant or in none."""
    block = Resumed(app, tenant)

    def resume(send: Callable[[Any], Request[Any]], answer: object) -> Request[Any]:
        with block:
            return send(answer)

    try:
        return (yield from steps_through(resume, steps))
    finally:
        block.end()


def _without_pauses[T](steps: Steps[T]) -> Steps[T]:
    """Raise Conflict in the steps where they would wait, because all other tenants would wait too."""

    def answer_to(request: Request[Any]) -> Steps[Any]:
        if isinstance(request, Pause):
            raise Conflict("another write has interfered")
        return (yield request)

    return with_answers(steps, answer_to)


def _require_small(size: int) -> None:
    if size > _MEMORY_BYTES_MAX:
        raise DocumentError("the collection is too large for one transaction", Code.ExceededMemoryLimit)
