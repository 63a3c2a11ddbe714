"""Typed collections of the synchronous client. Their methods are defined in `methods`."""

from collections.abc import Callable, Iterator, Sequence
from functools import partial
from typing import Any, Concatenate, overload

from zkv.client.documents.blocking import Collection, DocumentCursor, Scope, _by_id_first, _run, _within, like, strict
from zkv.client.documents.searches import SearchResults, with_text
from zkv.client.documents.watchers import Watcher, checked_timeout
from zkv.client.models.indexes import Indexes
from zkv.client.models.methods import Declaration, ModelMethods, TypedAttributes, require_no_options
from zkv.client.models.searches import of_models
from zkv.client.models.values import Times
from zkv.client.models.watching import watch_models
from zkv.client.runners import Ask
from zkv.client.transactions.blocking import Transaction
from zkv.core.client.durations import Duration
from zkv.core.client.steps import Steps
from zkv.documents.methods import CollationSpec, CursorReader, QueryBuilder, SortSpec, Spec
from zkv.documents.store.layout.collection import Namespace
from zkv.documents.store.reading.paging import Page


def _blocking[M, **P, T](
    source: Callable[Concatenate[ModelMethods[M], P], Steps[T]],
) -> Callable[Concatenate["TypedCollection[M]", P], T]:
    def method(self: "TypedCollection[M]", /, *args: P.args, **kwargs: P.kwargs) -> T:
        return _run(self._scope, source(self._methods, *args, **kwargs))

    return like(source, method)


class TypedCollection[M](TypedAttributes[Ask, M]):
    """A collection that takes and returns models. See docs/guides/models.md.

    Filters, updates and sort orders have the names and values of the model. What does not fit it raises CodecError.
    """

    insert_one = _blocking(ModelMethods[M].insert_one)
    insert_many = _blocking(ModelMethods[M].insert_many)
    find_one = _blocking(ModelMethods[M].find_one)
    find_one = _by_id_first(find_one)
    update_one = _blocking(ModelMethods[M].update_one)
    update_many = _blocking(ModelMethods[M].update_many)
    replace_one = _blocking(ModelMethods[M].replace_one)
    delete_one = _blocking(ModelMethods[M].delete_one)
    delete_many = _blocking(ModelMethods[M].delete_many)
    bulk_write = _blocking(ModelMethods[M].bulk_write)
    find_one_and_update = _blocking(ModelMethods[M].find_one_and_update)
    find_one_and_delete = _blocking(ModelMethods[M].find_one_and_delete)
    count_documents = _blocking(ModelMethods[M].count_documents)
    distinct = _blocking(ModelMethods[M].distinct)
    ensure_indexes = _blocking(ModelMethods[M].ensure_indexes)
    drop = _blocking(ModelMethods[M].drop)

    @property
    def raw(self) -> Collection:
        """This collection with dicts and stored names, for projections, joins and migrations."""
        return Collection(self._scope.raw(self._declared.raw_types), self._declared.namespace)

    def within(self, txn: Transaction) -> "TypedCollection[M]":
        """Return this collection in a transaction: `orders.within(txn).insert_one(order)`."""
        return TypedCollection(_within(self._scope, txn), self._declared)

    @overload
    def aggregate(
        self, pipeline: Sequence[Spec], *, into: None = None, collation: CollationSpec = None
    ) -> "PipelineResults[dict[str, Any]]": ...
    @overload
    def aggregate[T](
        self, pipeline: Sequence[Spec], *, into: type[T], collation: CollationSpec = None
    ) -> "PipelineResults[T]": ...
    @strict
    def aggregate(
        self, pipeline: Sequence[Spec], *, into: type[Any] | None = None, collation: CollationSpec = None
    ) -> "PipelineResults[Any]":
        """Begin a pipeline with the names and values of the model, and return a cursor over its results.

        They are dicts with Python values, or instances of the model `into`. An unknown field raises CodecError, and so
        does a stage that writes or that reads another collection.
        """
        reader, convert = self._pipeline(pipeline, into, collation)
        _run(self._scope, reader.open())
        return PipelineResults(DocumentCursor(self._scope, reader), convert)

    @strict
    def watch(self, *, after: str | None = None, timeout_s: Duration | None = None) -> Watcher[M]:
        """Return an iterator over the changes of the models, as `Collection.watch` does."""
        time_s = checked_timeout(timeout_s, is_in_transaction=self._scope.buffer is not None)
        return Watcher(_run(self._scope, watch_models(self._methods, after)), time_s, partial(_run, self._scope))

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
    ) -> "FoundModels[M]":
        """Return a cursor over the models that match, as `Collection.find` does. Only `raw` has projections."""
        options = {"sort": sort, "skip": skip, "limit": limit, "hint": hint, "collation": collation}
        return FoundModels(self._scope, self._declared, filter, **options)

    @strict
    def search(self, text: str, filter: Spec | None = None, *, skip: int = 0, limit: int = 0) -> SearchResults[M]:
        """Return a cursor over the models that have all words of `text`, as `Collection.search` does."""
        search = of_models(self._scope, self._declared, with_text(text, filter))
        return SearchResults(partial(_run, self._scope.in_this_process()), search, {"skip": skip, "limit": limit})


class PipelineResults[T]:
    """The cursor of a typed collection's `aggregate`."""

    def __init__(self, documents: DocumentCursor, convert: Callable[[dict[str, Any]], T]) -> None:
        self._documents, self._convert = documents, convert

    def to_list(self) -> list[T]:
        """Return all results that were not returned yet."""
        found: list[T] = []
        for first in self:
            found += [first, *map(self._convert, self._documents._buffered())]
        return found

    def explain(self) -> dict[str, Any]:
        """Explain the query as `DocumentCursor.explain` does. The result has the stored names and values."""
        return self._documents.explain()

    def close(self) -> None:
        """End the iteration, and drop the results that were not returned yet."""
        self._documents.close()

    def __iter__(self) -> Iterator[T]:
        return self

    def __next__(self) -> T:
        return self._convert(next(self._documents))


class FoundModels[M](QueryBuilder, PipelineResults[M]):
    """The cursor of a typed collection. Its options, such as `sort`, can be set until the first model is read."""

    def __init__(self, scope: Scope[Ask], declared: Declaration[M], filter: Spec | None, **options: Any) -> None:
        self._methods = ModelMethods(scope, declared)
        QueryBuilder.__init__(self, self._methods.find, [filter], options)
        PipelineResults.__init__(self, DocumentCursor(scope, CursorReader(self._query.begin)), declared.mapping.read)

    def page(self, size: int, *, after: str | None = None) -> Page[M]:
        """Return one page of models and the token for the next, as `FoundDocuments.page` does."""
        return _run(self._documents._scope, self._query.page(self._methods.page, size, after))


class CollectionOpener(Collection):
    """`database.collection`. A call opens any collection; without a call, it is the one with the name "collection"."""

    @overload
    def __call__(
        self, name: str, model: None = None, *, indexes: Indexes = (), times: Times = "exact", tag: str | None = None
    ) -> Collection: ...
    @overload
    def __call__[M](
        self, name: str, model: type[M], *, indexes: Indexes = (), times: Times = "exact", tag: str | None = None
    ) -> TypedCollection[M]: ...
    def __call__[M](
        self,
        name: str,
        model: type[M] | None = None,
        *,
        indexes: Indexes = (),
        times: Times = "exact",
        tag: str | None = None,
    ) -> Collection | TypedCollection[M]:
        """Return the collection with this name. It is typed if it has a model."""
        namespace = Namespace(self._namespace.database, name)
        if model is None:
            require_no_options(indexes, times, tag)
            return Collection(self._scope, namespace)
        return TypedCollection(self._scope, Declaration(self._scope, namespace, model, indexes, times, tag))
