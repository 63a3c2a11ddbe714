"""Documents for asyncio: `await client.documents("shop").users.insert_one({"name": "ada"})`. See `blocking`."""

import asyncio
from collections.abc import AsyncIterator, Awaitable, Callable, Coroutine, Generator, Iterator, Sequence
from functools import partial, wraps
from operator import attrgetter
from typing import TYPE_CHECKING, Any, Concatenate, Self, cast

from zkv.client.documents.async_metering import run_metered
from zkv.client.documents.blocking import (
    Collection,
    CollectionAttributes,
    Database,
    Document,
    DocumentCursor,
    Scope,
    like,
    require_kind,
    strict,
)
from zkv.client.documents.searches import AsyncSearchResults, of_dicts, with_text
from zkv.client.documents.watchers import AsyncWatcher, checked_timeout
from zkv.client.own_writes import RUNS, own_writes
from zkv.client.runners import AsyncAsk, run_async, submit
from zkv.client.shared_methods import twin_of
from zkv.client.tenants.context import in_tenants_of_call
from zkv.client.tracing import is_on
from zkv.client.transactions.aio import AsyncTransaction, transact
from zkv.client.transactions.blocking import require_no_generator
from zkv.client.transactions.plain_reads import note_plain_read
from zkv.client.unawaited_writes import awaited_before_commit
from zkv.core.client.durations import Duration
from zkv.core.client.steps import Steps
from zkv.core.client.transactions.hot_rows import of_kind
from zkv.core.formats.tenant_spellings import stored_database
from zkv.documents.methods import (
    CollationSpec,
    CollectionMethods,
    CursorReader,
    Projection,
    QueryBuilder,
    SortSpec,
    Spec,
)
from zkv.documents.store.layout.collection import Namespace
from zkv.documents.store.layout.exact_bson import TOGETHER_BYTES
from zkv.documents.store.reading.paging import Page
from zkv.errors import AccessDeniedError, ZkvError

if TYPE_CHECKING:
    from zkv.client.models.aio import AsyncCollectionOpener, AsyncTypedCollection


async def run[T](ask: AsyncAsk, steps: Steps[T], timeout_s: Duration | None = None) -> T:
    """Run the steps of an operation on documents in time slices, so that other tasks run, and return its result."""
    return await run_metered(steps, partial(submit, own_writes(ask) if RUNS.get() else ask, timeout_s=timeout_s))


async def _run[T](scope: Scope[AsyncAsk], steps: Steps[T]) -> T:
    if scope.call is not None:
        with scope.call.span():
            return await _run(scope._replace(call=None), steps)
    try:
        if scope.run_joined is not None:
            return cast(T, await scope.run_joined(steps))
        if not RUNS.get():
            return await run(scope.ask, steps)
        with scope.noting_reads():
            return await run(scope.ask, steps)
    except AccessDeniedError:
        scope.client_store().access_denied()
        raise


class _InOrder:
    """Runs the operations on the documents of a transaction, and its commit, one after the other."""

    def __init__(self) -> None:
        self._running = asyncio.Lock()

    async def run[T](self, ask: AsyncAsk, steps: Steps[T], timeout_s: Duration | None = None) -> T:
        async with self._running:
            return await run(ask, steps, timeout_s)


def _within(scope: Scope[AsyncAsk], txn: AsyncTransaction) -> Scope[AsyncAsk]:
    require_kind(txn, AsyncTransaction)
    if txn._run is run_async:
        txn._run = _InOrder().run
    return scope.within(txn)


def _unawaited(owner: "AsyncDatabase | AsyncCollection", *_: object) -> list[str] | None:
    buffer = owner._scope.buffer
    return None if buffer is None else buffer.unawaited


@twin_of(Database)
class AsyncDatabase:
    """A Database for asyncio."""

    def __init__(self, scope: Scope[AsyncAsk], name: str) -> None:
        self._scope = scope
        self.name = stored_database(name) if isinstance(name, str) else name

    def __getattr__(self, name: str) -> "AsyncCollection":
        if name.startswith("_"):
            raise AttributeError(f"use database[{name!r}] for a collection with this name")
        return self[name]

    def __getitem__(self, name: str) -> "AsyncCollection":
        return AsyncCollection(self._scope, Namespace(self.name, name))

    @property
    def collection(self) -> "AsyncCollectionOpener":
        """Opens a collection as `App.collection` does: `database.collection("orders", Order, indexes=["email"])`."""
        from zkv.client.models.aio import AsyncCollectionOpener

        return AsyncCollectionOpener(self._scope, Namespace(self.name, "collection"))

    @strict
    async def list_collection_names(self) -> list[str]:
        return [one["name"] for one in await _run(self._scope, self._scope.store().list_collections(self.name))]

    @awaited_before_commit("database", _unawaited)
    @strict
    async def create_collection(self, name: str, *, sharded: bool = False) -> "AsyncCollection":
        await _run(self._scope, self._scope.store().create_collection(Namespace(self.name, name), is_sharded=sharded))
        return self[name]

    @awaited_before_commit("database", _unawaited)
    @strict
    async def drop_collection(self, name: str) -> None:
        await self[name].drop()

    def within(self, txn: AsyncTransaction) -> "AsyncDatabase":
        return AsyncDatabase(_within(self._scope, txn), self.name)

    @in_tenants_of_call
    async def transact[T](self, change: "Callable[[AsyncDatabase], Awaitable[T]]", *, timeout_s: Duration = 5.0) -> T:
        self._scope.require_no_transaction()
        require_no_generator(change)

        def attempt(txn: AsyncTransaction) -> Awaitable[T]:
            txn._timeout_s = None  # each request has the client's timeout
            return change(self.within(txn))

        return await transact(self._scope.ask, of_kind(attempt, change), timeout_s, self._scope.client_store().hot_rows)


def _awaited[**P, T](
    source: Callable[Concatenate[CollectionMethods, P], Steps[T]],
) -> Callable[Concatenate["AsyncCollection", P], Coroutine[Any, Any, T]]:
    steps_of: Callable[[CollectionMethods], Callable[P, Steps[T]]] = attrgetter(source.__name__)

    async def method(self: "AsyncCollection", /, *args: P.args, **kwargs: P.kwargs) -> T:
        return await _run(self._scope, steps_of(self._methods)(*args, **kwargs))

    return like(source, method)


def _write[**P, T](
    source: Callable[Concatenate[CollectionMethods, P], Steps[T]],
) -> Callable[Concatenate["AsyncCollection", P], Coroutine[Any, Any, T]]:
    return awaited_before_commit("collection", _unawaited)(_awaited(source))


def _by_id_first[F: Callable[..., Any]](general: F) -> F:
    """Let `find_one` try `_id_read`. Its general steps continue also for a document that needs time slices."""

    @wraps(general)
    async def find_one(
        self: "AsyncCollection | AsyncTypedCollection[Any]", *args: Any, _in_span: bool = False, **kwargs: Any
    ) -> Any:
        if kwargs or len(args) != 1 or (read := self._id_read(args[0])) is None:
            return await general(self, *args, **kwargs)
        if is_on() and not _in_span:
            with self._traced_call("find_one").span():
                return await find_one(self, *args, _in_span=True)
        if RUNS.get():
            note_plain_read(self._scope.ask, read._collection.namespace)
        outcome: Any
        try:
            outcome = await self._scope.ask(read.request)
        except ZkvError as error:
            outcome = error
        else:
            batch = read.checked_batch(outcome)
            if batch is not None and (not batch or len(batch[0]) <= TOGETHER_BYTES):
                return self._found(batch[0]) if batch else None
        return await _run(self._scope, read.continued(self._methods.find_one(*args), outcome))

    return cast(F, find_one)


@twin_of(Collection)
class AsyncCollection(CollectionAttributes[AsyncAsk]):
    """A Collection for asyncio. Await each method except `find`, `search` and `aggregate`, which return cursors."""

    insert_one = _write(CollectionMethods.insert_one)
    insert_many = _write(CollectionMethods.insert_many)
    find_one = _by_id_first(_awaited(CollectionMethods.find_one))
    update_one = _write(CollectionMethods.update_one)
    update_many = _write(CollectionMethods.update_many)
    replace_one = _write(CollectionMethods.replace_one)
    delete_one = _write(CollectionMethods.delete_one)
    delete_many = _write(CollectionMethods.delete_many)
    bulk_write = _write(CollectionMethods.bulk_write)
    find_one_and_update = _write(CollectionMethods.find_one_and_update)
    find_one_and_delete = _write(CollectionMethods.find_one_and_delete)
    count_documents = _awaited(CollectionMethods.count_documents)
    distinct = _awaited(CollectionMethods.distinct)
    create_index = _write(CollectionMethods.create_index)
    drop_index = _write(CollectionMethods.drop_index)
    index_information = _awaited(CollectionMethods.index_information)
    drop = _write(CollectionMethods.drop)

    def within(self, txn: AsyncTransaction) -> "AsyncCollection":
        return AsyncCollection(_within(self._scope, txn), self._namespace, self._methods_in)

    @strict
    async def watch(self, *, after: str | None = None, timeout_s: Duration | None = None) -> AsyncWatcher[Document]:
        time_s = checked_timeout(timeout_s, is_in_transaction=self._scope.buffer is not None)
        return AsyncWatcher(await _run(self._scope, self._methods.watch(after)), time_s, partial(_run, self._scope))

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
        collation: CollationSpec = None,
    ) -> "AsyncFoundDocuments":
        options = {"sort": sort, "skip": skip, "limit": limit, "hint": hint, "collation": collation}
        return AsyncFoundDocuments(self._scope, self._methods, filter, projection, **options)

    @strict
    def search(
        self, text: str, filter: Spec | None = None, projection: Projection = None, *, skip: int = 0, limit: int = 0
    ) -> AsyncSearchResults[Document]:
        search = of_dicts(self._methods, self._scope.types, with_text(text, filter), projection)
        return AsyncSearchResults(partial(_run, self._scope.in_this_process()), search, {"skip": skip, "limit": limit})

    @strict
    def aggregate(self, pipeline: Sequence[Spec], *, collation: CollationSpec = None) -> "AsyncDocumentCursor":
        return AsyncDocumentCursor(self._scope, self._pipeline_reader(pipeline, collation))


@twin_of(DocumentCursor)
class AsyncDocumentCursor:
    """A DocumentCursor for asyncio. `await cursor` begins its query or pipeline, and returns the cursor."""

    def __init__(self, scope: Scope[AsyncAsk], reader: CursorReader) -> None:
        self._scope = scope.in_this_process()
        self._reader = reader

    async def to_list(self) -> list[Document]:
        found: list[Document] = []
        async for first in self:
            found += [first, *self._reader.take_all()]
        return found

    async def explain(self) -> Document:
        return await _run(self._scope, self._reader.explain())

    async def close(self) -> None:
        self._reader.close()

    aclose = close  # for `contextlib.aclosing`

    def __await__(self) -> Generator[Any, None, Self]:
        yield from _run(self._scope, self._reader.open()).__await__()
        return self

    def _buffered(self) -> Iterator[Document]:
        return iter(self._reader.take, None)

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
        QueryBuilder.__init__(self, methods.find, query, options)
        AsyncDocumentCursor.__init__(self, scope, CursorReader(self._query.begin, scope.types))
        self._methods = methods

    async def page(self, size: int, *, after: str | None = None) -> Page[Document]:
        """Return one page and the token for the next, as `FoundDocuments.page` does."""
        return await _run(self._scope, self._query.page(self._methods.page, size, after))
