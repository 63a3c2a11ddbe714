"""Keeps the marks by which the writers of a value and the writers of its text know of each other.

Each commit requires the version of the index row, which has `Collection.text_readers` and `Collection.has_text`. So:

- A migration stores a model's `TextReader`. Every later model that writes text there knows of it. No write does that,
  because a new index row fails open transactions, and because the text can belong to an unrelated model.
- A path is marked as free of text only in a commit that finds none. Every writer changes the mark before it stores one.
- A collection that such a model creates begins with the mark for `_id`. With it, a miss by id needs no search.
"""

from collections.abc import Callable, Iterable, Sequence

from zkv.core.shard.atomic_batch import CheckRange
from zkv.documents.store.catalogue.forms import TextSearch
from zkv.documents.store.catalogue.state import StoreState, attempts
from zkv.documents.store.layout.bson_codec import Document
from zkv.documents.store.layout.collection import Collection, Namespace, TextReader
from zkv.documents.store.layout.requests import Steps
from zkv.documents.store.sources.text_searches import run_searches, text_prefixes
from zkv.documents.store.writing.row_operations import Change
from zkv.documents.values.index_entries import index_values


def with_written_text(collection: Collection, changes: Sequence[Change]) -> Collection | None:
    """Return the collection with a mark that the texts of these changes need, or None if it has all."""
    for path, has_text in collection.has_text.items():
        for change in () if has_text else changes:
            if change.after is not None and _has_text(change.after.document, path):
                return collection._replace(has_text={**collection.has_text, path: True})
    return None


def _has_text(document: Document, path: str) -> bool:
    return type(document["_id"]) is str if path == "_id" else str in map(type, index_values(document, path))


def lacks_mark(collection: Collection, reader: TextReader) -> bool:
    """Whether `has_text` lacks the path of a stored reader, as after the collection was spread or restored."""
    return not collection.is_in_one_shard and reader.path not in collection.has_text


def with_readers(
    state: StoreState, collection: Collection, readers: Iterable[TextReader]
) -> Steps[tuple[Collection, list[CheckRange]]]:
    """Return the collection with the marks of these readers, and the conditions under which they are true."""
    has_text, conditions = dict(collection.has_text), []
    for path in sorted({one.path for one in readers if one.path == "_id" or not collection.is_in_one_shard}):
        search = TextSearch(text_prefixes(collection, path), _nothing, _nothing)
        pages = [page for one in (yield from run_searches(collection, [search], state.run_all)) for page in one.pages]
        has_text[path] = not search.prefixes or any(page.rows for page in pages)
        if not has_text[path] and not state.is_in_transaction:  # a transaction checks all its reads
            conditions += pages
    return collection._replace(text_readers=collection.text_readers.union(readers), has_text=has_text), conditions


def renew_marks(
    state: StoreState, namespace: Namespace, readers_of: Callable[[Collection], list[TextReader]]
) -> Steps[None]:
    """Store the readers, and find out again which of their paths have text."""
    for _ in attempts():
        collection = yield from state.catalogue.without_view(namespace)
        if collection is None:
            return
        marked, conditions = yield from with_readers(state, collection, readers_of(collection))
        if marked == collection or (yield from state.catalogue.change_indexes(marked, marked.indexes, also=conditions)):
            return


def _nothing(_: object) -> bool:
    return False
