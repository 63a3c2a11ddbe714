"""What `zkv restore --app` restores beside an app's collections: its views, jobs and cached results."""

from collections.abc import Collection, Sequence
from contextlib import suppress

from msgspec import structs

import zkv
from zkv.backup.format import ArchivedRow, ArchivedTable, Content, LargePart, Rows, rows_in
from zkv.backup.queues import pauses_for, saved_clocks
from zkv.client import documents
from zkv.core.formats import apps
from zkv.documents.store.catalogue.name_rules import is_temporary
from zkv.documents.store.catalogue.view import View
from zkv.documents.store.layout.collection import Namespace
from zkv.documents.store.operations.collection_restores import SavedCatalogue, SavedCollection
from zkv.errors import InvalidRequest, NoSuchTable, TableExists


class SavedApp:
    """The app `saved_name` of a backup, which will get the name `name`.

    The check of the backup calls `add` with each piece of the table `documents`, and then `find_collections`.
    """

    def __init__(self, saved_name: str, name: str) -> None:
        self.name = name
        self.has_results = self.has_jobs = False
        self.clocks: list[ArchivedRow] = []
        self.pauses: set[bytes] = set()
        self.views: list[View] = []
        self._saved_name = saved_name

    def add(self, table: ArchivedTable, piece: Content, *, pauses_all: bool) -> None:
        """Note which kinds of the app's rows the piece has, and the clocks and pauses of its queues."""
        jobs = self.moved(piece, results=False)
        self.clocks += saved_clocks(table, jobs)
        self.pauses |= pauses_for(table, jobs, pauses_all=pauses_all)
        self.has_jobs |= rows_in(jobs) > 0
        self.has_results |= rows_in(self.moved(piece, results=True)) > 0

    def find_collections(self, catalogue: SavedCatalogue) -> dict[Namespace, SavedCollection]:
        """Return the collections by their new names, and set `views`. Raises InvalidRequest if there is no such app."""
        names, views = catalogue.names_in(self._saved_name)
        if not (names or views or self.has_jobs or self.has_results):
            raise InvalidRequest(f"the backup has no collection, job or result of an app {self._saved_name}")
        self.views = [view._replace(namespace=Namespace(self.name, view.namespace.collection)) for view in views]
        return {Namespace(self.name, name.collection): catalogue.find(name) for name in names}

    def moved(self, piece: Content, *, results: bool) -> Content:
        """Return the app's cached results in the piece, or else its other rows, with the keys of its new name."""
        old, new = apps.app_prefix(self._saved_name), apps.app_prefix(self.name)
        rows = [
            structs.replace(row, key=new + row.key.removeprefix(old))
            for row in (piece.rows if isinstance(piece, Rows) else [piece.row])
            if row.key.startswith(old) and (apps.kind_of(row.key) == apps.RESULT) == results
        ]
        is_part = isinstance(piece, LargePart) and rows
        return structs.replace(piece, row=rows[0]) if is_part else Rows(piece.table, tuple(rows))


class AppWriter:
    """Removes what the cluster has under the names of the restored apps, and creates their views."""

    def __init__(self, client: zkv.Client, saved: Sequence[SavedApp]) -> None:
        self._client = client
        self._saved = saved
        self._store = documents.new_store()

    def present(self, *, replace: bool) -> list[str]:
        """Name the apps of which the cluster has something already. Without `replace`, they raise TableExists."""
        found = [f"the app {app.name}" for app in self._saved if self._names(app) or self._has_rows(app)]
        if found and not replace:
            advice = "--replace replaces its collections, jobs and results, and --as gives another name"
            raise TableExists(f"the cluster has {found[0]} already", advice=advice)
        return found

    def clear(self, restored: Collection[Namespace]) -> None:
        """Delete the apps' jobs, results and views, and the collections that no `restored` one will replace."""
        for app in self._saved:
            self._client.delete_range(prefix=apps.app_prefix(app.name), table=apps.TABLE)
            for name in self._names(app):
                if name not in restored:
                    documents.run(self._client.ask, self._store.drop_collection(name))

    def create_views(self) -> None:
        """Create the saved views. Raises ZkvError."""
        for app in self._saved:
            for view in app.views:
                documents.run(self._client.ask, self._store.create_collection(view.namespace, view.options))

    def _names(self, app: SavedApp) -> list[Namespace]:
        listed = documents.run(self._client.ask, self._store.list_collections(app.name))
        return [name for one in listed if not is_temporary(name := Namespace(app.name, one["name"]))]

    def _has_rows(self, app: SavedApp) -> bool:
        with suppress(NoSuchTable):
            return any(self._client.scan(prefix=apps.app_prefix(app.name), table=apps.TABLE, limit=1))
        return False
