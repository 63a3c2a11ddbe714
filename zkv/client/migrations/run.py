"""The steps of `app.migrate()`: placements, documents, cached results, indexes, the tenants, and then schedules.

The documents come before the indexes, because a migration can remove the duplicates that a unique index would refuse.
"""

from zkv.client.migrations.collections import CollectionRun
from zkv.client.migrations.declarations import Declarations, DeclaredCollection
from zkv.client.migrations.placements import PlacementsRun
from zkv.client.migrations.queues import Tasks, migrate_queues
from zkv.client.migrations.refusals import refused_declaration
from zkv.client.migrations.report import MigrationReport, Progress
from zkv.client.migrations.templates import store_template
from zkv.client.migrations.tenants import TenantsRun, inside
from zkv.client.tenants.context import TenantName, name_text
from zkv.client.transactions.plain_writes import refuse_plain_write
from zkv.client.transactions.same_cluster import AnyAsk
from zkv.core.apps.memoize.deletion import drop_results_of_app
from zkv.core.apps.memoize.groupings import record_groupings, sweep
from zkv.core.client.concurrent_steps import concurrently
from zkv.core.client.steps import Steps
from zkv.core.formats import apps
from zkv.documents.store.document_store import DocumentStore
from zkv.documents.store.layout.collection import Namespace


def migrate(
    ask: AnyAsk,
    store: DocumentStore,
    declared: Declarations,
    tasks: Tasks,
    progress: Progress | None,
    *,
    check: bool,
    prune: bool,
    tenant: "TenantName | None" = None,
) -> Steps[MigrationReport]:
    """Make the cluster match the code as far as possible, or with `check` only compare the two.

    `ask` only identifies the cluster, in whose transactions a migration is refused.
    """
    if not check:
        refuse_plain_write(ask)
    app, report, collections = tasks.name, MigrationReport(check), declared.collections()
    progress = progress or (lambda *_: None)
    placements = PlacementsRun(store, app, report, changes=not check and tenant is None)
    misplaced = yield from placements.misplaced(declared.per_tenant)
    for name in misplaced:
        collections.pop(name, None)
    for name in list(collections) if check else ():  # also if no tenant has the collection yet
        if problem := refused_declaration(name, collections[name]):
            report.problems.append(problem)
            del collections[name]
    # Before the tenants are listed, so that a collection that this run misses begins with the new declarations.
    for name in sorted(declared.per_tenant.keys() - misplaced) if not check and tenant is None else ():
        one = collections.get(name, DeclaredCollection())
        yield from store_template(store, Namespace(app, name), one, prune=prune)
    of_tenants = TenantsRun(store, app, collections, report, progress, prune=prune)
    if not check:  # before any results are dropped, so that those which replace them have the groups
        yield from record_groupings(declared.groupings, replaces=prune and tenant is None)
    if tenant is None:
        shared = {name: one for name, one in collections.items() if not one.per_tenant}
        runs = [CollectionRun(store, Namespace(app, name), one, report) for name, one in shared.items()]
        yield from inside(app, None, _migrate_shared(app, runs, declared, progress, check=check, prune=prune))
        yield from of_tenants.migrate_all()
    else:
        yield from of_tenants.migrate_one(name_text(tenant))
    if report.tenants and not check:  # shared results can be computed from the documents of tenants
        yield from of_tenants.drop_results()
        yield from drop_results_of_app(app)
    if not check:  # few results are left to scan, so this spares the next invalidation a long sweep
        yield from concurrently([sweep(apps.TABLE, key, one) for key, one in declared.groupings.items()])
    yield from migrate_queues(tasks, report, of_tenants.names, prune=prune, with_shared=tenant is None)
    return report


def _migrate_shared(
    app: str, runs: list[CollectionRun], declared: Declarations, progress: Progress, *, check: bool, prune: bool
) -> Steps[None]:
    for collection in runs:
        yield from collection.documents(progress, prune=prune)
    if not check:
        # Also if no document has changed: an earlier run may have been killed after its last one.
        yield from drop_results_of_app(app, declared.groupings if prune else None)
    for collection in runs:
        yield from collection.indexes(prune=prune)
