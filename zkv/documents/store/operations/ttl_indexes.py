"""Deletes the documents whose time in a TTL index has passed."""

from contextlib import suppress
from functools import partial
from math import inf

from zkv.core.shard.key_layout import Row
from zkv.core.shardmap.partitioner import after_prefix
from zkv.documents.collation import SIMPLE
from zkv.documents.collation.icu_limits import on_indexed_texts
from zkv.documents.collation.scopes import steps_through
from zkv.documents.errors import DocumentError
from zkv.documents.store.catalogue.catalogue import read_rows
from zkv.documents.store.catalogue.due_records import dates_prefix, expiry_ms, has_ttl, is_ttl
from zkv.documents.store.catalogue.expiry import Expiry
from zkv.documents.store.catalogue.rotation import Rotation
from zkv.documents.store.catalogue.state import StoreState
from zkv.documents.store.layout import limits
from zkv.documents.store.layout.collection import Collection, Index, Namespace, index_row_keys, with_indexes
from zkv.documents.store.layout.keys import CATALOGUE_NAMES
from zkv.documents.store.layout.parallel import OF_MALFORMED_ROWS
from zkv.documents.store.layout.requests import Steps, first_page
from zkv.documents.store.reading.query_execution import Query
from zkv.documents.store.writing.update_delete_many import modify_all


class _IndexChanged(Exception):
    """The TTL index was dropped or changed while its documents were deleted."""


def collections_with_ttl(prefix: bytes = CATALOGUE_NAMES) -> Steps[list[Namespace]]:
    """List the collections of a `Rotation` that have a TTL index. One with a malformed index row is left out."""
    rotation, found = Rotation(limits.READ_ROWS, prefix), []
    while True:
        names = yield from rotation.next_names()
        keys = index_row_keys([listed.roots[0] for listed in names])
        rows = (yield from read_rows(keys)) if keys else {}
        found += [one.namespace for one, key in zip(names, keys, strict=True) if _row_has_ttl(one, rows[key])]
        if rotation.is_at_start:
            return found


def _row_has_ttl(listed: Collection, row: Row | None) -> bool:
    with suppress(DocumentError, *OF_MALFORMED_ROWS):
        return row is not None and has_ttl(with_indexes(listed, row.value, ()))
    return False


def expire(state: StoreState, collection: Collection, most: int = 0) -> Steps[int]:
    """Delete the expired documents of a collection, or the `most` oldest of each index. Returns their number."""
    deleted, expiry = 0, Expiry(collection, state.environment().now_ms)
    for index in expiry.indexes:
        catalogue = state.catalogue.requiring(collection.namespace, partial(_require_index, collection, index))
        query = Query(expiry.filter_of(index), limit=most, hint=index, collation=index.declared_collation or SIMPLE)
        deletion = modify_all(
            state._replace(catalogue=catalogue, hides_expired=False), collection.namespace, query, None
        )
        with suppress(_IndexChanged):
            deleted += (yield from steps_through(on_indexed_texts, deletion))[1]
    return deleted


def first_expiry_ms(state: StoreState, collection: Collection) -> Steps[float]:
    """Return when the first document expires, from the earliest date in each TTL index. Without one, it is infinite."""
    lookups = [
        _first_expiry_ms(prefix, index)
        for index in filter(is_ttl, collection.ready_indexes)
        for prefix in sorted({collection.entry_prefix(bucket, index) for bucket in range(len(collection.prefixes))})
    ]
    return min((yield from state.run_all(lookups)), default=inf)


def _first_expiry_ms(prefix: bytes, index: Index) -> Steps[float]:
    ((_, descending),) = index.fields
    dates = dates_prefix(prefix, index)
    page = yield from first_page(dates, after_prefix(dates), limit=1, reverse=descending)
    return expiry_ms(prefix, index, page.rows[0][0]) if page.rows else inf


def _require_index(before: Collection, index: Index, collection: Collection | None) -> None:
    found = collection.index_numbered(index.number) if collection is not None and collection.id == before.id else None
    if found is None or not found.is_ready or found.options != index.options:
        raise _IndexChanged
