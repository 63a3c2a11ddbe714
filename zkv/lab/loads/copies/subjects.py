"""The collections of the load of copies, and all that changes them. Their store has no copies."""

from collections.abc import Awaitable, Callable, Sequence
from typing import Final

from zkv.backup.format import Content, Rows
from zkv.backup.tenant_saving import save_tenant
from zkv.client.aio import AsyncClient
from zkv.client.documents.aio import AsyncCollection, AsyncDatabase, run
from zkv.client.documents.blocking import Scope, new_store
from zkv.client.queues.blocking import surroundings
from zkv.client.runners import AsyncAsk
from zkv.client.transactions.aio import AsyncTransaction
from zkv.core.apps.tenants.tenant import Tenant
from zkv.core.formats import tenants
from zkv.documents.errors import Code, DocumentError
from zkv.documents.migrations import Migration, migrate_documents
from zkv.documents.store.document_store import DocumentStore
from zkv.documents.store.layout import keys
from zkv.documents.store.layout.collection import Collection, Namespace
from zkv.documents.store.layout.requests import Steps
from zkv.documents.store.operations.collection_restores import SavedCatalogue
from zkv.documents.store.operations.tenant_restores import TenantRestore
from zkv.lab.loads.copies.timeline import Timeline, documents_of
from zkv.lab.loads.load import persist

PLAIN: Final = "plain"
SHARDED: Final = "sharded"
CUT: Final = "cut"
OF_TENANT: Final = "tenant's"
_TENANT: Final = "acme"
_NEW_FIELD: Final = Migration("mark", {"mark": {"$exists": False}}, lambda document: document | {"mark": 1})

Saved = Sequence[tuple[bytes, bytes]]  # rows


class Subject:
    """One collection. While it `is_busy`, one caller changes its documents, so its `timeline` knows their order.

    A replacement is repeated until it succeeds. Requests of unknown effect then fail the check of the index rows.
    """

    def __init__(self, client: AsyncClient, database: str, kind: str) -> None:
        self.kind = kind
        self.namespace = Namespace(database, kind.removesuffix("'s"))
        self.timeline = Timeline(f"the {kind} collection")
        self.is_busy = False
        self._client = client
        self._store = new_store()

    def handle(self, store: DocumentStore) -> AsyncCollection:
        """Return the collection for one call through this store."""
        return AsyncDatabase(Scope(self._client.ask, lambda: store), self.namespace.database)[self.namespace.collection]

    async def current(self) -> Collection | None:
        """Read the present definition of the collection."""
        return await self._run(self._store.current(self.namespace))

    async def write_next(self, txn: AsyncTransaction) -> None:
        """Write the last state of the timeline, or the next one if the collection has that."""
        own, last = self.handle(self._store).within(txn), self.timeline.states[-1]
        assert last is not None
        stored = {one["_id"]: one async for one in own.find({}, {"mark": 0})}
        if stored == {one["_id"]: one for one in documents_of(last)}:
            self.timeline.begin(last + 1)
        wanted = {one["_id"]: one for one in documents_of(self.timeline.states[-1])}
        for id in stored.keys() - wanted.keys():
            await own.delete_one({"_id": id})
        for id, document in wanted.items():
            if stored.get(id) != document:
                await own.replace_one({"_id": id}, document, upsert=True)

    async def create(self, state: int) -> None:
        """Create the absent collection in this state."""
        await persist(self._create_empty)
        self.timeline.begin(state)
        await self._advance()

    async def replace(self, state: int, *, renames: bool) -> None:
        """Drop the collection or rename it, and create it anew in this state."""
        self.timeline.begin(None)
        await persist(self._rename if renames else self._drop)
        self.timeline.acknowledge()
        await self.create(state)

    async def restore(self) -> None:
        """Save the collection, change it, and restore it in its place."""
        await self._advance()
        state, rows = self.timeline.states[-1], await persist(self._save)
        catalogue = SavedCatalogue()
        catalogue.add(rows)
        await self._advance()
        self.timeline.begin(state)
        await persist(lambda: self._load(catalogue, rows))
        self.timeline.acknowledge()

    async def migrate(self) -> None:
        """Add a field to the documents that lack it. No query shows that field."""
        await self._run(migrate_documents(self._store, self.namespace, [_NEW_FIELD], dict, lambda _: None, writes=True))

    async def change_index(self, field: str, *, creates: bool) -> None:
        """Create or drop an index."""
        own = self.handle(self._store)
        await _unless_done(lambda: own.create_index(field) if creates else own.drop_index(f"{field}_1"))

    async def _run[T](self, steps: Steps[T]) -> T:
        return await run(self._client.ask, steps)

    async def _advance(self) -> None:
        await persist(lambda: self._client.transact(self.write_next))
        self.timeline.acknowledge()

    async def _create_empty(self) -> None:
        steps = self._store.create_collection(self.namespace, is_sharded=self.kind == SHARDED)
        await _unless_done(lambda: self._run(steps))

    async def _drop(self) -> None:
        await self._run(self._store.drop_collection(self.namespace))

    async def _rename(self) -> None:
        target = self.namespace._replace(collection=f"former {self.namespace.collection}")
        await _unless_done(lambda: self._run(self._store.rename_collection(self.namespace, target, drop_target=True)))

    async def _save(self) -> Saved:
        collection = await self.current()
        assert collection is not None
        prefixes = keys.name_key(*self.namespace), collection.id
        return [row for prefix in prefixes async for row in self._client.scan(prefix=prefix, table=keys.TABLE)]

    async def _load(self, catalogue: SavedCatalogue, rows: Saved) -> None:
        restore = self._store.restore_of(catalogue.find(self.namespace), self.namespace)
        await self._run(restore.begin())
        await self._write(restore.new_key, rows)
        await self._run(restore.finish(replaces=True))

    async def _write(self, new_key: Callable[[bytes], bytes | None], rows: Saved) -> None:
        await self._client.mput({new: value for key, value in rows if (new := new_key(key))}, table=keys.TABLE)


class TenantSubject(Subject):
    """A tenant's collection. Drops and restores concern the whole tenant."""

    def __init__(self, client: AsyncClient, app: str) -> None:
        super().__init__(client, tenants.database_of(app, _TENANT), OF_TENANT)
        self._app = client.app(app)

    def handle(self, store: DocumentStore) -> AsyncCollection:
        """Return the collection for one call, which binds the tenant that has the name then."""
        scope = Scope[AsyncAsk](self._client.ask, lambda: store, tenant=Tenant(self._app.name, _TENANT))
        return AsyncDatabase(scope, self.namespace.database)[self.namespace.collection]

    async def _create_empty(self) -> None:
        await self._app.tenants.create(_TENANT)
        await super()._create_empty()

    async def _drop(self) -> None:
        await self._app.tenants.drop(_TENANT)

    async def _save(self) -> Saved:
        pieces: list[Content] = []
        await self._run(save_tenant(Tenant(self._app.name, _TENANT), pieces.append))
        return [(row.key, row.value) for piece in pieces if isinstance(piece, Rows) for row in piece.rows]

    async def _load(self, catalogue: SavedCatalogue, rows: Saved) -> None:
        loading = self._store.loading(self._app.name, surroundings())
        restore = TenantRestore(loading, catalogue.find_tenant(self._app.name, _TENANT), _TENANT)
        await self._run(restore.begin())
        await self._write(restore.new_key, rows)
        await self._run(restore.finish(replaces=True))


async def _unless_done(call: Callable[[], Awaitable[object]]) -> None:
    """Run a command whose effect an earlier attempt may have had."""
    try:
        await call()
    except DocumentError as error:
        if error.code not in (Code.NamespaceExists, Code.NamespaceNotFound, Code.IndexNotFound):
            raise
