"""Computes when stored documents expire, so that a copy can hide them at any later time (rule 111)."""

from collections.abc import Callable, Sequence
from datetime import datetime
from functools import partial
from typing import Final

from bson.datetime_ms import DatetimeMS

from zkv.documents.collation.icu_limits import on_indexed_texts
from zkv.documents.collation.scopes import filter_in
from zkv.documents.errors import DocumentError
from zkv.documents.query import compile_filter
from zkv.documents.query.used_paths import filter_paths, united
from zkv.documents.store.catalogue.due_records import is_ttl, ttl_ms
from zkv.documents.store.catalogue.forms import Form
from zkv.documents.store.layout.bson_codec import Document, decode
from zkv.documents.store.layout.collection import Collection, Index
from zkv.documents.values.order import milliseconds
from zkv.documents.values.paths import lookup

UNKNOWN_MS: Final = 2**63 - 1  # no clock reaches it


def expiry_times(
    collection: Collection, documents: Sequence[bytes], awaited: Sequence[Index] = (), form: Form | None = None
) -> list[int | None] | None:
    """Return for each document the first millisecond at which `Expiry` hides it, or None if it never does.

    The result is None if the collection has no TTL index, and none is `awaited`. A copy loses nothing, so it also hides
    a document that has expired only in the `form`. The time is UNKNOWN_MS if the form's value cannot be compared.
    """
    indexes = [*filter(is_ttl, collection.ready_indexes), *awaited]
    if not indexes:
        return None
    rules = [(index.fields[0][0], ttl_ms(index), _test_of(index)) for index in indexes]
    paths = united([filter_paths({**(index.partial_filter or {}), index.fields[0][0]: None}) for index in indexes])
    lens = None if form is None else form.lens(paths, True)

    def times(one: Document) -> list[int]:
        return [ms + after for path, after, has in rules if has(one) for ms in _dates(one, path)]

    def first(stored: Document) -> int | None:
        found = times(stored)
        if lens is not None and not lens.passes((stored,)):
            try:
                found += times(lens.shown(stored))
            except DocumentError:
                found.append(UNKNOWN_MS)
        return min(found, default=None)

    return [first(one) for one in map(decode, documents)]


def _dates(document: Document, path: str) -> list[int]:
    values = [one for value in lookup(document, path) for one in (value if isinstance(value, list) else [value])]
    return [milliseconds(one) for one in values if isinstance(one, datetime | DatetimeMS)]


def _test_of(index: Index) -> Callable[[Document], bool]:
    """Return whether a document is in the index."""
    if index.partial_filter is None:
        return bool
    return partial(on_indexed_texts, filter_in(index.collation, partial(compile_filter, index.partial_filter)).matches)
