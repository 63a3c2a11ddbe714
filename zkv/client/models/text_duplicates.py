"""Lets a UUID or date in `_id` or a unique index meet its text, which an older release can have stored.

The commit that stores a new such value requires that the keys of its other spellings are absent. That is costly for the
ids of a bulk insert, and if the value chooses the shard. There, a client leaves the keys out while its last search has
found no text.
"""

from collections.abc import Sequence
from datetime import date, datetime
from functools import cache
from typing import Any, Final
from uuid import UUID

from bson import Binary

from zkv.client.models.form import ModelForm
from zkv.client.models.queries import Translation
from zkv.client.models.shapes import Refused
from zkv.core.client.steps import Steps
from zkv.documents.store.document_store import DocumentStore
from zkv.documents.store.indexes.entries import has_same_entries
from zkv.documents.store.layout.bson_codec import Document
from zkv.documents.store.layout.collection import Collection, Index
from zkv.documents.store.layout.placement import bucket_of_document, locator_key
from zkv.documents.store.layout.stored_documents import document_key
from zkv.documents.store.writing.row_operations import stored_entries
from zkv.documents.values import encode_key

BULK_DOCUMENTS: Final = 10
_SEARCH_PAUSE_MS: Final = 10_000


class TextDuplicates:
    """The other spellings of the unique values of one model."""

    def __init__(self, form: ModelForm[Any]) -> None:
        self._form = form
        self._has_text = cache(self._is_uuid_or_date)

    def keys(
        self, collection: Collection, before: Document | None, after: Document, skipped: frozenset[str]
    ) -> list[bytes]:
        """Return the keys that must be absent for this write. No document has text at the `skipped` paths."""
        keys = []
        if before is None and self._has_text("_id") and "_id" not in skipped:
            keys = [_id_key(collection, encode_key(text)) for text in self._form.other_ids(after["_id"])]
        for index in collection.indexes:
            if not index.is_unique or (before is not None and has_same_entries(index, before, after)):
                continue
            if paths := [path for path, _ in index.fields if self._has_text(path) and path not in skipped]:
                own = [after] if before is None else [after, before, *self._spellings(before, paths)]
                others = _entry_keys(collection, index, self._spellings(after, paths))
                keys += sorted(others - _entry_keys(collection, index, own))
        return keys

    def paths_without_text(self, store: DocumentStore, collection: Collection) -> Steps[frozenset[str]]:
        """Return those of `_id` and the shard key that have no text, as far as one read of an index shows that."""
        whole = [one for one in collection.ready_indexes if one.is_unique and one.partial_filter is None]
        paths = {"_id", *{one.fields[0][0] for one in whole if not collection.is_global(one)}}
        known, now_ms = store._state.known_declarations(collection), store._state.environment().now_ms
        plain = store.with_collation({"locale": "simple"})
        for path in sorted(filter(self._has_text, paths)):
            if now_ms >= known.text_search_due_ms.get(path, 0):
                known.text_search_due_ms[path] = now_ms + _SEARCH_PAUSE_MS
                known.without_text -= {path}
                if not (yield from plain.count(collection.namespace, {path: {"$gte": ""}}, limit=1)):
                    known.without_text |= {path}
        return known.without_text

    def _is_uuid_or_date(self, path: str) -> bool:
        try:
            stored, shape = Translation(self._form.mapping).path(path)
        except Refused:  # the index is of another model
            return False
        return stored == path and (shape.only in (UUID, date) or shape.items.only in (UUID, date))

    def _spellings(self, document: Document, paths: Sequence[str]) -> list[Document]:
        """Return the document with each combination of its value and its texts at the paths."""
        found = [self._form.lens(frozenset(paths), True).shown(document)]
        for path in paths:
            found += [_as_text(one, path.split("."), is_hex=is_hex) for one in found for is_hex in (False, True)]
        return found


def _as_text(value: Any, path: Sequence[str], *, is_hex: bool) -> Any:
    if isinstance(value, list):
        return [_as_text(one, path, is_hex=is_hex) for one in value]
    if isinstance(value, dict) and path and path[0] in value:
        return value | {path[0]: _as_text(value[path[0]], path[1:], is_hex=is_hex)}
    if isinstance(value, Binary) and len(value) == 16:
        return value.hex() if is_hex else str(UUID(bytes=value))
    return value.date().isoformat() if isinstance(value, datetime) else value


def _id_key(collection: Collection, encoded: bytes) -> bytes:
    if collection.placement:
        return locator_key(collection, encoded)
    return document_key(collection, collection.bucket(encoded), encoded)


def _entry_keys(collection: Collection, index: Index, documents: Sequence[Document]) -> set[bytes]:
    keys: set[bytes] = set()
    for document in documents:
        bucket = 0 if collection.is_global(index) else bucket_of_document(collection, document, b"")
        prefix = collection.entry_prefix(bucket, index)
        keys.update([prefix + values for values in stored_entries(index, document)])
    return keys
