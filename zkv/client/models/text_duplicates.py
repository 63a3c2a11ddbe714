"""Lets a new `_id` or unique value meet its text, which an older release can have stored.

This module builds the searches, and `writing.text_conditions` makes a commit depend on them. On several shards, a text
in `_id` or the shard key can lie on any of them. So a write leaves these out while `writing.text_marks` shows no text.
Only a migration begins those marks. Until then, a small write leaves them out while the last search found no text.
"""

from collections.abc import Callable, Iterator, Sequence
from functools import partial
from typing import Any, Final, NamedTuple

from zkv.client.models.form import ModelForm
from zkv.client.models.text_twins import readers_of, twin_searches
from zkv.core.client.steps import Steps
from zkv.documents.store.catalogue.forms import TextSearch
from zkv.documents.store.document_store import DocumentStore
from zkv.documents.store.indexes.entries import has_same_entries
from zkv.documents.store.layout.bson_codec import Document
from zkv.documents.store.layout.collection import Collection, Index, TextReader
from zkv.documents.store.layout.placement import bucket_of_document
from zkv.documents.store.sources.text_searches import id_search, text_prefixes
from zkv.documents.store.writing.row_operations import stored_entries
from zkv.documents.store.writing.text_marks import lacks_mark
from zkv.documents.values import encode_key
from zkv.documents.values.index_entries import index_values
from zkv.documents.values.keys import encoded_size

BULK_DOCUMENTS: Final = 10
_SEARCH_PAUSE_MS: Final = 10_000
_NULLS: Final = {descending: encode_key(None, descending=descending) for descending in (False, True)}
_TEXTS: Final = {descending: encode_key("", descending=descending)[:1] for descending in (False, True)}
_FLIPPED: Final = bytes(reversed(range(256)))
_EXACT_BYTES: Final = 900  # before or after a text; in a longer entry, a hash can replace the end


class _Marks(NamedTuple):
    """What the marks of one state of the collection mean for a model."""

    collection: Collection
    unrecorded: list[TextReader]  # those whose paths lack their mark
    searched: set[str]  # the paths at which it must look for text
    others: list[TextReader]  # at the paths where it can store text
    unmigrated: list[str]  # the searched paths without a recorded reader, if one range of each bucket has their texts


class TextDuplicates:
    """The other spellings of the unique values of one model."""

    def __init__(self, form: ModelForm[Any]) -> None:
        self._form = form
        self._marks: _Marks | None = None

    def searches(
        self, collection: Collection, before: Document | None, after: Document, skipped: frozenset[str]
    ) -> list[TextSearch]:
        """Return the searches that must find nothing for this write. `skipped` is from `paths_without_text`."""
        marks = self._marks
        if marks is None or marks.collection is not collection:
            marks = self._marks = self._marks_of(collection)
        searched = marks.searched - skipped.intersection(marks.unmigrated) if skipped else marks.searched
        searches = []
        if before is None and "_id" in searched:
            searches.append(id_search(self._form, collection, after["_id"]))
        for index in collection.indexes:
            if not index.is_unique or (before is not None and has_same_entries(index, before, after)):
                continue
            if paths := [path for path, _ in index.fields if path in searched]:
                searches += _IndexSearches(self._form, collection, index, paths, after).of_new_entries(before)
        if marks.unrecorded and searches:
            return [searches[0]._replace(unrecorded=marks.unrecorded)]
        if marks.others:
            searches += twin_searches(self._form.mapping.model, marks.others, collection, before, after)
        return searches

    def paths_without_text(self, store: DocumentStore, collection: Collection) -> Steps[frozenset[str]]:
        """Return those of `_id` and the shard key at which this client's last search found no text."""
        if self._marks is None or self._marks.collection is not collection:
            self._marks = self._marks_of(collection)
        known, now_ms = store._state.known_declarations(collection), store._state.environment().now_ms
        for path in self._marks.unmigrated:
            if now_ms >= known.text_search_due_ms.get(path, 0):
                known.text_search_due_ms[path] = now_ms + _SEARCH_PAUSE_MS
                known.without_text -= {path}
                plain = store.with_collation({"locale": "simple"})
                if not (yield from plain.count(collection.namespace, {path: {"$gte": ""}}, limit=1)):
                    known.without_text |= {path}
        return known.without_text

    def _marks_of(self, collection: Collection) -> _Marks:
        own = readers_of(self._form, collection)
        migrated = {one.path for one in collection.text_readers}
        unrecorded = [one for one in collection.text_readers if lacks_mark(collection, one)]
        searched = {one.path for one in own if unrecorded or collection.has_text.get(one.path, True)}
        others = [one for one in collection.text_readers if not self._form.text_field(one.path)]
        unmigrated = [path for path in sorted(searched - migrated) if text_prefixes(collection, path)]
        return _Marks(collection, unrecorded, searched, others, unmigrated)


class _IndexSearches:
    """The searches in one unique index for a written document. The fields at `paths` can have text."""

    def __init__(
        self, form: ModelForm[Any], collection: Collection, index: Index, paths: list[str], written: Document
    ) -> None:
        self._form, self._index, self._paths, self._readers = form, index, paths, collection.text_readers
        self._written, self._typed = written, form.without_text(written, paths, self._readers)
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
        return stored_entries(self._index, self._form.without_text(document, self._paths, self._readers))

    def _is_duplicate(self, entry: bytes, document: Document) -> bool:
        return encode_key(document["_id"]) != encode_key(self._written["_id"]) and entry in self._entries(document)


def _any_key(_: bytes) -> bool:
    return True
