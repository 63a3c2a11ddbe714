"""Deletes the documents whose time in a TTL index has passed."""

from collections.abc import Sequence
from typing import Any

from bson.datetime_ms import DatetimeMS

from zkv.core.shard.key_layout import Row
from zkv.documents.store import limits, requests
from zkv.documents.store.collection import Collection, Index, index_row_keys, with_indexes
from zkv.documents.store.reading.matches import Query
from zkv.documents.store.requests import Steps
from zkv.documents.store.state import StoreState
from zkv.documents.store.writing.all_matches import modify_all


def expire(state: StoreState) -> Steps[int]:
    """Delete all expired documents of all collections. Returns their number."""
    deleted = 0
    collections: list[Collection] = []
    names = yield from state.catalogue.all_names()
    for start in range(0, len(names), limits.READ_ROWS):
        collections += yield from _with_indexes(names[start : start + limits.READ_ROWS])
    for collection in collections:
        for index in collection.indexes:
            if index.is_ready and "expireAfterSeconds" in index.options:
                query = _expired(index, state.environment().now_ms)
                deleted += (yield from modify_all(state, collection.namespace, query, None))[1]
    return deleted


def _with_indexes(names: Sequence[Collection]) -> Steps[list[Collection]]:
    """The collections with their present indexes, which this client may not know."""
    keys = index_row_keys([collection.prefixes[0] for collection in names])
    rows: dict[bytes, Row | None] = yield requests.read_rows(keys)
    return [
        with_indexes(collection, row.value, ())
        for collection, row in zip(names, rows.values(), strict=True)
        if row is not None
    ]


def _expired(index: Index, now_ms: int) -> Query:
    """The documents with a date that is older than the index allows."""
    ((path, _),) = index.fields
    limit_ms = now_ms - round(index.options["expireAfterSeconds"] * 1_000)
    partial: dict[str, Any] = dict(index.partial_filter or {})
    own = partial.pop(path, None)
    spec: dict[str, Any] = {path: {"$lte": DatetimeMS(limit_ms)}, **partial}
    return Query(spec if own is None else {"$and": [{path: own}], **spec}, hint=index.name)
