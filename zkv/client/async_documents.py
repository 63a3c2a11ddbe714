"""Documents for asyncio: `await client.documents("shop").users.insert_one({"name": "ada"})`. See `documents`."""

import asyncio
from collections.abc import AsyncIterator, Awaitable, Callable, Coroutine, Generator, Sequence
from functools import partial
from typing import Any, Concatenate, ParamSpec, Self, TypeVar

from zkv.client.async_metering import run_metered
from zkv.client.async_transaction import awaitable
from zkv.client.documents import (
    Collection,
    CollectionAttributes,
    Database,
    Document,
    DocumentCursor,
    Scope,
    like,
    strict,
    timed_out,
)
from zkv.client.runners import AsyncAsk, submit
from zkv.client.shared_methods import twin_of
from zkv.client.transaction import attempts_of
from zkv.client.unawaited_writes import awaited_before_commit
from zkv.core.client.durations import Duration
from zkv.core.client.steps import Steps
from zkv.core.client.transactions.transaction import require_awaited
from zkv.documents.methods import CollectionMethods, CursorReader, Projection, QueryBuilder, SortSpec, Spec
from zkv.documents.store.layout.collection import Namespace
from zkv.documents.store.transactions.transaction import DocumentTransaction

P = ParamSpec("P")
T = TypeVar("T")


async def run(ask: AsyncAsk, steps: Steps[T]) -> T:
    """Run the steps of an operation on documents in time slices, so that other tasks run, and return its result."""
    return await run_metered(steps, partial(submit, ask))


async def _run(scope: Scope[AsyncAsk], steps: Steps[T]) -> T:
    async with scope.running:
        return await run(scope.ask, scope.within(steps))


async def _commit(scope: Scope[AsyncAsk], transaction: DocumentTransaction) -> None:
    async with scope.running:
        require_awaited(scope.unawaited)
        await run(scope.ask, transaction.commit())


@twin_of(Database)
class AsyncDatabase:
    """A Database for asyncio."""

    def __init__(self, scope: Scope[AsyncAsk], name: str) -> None:
        self._scope = scope
        self.name = name

    def __getattr__(self, name: str) -> "AsyncCollection":
        if name.startswith("_"):
            raise AttributeError(f"use database[{name!r}] for a collection with this name")
        return self[name]

    def __getitem__(self, name: str) -> "AsyncCollection":
        return AsyncCollection(self._scope, Namespace(self.name, name))

    @strict
    async def list_collection_names(self) -> list[str]:
        return [one["name"] for one in await _run(self._scope, self._scope.store().list_collections(self.name))]

    @strict
    async def create_collection(self, name: str, *, sharded: bool = False) -> "AsyncCollection":
        await _run(self._scope, self._scope.store().create_collection(Namespace(self.name, name), is_sharded=sharded))
        return self[name]

    @strict
    async def drop_collection(self, name: str) -> None:
        await self[name].drop()

    async def transact(self, change: "Callable[[AsyncDatabase], Awaitable[T]]", *, timeout_s: Duration = 5.0) -> T:
        attempts = attempts_of(change, timeout_s)
        transaction = None
        for pause_s in attempts.pauses():
            await asyncio.sleep(pause_s)
            scope, transaction = self._scope.begin(attempts, transaction)
            scope = scope._replace(running=asyncio.Lock(), unawaited=[])
            try:
                with attempts.repeating(transaction.is_conflict):
                    result = await awaitable(change(AsyncDatabase(scope, self.name)))
                    await _commit(scope, transaction)
                    return result
            finally:
                if transaction.repeated is not None:
                    await run(scope.ask, transaction.repeated.release())
        raise timed_out(transaction)


def _awaited(
    source: Callable[Concatenate[CollectionMethods, P], Steps[T]],
) -> Callable[Concatenate["AsyncCollection", P], Coroutine[Any, Any, T]]:
    async def method(self: "AsyncCollection", /, *args: P.args, **kwargs: P.kwargs) -> T:
        return await _run(self._scope, source(self._methods, *args, **kwargs))

    return like(source, method)


def _write(
    source: Callable[Concatenate[CollectionMethods, P], Steps[T]],
) -> Callable[Concatenate["AsyncCollection", P], Coroutine[Any, Any, T]]:
    return awaited_before_commit("collection", lambda collection, *_: collection._scope.unawaited)(_awaited(source))


@twin_of(Collection)
class AsyncCollection(CollectionAttributes[AsyncAsk]):
    """A Collection for asyncio. The results of `find` and `aggregate` are read with `async for`; others are awaited."""

    insert_one = _write(CollectionMethods.insert_one)
    insert_many = _write(CollectionMethods.insert_many)
    find_one = _awaited(CollectionMethods.find_one)
    update_one = _write(CollectionMethods.update_one)
    update_many = _write(CollectionMethods.update_many)
    replace_one = _write(CollectionMethods.replace_one)
    delete_one = _write(CollectionMethods.delete_one)
    delete_many = _write(CollectionMethods.delete_many)
    find_one_and_update = _write(CollectionMethods.find_one_and_update)
    find_one_and_delete = _write(CollectionMethods.find_one_and_delete)
    count_documents = _awaited(CollectionMethods.count_documents)
    distinct = _awaited(CollectionMethods.distinct)
    create_index = _awaited(CollectionMethods.create_index)
    drop_index = _awaited(CollectionMethods.drop_index)
    index_information = _awaited(CollectionMethods.index_information)
    drop = _awaited(CollectionMethods.drop)

    @strict
    def find(
        self,
        filter: Spec | None = None,
        projection: Projection = None,
        *,
        sort: SortSpec | None = None,
        skip: int = 0,
        limit: int = 0,
        hint: str | Spec | None = None,
    ) -> "AsyncFoundDocuments":
        options = {"sort": sort, "skip": skip, "limit": limit, "hint": hint}
        return AsyncFoundDocuments(self._scope, self._methods, filter, projection, **options)

    @strict
    def aggregate(self, pipeline: Sequence[Spec]) -> "AsyncDocumentCursor":
        return AsyncDocumentCursor(self._scope, CursorReader(lambda: self._methods.aggregate(pipeline)))


@twin_of(DocumentCursor)
class AsyncDocumentCursor:
    """A DocumentCursor for asyncio. `await cursor` begins its query or pipeline, and returns the cursor."""

    def __init__(self, scope: Scope[AsyncAsk], reader: CursorReader) -> None:
        self._scope = scope.in_this_process()
        self._reader = reader

    async def to_list(self) -> list[Document]:
        return [document async for document in self]

    async def close(self) -> None:
        self._reader.close()

    aclose = close  # for `contextlib.aclosing`

    def __await__(self) -> Generator[Any, None, Self]:
        yield from _run(self._scope, self._reader.open()).__await__()
        return self

    def __aiter__(self) -> AsyncIterator[Document]:
        return self

    async def __anext__(self) -> Document:
        while (steps := self._reader.next_read()) is not None:
            with self._reader:
                await _run(self._scope, steps)
        if (document := self._reader.take()) is None:
            raise StopAsyncIteration
        return document


class AsyncFoundDocuments(QueryBuilder, AsyncDocumentCursor):
    """FoundDocuments for asyncio."""

    def __init__(self, scope: Scope[AsyncAsk], methods: CollectionMethods, *query: Any, **options: Any) -> None:
        QueryBuilder.__init__(self, methods, query, options)
        AsyncDocumentCursor.__init__(self, scope, CursorReader(self._query.begin))
