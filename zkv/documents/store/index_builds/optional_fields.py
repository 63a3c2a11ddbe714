"""Replaces the unique index of an optional field when the second null arrives.

Until then it is an ordinary index, which has half as many entries. A record says that the field is optional, so a
writer needs no model to know that. The replacement leaves out null.

The option `nulls_distinct=False` is not stored. Its declaration writes no such record, its writes replace no index, and
a migration deletes the record. The declaration blocks writes while the index in its place leaves out null.
"""

from typing import Final

from zkv.documents.errors import Code, DocumentError
from zkv.documents.store.catalogue.state import StoreState
from zkv.documents.store.index_builds.build_leases import within_call
from zkv.documents.store.index_builds.builds import await_build
from zkv.documents.store.index_builds.declarations import has_documents
from zkv.documents.store.index_builds.migration import IndexMigration
from zkv.documents.store.layout.collection import Collection, Index
from zkv.documents.store.layout.requests import Steps
from zkv.documents.store.reading.unchecked_requests import without_checks

_MANY_DOCUMENTS: Final = 100  # a transaction does not index so many as a part of its own commit


class IndexReplaced(Exception):
    """Ends an operation of a transaction that has seen the old index. The transaction reports a WriteConflict."""


def allow_nulls(state: StoreState, collection: Collection, index: Index) -> Steps[None]:
    """Replace the index that has the number of `index`. If it is not ready, only wait for the end of its build.

    Raises LongBuild in a large collection. The next such write, a worker or a migration then continues the build.
    In a transaction, that build runs outside the transaction, and this raises IndexReplaced.
    """
    if state.transaction is not None:
        client = state.transaction.outside
        client = client._replace(catalogue=client.catalogue.acting_for(state.catalogue.authority))
        is_large = False
        if not state.has_named(collection.namespace):  # otherwise even its tenant may exist only in the transaction
            is_large = yield from without_checks(has_documents(client, collection, {}, _MANY_DOCUMENTS))
        if is_large or not all(one.is_ready for one in collection.indexes):
            yield from without_checks(_replace(client, collection, index))
            raise IndexReplaced(f"the index {index.name} was replaced to allow many nulls")
    yield from _replace(state, collection, index)


def _replace(state: StoreState, collection: Collection, index: Index) -> Steps[None]:
    state = within_call(state)
    if not index.is_ready:
        yield from await_build(state, collection, index)
        return
    try:
        yield from _Replacement(state, collection, index).apply()
    except DocumentError as error:
        if error.code != Code.IndexBuildAborted:  # after a drop, the write's next attempt decides again
            raise


class _Replacement(IndexMigration):
    """The migration of one index. It ends when the old index is gone, so it undoes no other migration."""

    def __init__(self, state: StoreState, collection: Collection, index: Index) -> None:
        super().__init__(state, collection.namespace, ())
        self._id = collection.id
        self._index = index

    def _wanted_in(self, collection: Collection) -> list[Index]:
        old = collection.index_numbered(self._index.number)
        if old is None or collection.id != self._id:
            return []
        options = {**old.options, "partialFilterExpression": self._index.partial_filter}
        return [old._replace(options=options, is_ready=False, is_multikey=False)]
