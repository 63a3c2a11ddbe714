"""Documents for asyncio: `await client.documents("shop").users.insert_one({"name": "ada"})`."""

import asyncio
from collections.abc import AsyncIterator, Awaitable, Callable, Iterable, Sequence
from functools import partial
from typing import TYPE_CHECKING, Any, TypeVar

from zkv.client.async_metering import run_metered
from zkv.client.documents import BATCH_DOCUMENTS, Document, Within
from zkv.client.transaction import pauses
from zkv.core.client.request import Request
from zkv.core.client.steps import Together
from zkv.documents.errors import Code, DocumentError
from zkv.documents.methods import (
    CollectionMethods,
    DeleteResult,
    InsertManyResult,
    InsertOneResult,
    QueryBuilder,
    SortSpec,
    Spec,
    UpdateResult,
)
from zkv.documents.store.bson_codec import decode
from zkv.documents.store.collection import Namespace
from zkv.documents.store.document_store import DocumentStore
from zkv.documents.store.reading.cursors import Cursor
from zkv.documents.store.requests import Steps
from zkv.net import machine

if TYPE_CHECKING:
    from zkv.client.aio import AsyncClient

T = TypeVar("T")


async def run(client: "AsyncClient | Within[AsyncClient]", steps: Steps[T]) -> T:
    """Execute an operation: send each request that it yields, and return its result to it."""
    if isinstance(client, Within):
        async with client.running:
            return await run(client.client, client.transaction.within(steps))
    return await run_metered(steps, partial(_answer, client))


def _answer(client: "AsyncClient", request: Request[Any]) -> Awaitable[Any]:
    if not isinstance(request, Together):
        return client.ask(request)
    return asyncio.gather(*map(client.ask, request.requests), return_exceptions=True)


class AsyncDatabase:
    """See Database."""

    def __init__(self, client: "AsyncClient | Within[AsyncClient]", store: DocumentStore, name: str) -> None:
        self._client = client
        self._store = store
        self.name = name

    def __getattr__(self, name: str) -> "AsyncCollection":
        if name.startswith("_"):
            raise AttributeError(f"use database[{name!r}] for a collection with this name")
        return self[name]

    def __getitem__(self, name: str) -> "AsyncCollection":
        return AsyncCollection(self._client, self._store, Namespace(self.name, name))

    async def list_collection_names(self) -> list[str]:
        """The names of the collections."""
        return [one["name"] for one in await run(self._client, self._store.list_collections(self.name))]

    async def create_collection(self, name: str, *, sharded: bool = False) -> "AsyncCollection":
        """Create a collection. `sharded`: its documents are spread over the shards by the hash of `_id`."""
        await run(self._client, self._store.create_collection(Namespace(self.name, name), is_sharded=sharded))
        return self[name]

    async def drop_collection(self, name: str) -> None:
        """Drop a collection."""
        await self[name].drop()

    async def transact(self, change: "Callable[[AsyncDatabase], Awaitable[T]]", *, timeout_s: float = 5.0) -> T:
        """See Database.transact."""
        if isinstance(self._client, Within):
            raise DocumentError("a transaction cannot have another one within it", Code.IllegalOperation)
        end_s = machine.monotonic_s() + timeout_s
        for pause_s in pauses(lambda: end_s - machine.monotonic_s()):
            await asyncio.sleep(pause_s)
            transaction = self._store.begin_transaction()
            within = Within(self._client, transaction, asyncio.Lock())
            try:
                result = await change(AsyncDatabase(within, transaction.store, self.name))
                async with within.running:
                    await run(self._client, transaction.commit())
            except Exception as error:
                if transaction.is_conflict(error):
                    continue
                raise
            return result
        raise DocumentError("other writes interfered until the timeout", Code.WriteConflict)


class AsyncCollection:
    """See Collection. The results of `find` and `aggregate` are read with `async for`; the others are awaited."""

    def __init__(self, client: "AsyncClient | Within[AsyncClient]", store: DocumentStore, namespace: Namespace) -> None:
        self._client = client
        self._store = store
        self._namespace = namespace
        self._methods = CollectionMethods(store, namespace)

    @property
    def name(self) -> str:
        """See Collection.name."""
        return self._namespace.collection

    async def insert_one(self, document: Spec) -> InsertOneResult:
        """See Collection.insert_one."""
        return await run(self._client, self._methods.insert_one(document))

    async def insert_many(self, documents: Iterable[Spec], *, ordered: bool = True) -> InsertManyResult:
        """See Collection.insert_many."""
        return await run(self._client, self._methods.insert_many(documents, ordered=ordered))

    def find(
        self,
        filter: Spec | None = None,
        projection: Spec | Sequence[str] | None = None,
        *,
        sort: SortSpec | None = None,
        skip: int = 0,
        limit: int = 0,
        hint: str | Spec | None = None,
    ) -> "AsyncFoundDocuments":
        """See Collection.find."""
        return AsyncFoundDocuments(
            self._client, self._methods, filter, projection, sort=sort, skip=skip, limit=limit, hint=hint
        )

    async def find_one(
        self,
        filter: Spec | None = None,
        projection: Spec | Sequence[str] | None = None,
        *,
        sort: SortSpec | None = None,
    ) -> Document | None:
        """See Collection.find_one."""
        return await run(self._client, self._methods.find_one(filter, projection, sort))

    async def update_one(
        self, filter: Spec, update: Spec | Sequence[Spec], *, upsert: bool = False, array_filters: Sequence[Spec] = ()
    ) -> UpdateResult:
        """See Collection.update_one."""
        steps = self._methods.update(filter, update, multi=False, upsert=upsert, array_filters=array_filters)
        return await run(self._client, steps)

    async def update_many(
        self, filter: Spec, update: Spec | Sequence[Spec], *, upsert: bool = False, array_filters: Sequence[Spec] = ()
    ) -> UpdateResult:
        """See Collection.update_many."""
        steps = self._methods.update(filter, update, multi=True, upsert=upsert, array_filters=array_filters)
        return await run(self._client, steps)

    async def replace_one(self, filter: Spec, replacement: Spec, *, upsert: bool = False) -> UpdateResult:
        """See Collection.replace_one."""
        return await run(self._client, self._methods.replace_one(filter, replacement, upsert=upsert))

    async def delete_one(self, filter: Spec) -> DeleteResult:
        """See Collection.delete_one."""
        return await run(self._client, self._methods.delete(filter, limit=1))

    async def delete_many(self, filter: Spec) -> DeleteResult:
        """See Collection.delete_many."""
        return await run(self._client, self._methods.delete(filter, limit=0))

    async def find_one_and_update(
        self,
        filter: Spec,
        update: Spec | Sequence[Spec],
        *,
        sort: SortSpec | None = None,
        upsert: bool = False,
        return_document: bool = False,
    ) -> Document | None:
        """See Collection.find_one_and_update."""
        steps = self._methods.find_one_and_change(filter, sort, update=update, upsert=upsert, new=return_document)
        return await run(self._client, steps)

    async def find_one_and_delete(self, filter: Spec, *, sort: SortSpec | None = None) -> Document | None:
        """See Collection.find_one_and_delete."""
        return await run(self._client, self._methods.find_one_and_change(filter, sort, remove=True))

    async def count_documents(self, filter: Spec, *, skip: int = 0, limit: int = 0) -> int:
        """See Collection.count_documents."""
        return await run(self._client, self._methods.count_documents(filter, skip=skip, limit=limit))

    async def distinct(self, key: str, filter: Spec | None = None) -> list[Any]:
        """See Collection.distinct."""
        return await run(self._client, self._methods.distinct(key, filter))

    def aggregate(self, pipeline: Sequence[Spec]) -> AsyncIterator[Document]:
        """See Collection.aggregate."""
        return _results(self._client, self._methods.aggregate(pipeline))

    async def create_index(self, keys: SortSpec, **options: Any) -> str:
        """See Collection.create_index."""
        return await run(self._client, self._methods.create_index(keys, **options))

    async def drop_index(self, index: SortSpec) -> None:
        """See Collection.drop_index."""
        await run(self._client, self._methods.drop_index(index))

    async def index_information(self) -> dict[str, Document]:
        """See Collection.index_information."""
        return {index["name"]: index for index in await run(self._client, self._methods.list_indexes())}

    async def drop(self) -> None:
        """See Collection.drop."""
        await run(self._client, self._methods.drop())


class AsyncFoundDocuments(QueryBuilder):
    """The documents that a query finds, read in batches."""

    def __init__(
        self, client: "AsyncClient | Within[AsyncClient]", methods: CollectionMethods, *query: Any, **options: Any
    ) -> None:
        super().__init__(methods, query, options)
        self._client = client

    async def to_list(self) -> list[Document]:
        """All documents."""
        return [document async for document in self]

    def __aiter__(self) -> AsyncIterator[Document]:
        return _results(self._client, self.begin())


async def _results(client: "AsyncClient | Within[AsyncClient]", begin: Steps[Cursor]) -> AsyncIterator[Document]:
    cursor = await run(client, begin)
    while not cursor.is_exhausted:
        for content in await run(client, cursor.next_batch(BATCH_DOCUMENTS)):
            yield decode(content)
