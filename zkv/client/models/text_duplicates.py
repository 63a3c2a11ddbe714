"""Keeps a text such as "007" from standing beside the value 7 that a model reads from it, in `_id` or a unique index.

The collection records each path at which a model reads text as another type (`writing.text_marks`). From then on, no
model stores a new text there. A new unique value requires that no text is left, which a migration achieves. A stored
`_id` never changes, so a new one is searched among the texts. `writing.text_conditions` runs these searches.
"""

from collections.abc import Callable, Iterator, Sequence
from functools import partial
from typing import Any, Final, NamedTuple

from zkv.client.models.form import ModelForm
from zkv.documents.errors import Code, DocumentError
from zkv.documents.store.catalogue.forms import TextSearch
from zkv.documents.store.indexes.entries import has_same_entries
from zkv.documents.store.layout.bson_codec import Document
from zkv.documents.store.layout.collection import Collection, Index, TextReader
from zkv.documents.store.layout.placement import bucket_of_document
from zkv.documents.store.sources.text_searches import id_search
from zkv.documents.store.writing.row_operations import stored_entries
from zkv.documents.store.writing.text_marks import lacks_mark, stores_text, text_left
from zkv.documents.values import encode_key
from zkv.documents.values.keys import encoded_size

_NULLS: Final = {descending: encode_key(None, descending=descending) for descending in (False, True)}
_TEXTS: Final = {descending: encode_key("", descending=descending)[:1] for descending in (False, True)}
_EXACT_BYTES: Final = 900  # in a longer entry, a hash can replace the end


class _Marks(NamedTuple):
    """What the marks of one state of the collection mean for a model."""

    collection: Collection
    unrecorded: list[TextReader]  # those that the collection must record or mark before the write
    searched: set[str]  # the paths at which the model must look for text
    others: list[TextReader]  # at the paths where the model can store text


class TextDuplicates:
    """The other spellings of the unique values of one model."""

    def __init__(self, form: ModelForm[Any]) -> None:
        self._form = form
        self._marks: _Marks | None = None

    def searches(self, collection: Collection, before: Document | None, after: Document) -> list[TextSearch]:
        """Return the searches that must find nothing for this write. Raises DocumentError."""
        marks = self._marks
        if marks is None or marks.collection is not collection:
            marks = self._marks = self._marks_of(collection)
        searches = []
        if before is None and marks.others:
            _refuse_text(marks, ["_id"], after)
        if before is None and "_id" in marks.searched:
            searches.append(id_search(self._form, collection, after["_id"]))
        for index in collection.indexes:
            if not index.is_unique or (before is not None and has_same_entries(index, before, after)):
                continue
            if marks.others and stored_entries(index, after):
                _refuse_text(marks, [path for path, _ in index.fields], after)
            if paths := [path for path, _ in index.fields if path in marks.searched and path != "_id"]:
                searches += _of_new_entries(collection, index, paths, before, after)
        return [searches[0]._replace(unrecorded=marks.unrecorded)] if marks.unrecorded and searches else searches

    def _marks_of(self, collection: Collection) -> _Marks:
        own, recorded = self._form.text_readers(collection), {one.path for one in collection.text_readers}
        unrecorded = [one for one in own if one.path not in recorded or lacks_mark(collection, one)]
        searched = {one.path for one in own if one in unrecorded or collection.has_text.get(one.path, True)}
        others = [one for one in collection.text_readers if not self._form.text_field(one.path)]
        return _Marks(collection, unrecorded, searched, others)


def _refuse_text(marks: _Marks, paths: Sequence[str], document: Document) -> None:
    for one in marks.others:
        if one.path in paths and stores_text(document, one.path) and _may_read(one, document):
            what = f"another model of {marks.collection.namespace} reads the unique field {one.path} as {one.kind}"
            advice = "if this code is current, stop the other release and run `zkv migrate --old-release-stopped`"
            raise DocumentError(f"{what}, so a text could be a duplicate; {advice}", Code.CannotCreateIndex)


def _may_read(reader: TextReader, document: Document) -> bool:
    return all(document[name] in texts for name, *texts in reader.tags if isinstance(document.get(name), str))


def _of_new_entries(
    collection: Collection, index: Index, paths: list[str], before: Document | None, after: Document
) -> Iterator[TextSearch]:
    """Yield a search for each entry that the document gains, and each field that can be the first with text."""
    if collection.is_global(index):
        buckets: Sequence[int] = [0]
    elif set(paths).isdisjoint(collection.placement):
        buckets = [bucket_of_document(collection, after, b"")]
    else:
        buckets = range(len(collection.prefixes))
    prefixes, entries = [collection.entry_prefix(one, index) for one in buckets], stored_entries(index, after)
    for entry in sorted(entries if before is None else entries - stored_entries(index, before)):
        for path, start, accepts in _text_ranges(index, paths, entry):
            if before is not None and stores_text(after, path):
                raise text_left(collection, path)
            yield TextSearch([one + start for one in prefixes], _always, accepts, path)


def _text_ranges(index: Index, paths: list[str], entry: bytes) -> Iterator[tuple[str, bytes, Callable[[Any], bool]]]:
    at = 0
    for path, descending in index.fields:
        if at > _EXACT_BYTES:  # these keys have no range of only texts, so their documents decide
            yield paths[-1], entry[:_EXACT_BYTES], partial(_has_text, paths)
            return
        end = at + encoded_size(entry[at:], descending=descending)
        if path in paths and entry[at:end] != _NULLS[descending]:
            yield path, entry[:at] + _TEXTS[descending], _always
        at = end


def _has_text(paths: Sequence[str], document: Document) -> bool:
    return any(stores_text(document, path) for path in paths)


def _always(_: object) -> bool:
    return True
