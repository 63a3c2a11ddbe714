"""Typed collections of the asyncio client. Their methods are defined in `methods`."""

from collections.abc import AsyncIterator, Callable, Coroutine, Generator, Sequence
from functools import partial
from typing import Any, Concatenate, Self, overload

from zkv.client.documents.aio import AsyncCollection, AsyncDocumentCursor, _by_id_first, _run, _within
from zkv.client.documents.blocking import Scope, like, strict
from zkv.client.documents.searches import AsyncSearchResults, with_text
from zkv.client.documents.watchers import AsyncWatcher, checked_timeout
from zkv.client.models.blocking import FoundModels, PipelineResults, TypedCollection
from zkv.client.models.indexes import Indexes
from zkv.client.models.methods import Declaration, ModelMethods, TypedAttributes, require_no_options
from zkv.client.models.searches import of_models
from zkv.client.models.values import Times
from zkv.client.models.watching import watch_models
from zkv.client.runners import AsyncAsk
from zkv.client.shared_methods import twin_of
from zkv.client.transactions.aio import AsyncTransaction
from zkv.client.unawaited_writes import awaited_before_commit
from zkv.core.client.durations import Duration
from zkv.core.client.steps import Steps
from zkv.documents.methods import CollationSpec, CursorReader, QueryBuilder, SortSpec, Spec
from zkv.documents.store.layout.collection import Namespace
from zkv.documents.store.reading.paging import Page


def _awaited[M, **P, T](
    source: Callable[Concatenate[ModelMethods[M], P], Steps[T]],
) -> Callable[Concatenate["AsyncTypedCollection[M]", P], Coroutine[Any, Any, T]]:
    async def method(self: "AsyncTypedCollection[M]", /, *args: P.args, **kwargs: P.kwargs) -> T:
        return await _run(self._scope, source(self._methods, *args, **kwargs))

    return like(source, method)


def _unawaited(collection: "AsyncTypedCollection[Any]", *_: object) -> list[str] | None:
    buffer = collection._scope.buffer
    return None if buffer is None else buffer.unawaited


def _write[M, **P, T](
    source: Callable[Concatenate[ModelMethods[M], P], Steps[T]],
) -> Callable[Concatenate["AsyncTypedCollection[M]", P], Coroutine[Any, Any, T]]:
    return awaited_before_commit("collection", _unawaited)(_awaited(source))


@twin_of(TypedCollection)
class AsyncTypedCollection[M](TypedAttributes[AsyncAsk, M]):
    """A TypedCollection for asyncio."""

    insert_one = _write(ModelMethods[M].insert_one)
    insert_many = _write(ModelMethods[M].insert_many)
    find_one = _awaited(ModelMethods[M].find_one)
    find_one = _by_id_first(find_one)
    update_one = _write(ModelMethods[M].update_one)
    update_many = _write(ModelMethods[M].update_many)
    replace_one = _write(ModelMethods[M].replace_one)
    delete_one = _write(ModelMethods[M].delete_one)
    delete_many = _write(ModelMethods[M].delete_many)
    bulk_write = _write(ModelMethods[M].bulk_write)
    find_one_and_update = _write(ModelMethods[M].find_one_and_update)
    find_one_and_delete = _write(ModelMethods[M].find_one_and_delete)
    count_documents = _awaited(ModelMethods[M].count_documents)
    distinct = _awaited(ModelMethods[M].distinct)
    ensure_indexes = _write(ModelMethods[M].ensure_indexes)
    drop = _write(ModelMethods[M].drop)

    @property
    def raw(self) -> AsyncCollection:
        """This collection with dicts and stored names, for projections, joins and migrations."""
        return AsyncCollection(self._scope.raw(self._declared.raw_types), self._declared.namespace)

    def within(self, txn: AsyncTransaction) -> "AsyncTypedCollection[M]":
        return AsyncTypedCollection(_within(self._scope, txn), self._declared)

    @overload
    def aggregate(
        self, pipeline: Sequence[Spec], *, into: None = None, collation: CollationSpec = None
    ) -> "AsyncPipelineResults[dict[str, Any]]": ...
    @overload
    def aggregate[T](
        self, pipeline: Sequence[Spec], *, into: type[T], collation: CollationSpec = None
    ) -> "AsyncPipelineResults[T]": ...
    @strict
    def aggregate(
        self, pipeline: Sequence[Spec], *, into: type[Any] | None = None, collation: CollationSpec = None
    ) -> "AsyncPipelineResults[Any]":
        reader, convert = self._pipeline(pipeline, into, collation)
        return AsyncPipelineResults(AsyncDocumentCursor(self._scope, reader), convert)

    @strict
    async def watch(self, *, after: str | None = None, timeout_s: Duration | None = None) -> AsyncWatcher[M]:
        time_s = checked_timeout(timeout_s, is_in_transaction=self._scope.buffer is not None)
        return AsyncWatcher(
            await _run(self._scope, watch_models(self._methods, after)), time_s, partial(_run, self._scope)
        )

    @strict
    def find(
        self,
        filter: Spec | None = None,
        *,
        sort: SortSpec | None = None,
        skip: int = 0,
        limit: int = 0,
        hint: str | Spec | None = None,
        collation: CollationSpec = None,
    ) -> "AsyncFoundModels[M]":
        options = {"sort": sort, "skip": skip, "limit": limit, "hint": hint, "collation": collation}
        return AsyncFoundModels(self._scope, self._declared, filter, **options)

    @strict
    def search(self, text: str, filter: Spec | None = None, *, skip: int = 0, limit: int = 0) -> AsyncSearchResults[M]:
        search = of_models(self._scope, self._declared, with_text(text, filter))
        return AsyncSearchResults(partial(_run, self._scope.in_this_process()), search, {"skip": skip, "limit": limit})


@twin_of(PipelineResults)
class AsyncPipelineResults[T]:
    """PipelineResults for asyncio. The pipeline begins when the cursor is awaited or iterated."""

    def __init__(self, documents: AsyncDocumentCursor, convert: Callable[[dict[str, Any]], T]) -> None:
        self._documents, self._convert = documents, convert

    async def to_list(self) -> list[T]:
        found: list[T] = []
        async for first in self:
            found += [first, *map(self._convert, self._documents._buffered())]
        return found

    async def explain(self) -> dict[str, Any]:
        return await self._documents.explain()

    async def close(self) -> None:
        await self._documents.close()

    aclose = close  # for `contextlib.aclosing`

    def __await__(self) -> Generator[Any, None, Self]:
        yield from self._documents.__await__()
        return self

    def __aiter__(self) -> AsyncIterator[T]:
        return self

    async def __anext__(self) -> T:
        return self._convert(await anext(self._documents))


@twin_of(FoundModels)
class AsyncFoundModels[M](QueryBuilder, AsyncPipelineResults[M]):
    """FoundModels for asyncio."""

    def __init__(self, scope: Scope[AsyncAsk], declared: Declaration[M], filter: Spec | None, **options: Any) -> None:
        self._methods = ModelMethods(scope, declared)
        QueryBuilder.__init__(self, self._methods.find, [filter], options)
        documents = AsyncDocumentCursor(scope, CursorReader(self._query.begin))
        AsyncPipelineResults.__init__(self, documents, declared.mapping.read)

    async def page(self, size: int, *, after: str | None = None) -> Page[M]:
        return await _run(self._documents._scope, self._query.page(self._methods.page, size, after))


class AsyncCollectionOpener(AsyncCollection):
    """A CollectionOpener for asyncio."""

    @overload
    def __call__(
        self, name: str, model: None = None, *, indexes: Indexes = (), times: Times = "exact", tag: str | None = None
    ) -> AsyncCollection: ...
    @overload
    def __call__[M](
        self, name: str, model: type[M], *, indexes: Indexes = (), times: Times = "exact", tag: str | None = None
    ) -> AsyncTypedCollection[M]: ...
    def __call__[M](
        self,
        name: str,
        model: type[M] | None = None,
        *,
        indexes: Indexes = (),
        times: Times = "exact",
        tag: str | None = None,
    ) -> AsyncCollection | AsyncTypedCollection[M]:
        """Return the collection with this name. It is typed if it has a model."""
        namespace = Namespace(self._namespace.database, name)
        if model is None:
            require_no_options(indexes, times, tag)
            return AsyncCollection(self._scope, namespace)
        return AsyncTypedCollection(self._scope, Declaration(self._scope, namespace, model, indexes, times, tag))
