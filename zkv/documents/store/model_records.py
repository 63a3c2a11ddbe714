"""Reads and changes the records of models in a collection's index row. `zkv.client.models.records` interprets them."""

from collections.abc import Callable, Collection, Mapping
from typing import Any

from zkv.documents.meter import each
from zkv.documents.store.catalogue.gates import Gate
from zkv.documents.store.catalogue.state import attempts
from zkv.documents.store.document_store import DocumentStore
from zkv.documents.store.layout.bson_codec import Document
from zkv.documents.store.layout.collection import ModelRecord, Namespace
from zkv.documents.store.layout.requests import Steps
from zkv.documents.store.reading.query_execution import Matches, Query


def behind(gate: Gate, store: DocumentStore) -> DocumentStore:
    """Return a store whose operations get a collection only after the gate has admitted them."""
    state = store._state
    return store._with(state._replace(catalogue=state.catalogue.behind(gate)))


def change_records(
    store: DocumentStore,
    namespace: Namespace,
    id: bytes,
    *,
    add: Collection[ModelRecord] = (),
    remove: Collection[ModelRecord] = (),
) -> Steps[None]:
    """Change the records of the collection with this name, unless it no longer has this id."""
    catalogue = store._state.catalogue
    for _ in attempts():
        collection = yield from catalogue.without_view(namespace)
        if collection is None or collection.id != id:
            return
        changed = collection._replace(records=collection.records.difference(remove).union(add))
        if changed.records == collection.records or (yield from catalogue.change_indexes(changed, changed.indexes)):
            return


def first_finding[T](
    store: DocumentStore,
    namespace: Namespace,
    filter: Mapping[str, Any],
    paths: Collection[str],
    find: Callable[[Document], T | None],
) -> Steps[T | None]:
    """Return the first result of `find` for a stored document that matches, and has the last name of a path."""
    names = {path.rpartition(".")[2].encode() + b"\0" for path in paths}
    scan = Matches(store.with_expired._state, namespace, Query(filter))
    while names and not scan.is_finished:
        for one in each((yield from scan.next_page())):
            if any(map(one.row.value.__contains__, names)) and (found := find(one.document)) is not None:
                return found
    return None
