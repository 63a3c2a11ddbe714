"""What `zkv restore --app` restores beside an app's collections: its views, jobs and cached results.

Its tenants are restored as single ones are. Here, those that the backup lacks are dropped.
"""

from collections.abc import Callable, Collection, Sequence
from contextlib import suppress
from functools import partial

import zkv
from zkv.backup.format import ArchivedRow, ArchivedTable, Content, Rows, rows_in, with_keys
from zkv.backup.queues import pauses_for, saved_clocks
from zkv.backup.tenant_writer import ChosenTenant
from zkv.client.documents import blocking as documents
from zkv.core.apps.queues.rows import name_of
from zkv.core.apps.queues.task_rows import TaskRows
from zkv.core.apps.tasks import holds, pauses
from zkv.core.apps.tasks.inventory import stored_queues
from zkv.core.apps.tenants import directory
from zkv.core.apps.tenants.tenant import Tenant
from zkv.core.formats import apps, tasks, tenants, upkeep
from zkv.core.formats.queues import is_task_worker, pause_key_of
from zkv.core.shardmap.partitioner import after_prefix
from zkv.documents.store.catalogue.name_rules import is_temporary
from zkv.documents.store.catalogue.placements import searched_key
from zkv.documents.store.catalogue.view import View
from zkv.documents.store.layout.collection import Namespace
from zkv.documents.store.operations import tenant_drops
from zkv.documents.store.operations.collection_restores import SavedCatalogue, SavedCollection
from zkv.errors import InvalidRequest, NoSuchTable, NotPossible, TableExists


class SavedApp:
    """The app `saved_name` of a backup, which will get the name `name`. If the names differ, it `is_copy`.

    The check of the backup calls `add` with each piece of the table `documents`, and then `find_collections`.
    """

    def __init__(self, saved_name: str, name: str) -> None:
        self.name = name
        self.is_copy = name != saved_name
        self.has_results = self.has_jobs = False
        self.clocks: list[ArchivedRow] = []
        self.pauses: set[bytes] = set()
        self.queues_of_tenants: set[str] = set()
        self.views: list[View] = []
        self.placements: dict[bytes, bytes] = {}  # the records of `catalogue.placements`, by their new keys
        self.tenants: list[ChosenTenant] = []
        self._saved_name = saved_name
        self._after_digits = apps.app_prefix(saved_name)[apps.DIGITS :]

    def add(self, table: ArchivedTable, piece: Content, *, pauses_all: bool) -> None:
        """Note which kinds of the app's rows the piece has, and the clocks and pauses of its queues."""
        records = upkeep.app_key(self._saved_name)
        for row in piece.rows if isinstance(piece, Rows) else ():
            if row.key.startswith(records) and row.key not in (records, searched_key(self._saved_name)):
                self.placements[upkeep.app_key(self.name) + row.key.removeprefix(records)] = row.value
        jobs = with_keys(piece, partial(self._new_key, results=False))
        self.clocks += saved_clocks(table, jobs)
        self.pauses |= pauses_for(table, jobs, pauses_all=pauses_all or self.is_copy)
        for row in jobs.rows if isinstance(jobs, Rows) else ():
            if row.key.endswith(tasks.TENANTS) and pause_key_of(row.key):
                self.queues_of_tenants.add(name_of(row.key).partition(tasks.QUEUE_PREFIX.encode())[2].decode())
        self.has_jobs |= rows_in(jobs) > 0
        self.has_results |= rows_in(self.moved(piece, results=True)) > 0

    def find_collections(self, catalogue: SavedCatalogue) -> dict[Namespace, SavedCollection]:
        """Return the collections by their new names, and set `views` and `tenants`. Raises InvalidRequest."""
        names, views = catalogue.names_in(self._saved_name)
        for name in catalogue.tenants_of(self._saved_name):
            saved = catalogue.find_tenant(self._saved_name, name)
            self.tenants.append(ChosenTenant(saved, self.name, name, is_with_app=True, holds_jobs=False))
        if not (names or views or self.tenants or self.has_jobs or self.has_results):
            raise InvalidRequest(f"the backup has no collection, job or result of an app {self._saved_name}")
        self.views = [view._replace(namespace=Namespace(self.name, view.namespace.collection)) for view in views]
        return {Namespace(self.name, name.collection): catalogue.find(name) for name in names}

    def moved(self, piece: Content, *, results: bool) -> Content:
        """Return the app's cached results in the piece, or else its other rows, with the keys of its new name.

        The rows of workers are left out: the app has no workers during its restore, and must not seem to have some.
        """
        return with_keys(piece, lambda key: None if is_task_worker(key) else self._new_key(key, results=results))

    def _new_key(self, key: bytes, *, results: bool) -> bytes | None:
        """Of the rows in partitions, only those of schedules belong to no tenant. No lease is restored."""
        if not key.startswith(self._after_digits, apps.DIGITS):
            return None
        if self.is_copy and key == tasks.hold_key(self._saved_name):
            return None
        kind = apps.kind_of(key)
        owner = (kind == apps.LAST_TICK and apps.partition_of(key)) or self._saved_name
        old, new = apps.app_prefix(owner), apps.app_prefix(self.name + owner.removeprefix(self._saved_name))
        is_wanted = key.startswith(old) and kind != tenants.CATALOGUE and (kind == apps.RESULT) == results
        return new + key.removeprefix(old) if is_wanted else None


class AppWriter:
    """Removes what the cluster has under the names of the restored apps, and creates their views."""

    def __init__(self, client: zkv.Client, saved: Sequence[SavedApp]) -> None:
        self._client = client
        self._saved = saved
        self._store = documents.new_store()

    def present(self, *, replace: bool) -> list[str]:
        """Name the apps of which the cluster has something already. Without `replace`, they raise TableExists.

        With it, an app that has workers raises NotPossible.
        """
        there = [app for app in self._saved if self._names(app) or self._has_rows(app) or self._tenants(app)]
        found = [f"the app {app.name}" for app in there]
        if found and not replace:
            advice = "--replace replaces its collections, tenants, jobs and results, and --as gives another name"
            raise TableExists(f"the cluster has {found[0]} already", advice=advice)
        for app in there:
            self._require_no_workers(app)
        return found

    def _require_no_workers(self, app: SavedApp) -> None:
        workers = set()
        for rows in [TaskRows(app.name, queue) for queue in documents.run(self._client.ask, stored_queues(app.name))]:
            for key, _, value in documents.run(self._client.ask, rows.all_rows(rows.workers)):
                worker = rows.decode(key, value, tasks.Worker)
                workers.add(f"process {worker.pid} on {worker.host}")
        if workers:
            what = f"the app {app.name} cannot be replaced while its workers run: {', '.join(sorted(workers))}"
            advice = "stop the app and its workers; a killed worker counts until its lease has expired"
            raise NotPossible(what, advice=advice, effect="none")

    def clear(self, restored: Collection[Namespace], renew: Callable[[], None]) -> None:
        """Delete the apps' jobs, results and views, and the collections and tenants that no saved one will replace.

        It calls `renew` often, and keeps the leases in an app's own rows, which the restore of its tenants needs.
        Raises NotPossible before it deletes anything if a worker has started during the restore.
        """
        for app in self._saved:
            self._require_no_workers(app)
        for app in self._saved:
            if self._client.get(upkeep.app_key(app.name), table=apps.TABLE) is not None:
                self._clear_partitions(app, renew)
            prefix, leases = apps.app_prefix(app.name), tenants.catalogue_prefix(app.name)
            for start, end in ((prefix, leases), (after_prefix(leases), after_prefix(prefix))):
                self._client.delete_range(start=start, end=end, table=apps.TABLE)
            for name in self._names(app):
                if name not in restored:
                    documents.run(self._client.ask, self._store.drop_collection(name))

    def _clear_partitions(self, app: SavedApp, renew: Callable[[], None]) -> None:
        for tenant in sorted(self._tenants(app) - {one.name for one in app.tenants}):
            renew()
            documents.run(self._client.ask, tenant_drops.drop(Tenant(app.name, tenant)))
        queues = documents.run(self._client.ask, stored_queues(app.name))
        for partition in apps.partitions(app.name):
            self._client.delete_range(prefix=apps.app_prefix(partition) + apps.LAST_TICK, table=apps.TABLE)
            self._client.mdelete([TaskRows(app.name, one, partition).pause_key for one in queues], table=apps.TABLE)

    def pause_jobs(self, held: Collection[str]) -> None:
        """Let these apps hold their jobs, and give the partitions their pauses, before the switch of any tenant."""
        for app in self._saved:
            if app.name in held:
                documents.run(self._client.ask, holds.hold(app.name))
            for rows in [TaskRows(app.name, queue) for queue in sorted(app.queues_of_tenants)]:
                if rows.pause_key in app.pauses:
                    documents.run(self._client.ask, pauses.pause(rows))
                    documents.run(self._client.ask, pauses.open_to_tenants(rows))

    def restore_placements(self, *, replace: bool) -> None:
        """Write the records that say which collections are per tenant. With `replace`, delete all others."""
        for app in self._saved:
            records = upkeep.app_key(app.name)
            if replace:
                self._client.delete_range(start=records + b"\0", end=after_prefix(records), table=apps.TABLE)
            for key, value in app.placements.items():
                self._client.put(key, value, table=apps.TABLE)

    def create_views(self) -> None:
        """Create the saved views. Raises ZkvError."""
        for app in self._saved:
            for view in app.views:
                documents.run(self._client.ask, self._store.create_collection(view.namespace, view.options))

    def _names(self, app: SavedApp) -> list[Namespace]:
        listed = documents.run(self._client.ask, self._store.list_collections(app.name))
        return [name for one in listed if not is_temporary(name := Namespace(app.name, one["name"]))]

    def _tenants(self, app: SavedApp) -> set[str]:
        with suppress(NoSuchTable):
            return {one.name for one in documents.run(self._client.ask, directory.listed(app.name))}
        return set()

    def _has_rows(self, app: SavedApp) -> bool:
        with suppress(NoSuchTable):
            return any(self._client.scan(prefix=apps.app_prefix(app.name), table=apps.TABLE, limit=1))
        return False
