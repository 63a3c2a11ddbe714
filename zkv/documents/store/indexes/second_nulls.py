"""Finds the duplicates that are only the second null in an optional field: see `index_builds.optional_fields`."""

from collections.abc import Iterable
from typing import Any

from zkv.documents.errors import Code, DocumentError
from zkv.documents.store.catalogue.catalogue import read_rows
from zkv.documents.store.catalogue.state import StoreState
from zkv.documents.store.indexes.declared import optional_key, optional_paths, required_paths
from zkv.documents.store.layout.collection import NOT_NULL, Collection, Index
from zkv.documents.store.layout.requests import Steps


class SecondNull(Exception):
    """An index must leave out null before the write is tried again. `index` is that index with its new filter."""

    def __init__(self, index: Index) -> None:
        super().__init__(index.name)
        self.index = index


def null_paths(outcome: object) -> set[str]:
    """If the outcome of a write is a duplicate key, return the fields in which that key has null."""
    if not isinstance(outcome, DocumentError) or outcome.code != Code.DuplicateKey:
        return set()
    key: Any = outcome.details.get("keyValue", {})
    return {path for path, value in key.items() if value is None}


def check_nulls(state: StoreState, collection: Collection, outcomes: Iterable[object]) -> Steps[None]:
    """Raise SecondNull if one of these outcomes refuses a null that a model allows. They must not be committed yet."""
    nulls = {path for outcome in outcomes for path in null_paths(outcome)}
    for index in collection.indexes if nulls else ():
        if index.name not in state.counting_nulls and (refused := nulls.intersection(required_paths(index))):
            wanted = yield from without_optional_nulls(collection, index)
            if refused.intersection(optional_paths(wanted)):
                raise SecondNull(wanted)


def without_optional_nulls(collection: Collection, index: Index) -> Steps[Index]:
    """Return the index with the rule that writes obey, which leaves out the nulls of the recorded optional fields."""
    keys = {path: optional_key(collection, index, path) for path in required_paths(index)}
    rows = (yield from read_rows(list(keys.values()))) if keys else {}
    conditions = {path: NOT_NULL for path, key in keys.items() if rows[key] is not None}
    if not conditions:
        return index
    filter = {**(index.partial_filter or {}), **conditions}
    return index._replace(options={**index.options, "partialFilterExpression": filter})
