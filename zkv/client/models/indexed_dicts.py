"""The methods of a tenant's collection of dicts that declares indexes."""

from collections.abc import Callable, Sequence
from typing import Any

from zkv.client.documents.blocking import Scope
from zkv.client.models.index_upkeep import IndexUpkeep
from zkv.client.models.indexes import DeclaredIndexes
from zkv.core.client.steps import Steps
from zkv.documents.bulk_writes import Outcome, Statement
from zkv.documents.methods import CollectionMethods
from zkv.documents.store.catalogue.forms import TextSearch
from zkv.documents.store.document_store import DocumentStore
from zkv.documents.store.layout.bson_codec import Document
from zkv.documents.store.layout.collection import Collection, Namespace


def _write[T](method: Callable[..., Steps[T]]) -> Callable[..., Steps[T]]:
    def write(self: "IndexedMethods", /, *args: Any, **options: Any) -> Steps[T]:
        def write_to(store: DocumentStore) -> "Steps[T]":
            return method(self._checked(store), *args, **options)

        return self._upkeep.write(write_to, len(args[0]) if method is CollectionMethods.insert_many else 0)

    return write


def _read[T](method: Callable[..., Steps[T]]) -> Callable[..., Steps[T]]:
    def read(self: "IndexedMethods", /, *args: Any, **options: Any) -> Steps[T]:
        yield from self._upkeep.before_read(options.get("hint") is not None)
        return (yield from method(self, *args, **options))

    return read


class IndexedMethods(CollectionMethods):
    """Keeps the declared indexes as a typed collection does. The other reads and writes call one of these methods."""

    def __init__(self, scope: Scope[Any], namespace: Namespace, indexes: DeclaredIndexes) -> None:
        store = indexes.searching(scope.store(), namespace) if indexes.has_text else scope.store()
        super().__init__(store, namespace, scope.types)
        self._upkeep = IndexUpkeep(scope, self._store, namespace, indexes, None)

    update = _write(CollectionMethods.update)
    replace = _write(CollectionMethods.replace)
    find_one_and_update = _write(CollectionMethods.find_one_and_update)
    find_one_and_delete = _read(CollectionMethods.find_one_and_delete)
    delete = _read(CollectionMethods.delete)
    find = _read(CollectionMethods.find)
    page = _read(CollectionMethods.page)
    count_documents = _read(CollectionMethods.count_documents)
    distinct = _read(CollectionMethods.distinct)
    aggregate = _read(CollectionMethods.aggregate)
    _insert_many = _write(CollectionMethods.insert_many)

    def insert_many(self, documents: Any, *, ordered: bool = True) -> Steps[Any]:
        """Insert the documents. The write can run twice, so this takes them out of an iterator first."""
        return self._insert_many(list(documents), ordered=ordered)

    def send(self, statements: Sequence[Statement], *, ordered: bool) -> Steps[Outcome]:
        """Run statements of a bulk write as one command."""
        if statements[0].command == "delete":
            yield from self._upkeep.before_read(any("hint" in one.body for one in statements))
            return (yield from super().send(statements, ordered=ordered))
        return (
            yield from self._upkeep.write_several(
                statements, lambda store, some: self._checked(store).send(some, ordered=ordered), ordered=ordered
            )
        )

    def _checked(self, store: DocumentStore) -> CollectionMethods:
        checked = store.checking(self._check, None, self._upkeep.counting_nulls)
        return CollectionMethods(checked, self._namespace, self._types)

    def _check(self, collection: Collection, before: Document | None, after: Document | None) -> list[TextSearch]:
        if after is not None:
            self._upkeep.check(collection, before, after)
        return []
