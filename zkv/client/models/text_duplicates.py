"""Lets a new `_id` or unique value meet its text, which an older release can have stored.

This module builds the searches, and `writing.text_conditions` makes a commit depend on them. On several shards, a text
in `_id` or the shard key can lie on any of them. So a small write leaves these out while the last search found no text.
"""

from collections.abc import Callable, Iterator, Sequence
from functools import partial
from typing import Any, Final

from zkv.client.models.form import ModelForm
from zkv.core.client.steps import Steps
from zkv.documents.store.catalogue.forms import TextSearch
from zkv.documents.store.document_store import DocumentStore
from zkv.documents.store.indexes.entries import has_same_entries
from zkv.documents.store.layout.bson_codec import Document
from zkv.documents.store.layout.collection import Collection, Index
from zkv.documents.store.layout.placement import bucket_of_document
from zkv.documents.store.sources.text_searches import id_search
from zkv.documents.store.writing.row_operations import stored_entries
from zkv.documents.values import encode_key
from zkv.documents.values.index_entries import index_values
from zkv.documents.values.keys import encoded_size

BULK_DOCUMENTS: Final = 10
_NULLS: Final = {descending: encode_key(None, descending=descending) for descending in (False, True)}
_TEXTS: Final = {descending: encode_key("", descending=descending)[:1] for descending in (False, True)}
_FLIPPED: Final = bytes(reversed(range(256)))
_EXACT_BYTES: Final = 900  # before or after a text; in a longer entry, a hash can replace the end
_SEARCH_PAUSE_MS: Final = 10_000


class TextDuplicates:
    """The other spellings of the unique values of one model."""

    def __init__(self, form: ModelForm[Any]) -> None:
        self._form = form
        self._has_text = form.text_field

    def searches(
        self, collection: Collection, before: Document | None, after: Document, skipped: frozenset[str]
    ) -> list[TextSearch]:
        """Return the searches that must find nothing for this write. No document has text at the `skipped` paths."""
        searches = []
        if before is None and self._form.reads_text_ids and "_id" not in skipped:
            searches.append(id_search(self._form, collection, after["_id"]))
        for index in collection.indexes:
            if not index.is_unique or (before is not None and has_same_entries(index, before, after)):
                continue
            if paths := [path for path, _ in index.fields if self._has_text(path) and path not in skipped]:
                searches += _IndexSearches(self._form, collection, index, paths, after).of_new_entries(before)
        return searches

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


class _IndexSearches:
    """The searches in one unique index for a written document. The fields at `paths` can have text."""

    def __init__(
        self, form: ModelForm[Any], collection: Collection, index: Index, paths: list[str], written: Document
    ) -> None:
        self._form, self._index, self._paths = form, index, paths
        self._written, self._typed = written, form.without_text(written, paths)
        if collection.is_global(index):
            buckets: Sequence[int] = [0]
        elif set(paths).isdisjoint(collection.placement):
            buckets = [bucket_of_document(collection, written, b"")]
        else:
            buckets = range(len(collection.prefixes))
        self._prefixes = [collection.entry_prefix(bucket, index) for bucket in buckets]

    def of_new_entries(self, before: Document | None) -> Iterator[TextSearch]:
        """Yield a search for each entry that the document gains, and each field that can be the first with text."""
        index, keeps_text = self._index, self._typed != self._written
        can_move = len(index.fields) > 1 or index.partial_filter is not None
        entries = stored_entries(index, self._typed)
        for entry in sorted(entries if before is None else entries - self._entries(before)):
            accepts, key = partial(self._is_duplicate, entry), self._prefixes[0] + entry
            for start, may_begin in [*self._text_ranges(entry), *([(entry, _any_key)] if keeps_text else [])]:
                yield TextSearch([one + start for one in self._prefixes], may_begin, accepts, key, can_move, keeps_text)

    def _text_ranges(self, entry: bytes) -> Iterator[tuple[bytes, Callable[[bytes], bool]]]:
        at = 0
        for path, descending in self._index.fields:
            if at > _EXACT_BYTES:
                yield entry[:_EXACT_BYTES], _any_key
                return
            end = at + encoded_size(entry[at:], descending=descending)
            if path in self._paths and entry[at:end] != _NULLS[descending]:
                later = entry[end:][:_EXACT_BYTES] if path == self._paths[-1] else b""
                yield entry[:at] + _TEXTS[descending], partial(self._may_begin, path, descending, later)
            at = end

    def _may_begin(self, path: str, descending: bool, later: bytes, key: bytes) -> bool:
        """Whether a key can begin with a text for the path's value, and continue with the `later` fields."""
        if self._index.collation is not None:
            return True
        text = (key.translate(_FLIPPED) if descending else key).partition(b"\0\0")[0]
        if not later.startswith(key[len(text) + 2 :][: len(later)]):
            return False
        return any(self._form.may_begin(path, one, text) for one in index_values(self._typed, path))

    def _entries(self, document: Document) -> frozenset[bytes]:
        return stored_entries(self._index, self._form.without_text(document, self._paths))

    def _is_duplicate(self, entry: bytes, document: Document) -> bool:
        return encode_key(document["_id"]) != encode_key(self._written["_id"]) and entry in self._entries(document)


def _any_key(_: bytes) -> bool:
    return True
