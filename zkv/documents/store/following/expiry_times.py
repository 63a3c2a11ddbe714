"""Computes when stored documents expire, so that a copy can hide them at any later time (rule 111)."""

from collections.abc import Callable, Sequence
from datetime import datetime
from functools import partial

from bson.datetime_ms import DatetimeMS

from zkv.documents.collation.icu_limits import on_indexed_texts
from zkv.documents.collation.scopes import filter_in
from zkv.documents.query import compile_filter
from zkv.documents.store.catalogue.due_records import is_ttl, ttl_ms
from zkv.documents.store.layout.bson_codec import Document, decode
from zkv.documents.store.layout.collection import Collection, Index
from zkv.documents.values.order import milliseconds
from zkv.documents.values.paths import lookup


def expiry_times(
    collection: Collection, documents: Sequence[bytes], awaited: Sequence[Index] = ()
) -> list[int | None] | None:
    """Return for each document the first millisecond at which `Expiry` hides it, or None if it never does.

    The result is None if the collection has no TTL index, and none is `awaited`.
    """
    indexes = [*filter(is_ttl, collection.ready_indexes), *awaited]
    if not indexes:
        return None
    rules = [(index.fields[0][0], ttl_ms(index), _test_of(index)) for index in indexes]
    return [
        min([ms + after for path, after, has in rules if has(one) for ms in _dates(one, path)], default=None)
        for one in map(decode, documents)
    ]


def _dates(document: Document, path: str) -> list[int]:
    values = [one for value in lookup(document, path) for one in (value if isinstance(value, list) else [value])]
    return [milliseconds(one) for one in values if isinstance(one, datetime | DatetimeMS)]


def _test_of(index: Index) -> Callable[[Document], bool]:
    """Return whether a document is in the index."""
    if index.partial_filter is None:
        return bool
    return partial(on_indexed_texts, filter_in(index.collation, partial(compile_filter, index.partial_filter)).matches)
