"""Keeps the marks by which the writers of a value and the writers of its text know of each other.

Each commit requires the version of the index row, which has `Collection.text_readers` and `Collection.has_text`. So:

- A model stores its `TextReader` before its first value. Every later model that would write text there knows of it.
  If the path has text already, its writer may still run. Only a migration that is told otherwise stores the reader.
- A path is marked as free of text only in a commit that finds none. Every writer changes the mark before it stores one.
- A collection that such a model creates begins with the mark for `_id`. With it, a miss by id needs no search.
"""

from collections.abc import Iterable, Sequence

from zkv.core.shard.atomic_batch import CheckRange
from zkv.documents.errors import Code, DocumentError
from zkv.documents.store.catalogue.forms import Form, TextSearch
from zkv.documents.store.catalogue.state import StoreState, attempts
from zkv.documents.store.layout.bson_codec import Document
from zkv.documents.store.layout.collection import Collection, Namespace, TextReader
from zkv.documents.store.layout.requests import Steps
from zkv.documents.store.sources.text_searches import run_searches, text_prefixes
from zkv.documents.store.writing.row_operations import Change
from zkv.documents.values.indexed_values import index_values


def with_written_text(collection: Collection, changes: Sequence[Change]) -> Collection | None:
    """Return the collection with a mark that the texts of these changes need, or None if it has all."""
    for path, has_text in collection.has_text.items():
        for change in () if has_text else changes:
            if change.after is not None and stores_text(change.after.document, path):
                return collection._replace(has_text={**collection.has_text, path: True})
    return None


def stores_text(document: Document, path: str) -> bool:
    """Whether the document has a text at the path."""
    return type(document["_id"]) is str if path == "_id" else str in map(type, index_values(document, path))


def text_left(collection: Collection, path: str) -> DocumentError:
    """Build the refusal of a write whose unique value could repeat a stored text."""
    what = f"{collection.namespace} stores text in the unique field {path}, which the model reads as another type"
    advice = "stop the release that stores text, and run `zkv migrate --old-release-stopped`"
    return DocumentError(f"{what}; {advice}", Code.CannotCreateIndex)


def lacks_mark(collection: Collection, reader: TextReader) -> bool:
    """Whether `has_text` lacks the path of a stored reader, as after the collection was spread or restored."""
    return not collection.is_in_one_shard and reader.path not in collection.has_text


def with_readers(
    state: StoreState, collection: Collection, readers: Iterable[TextReader]
) -> Steps[tuple[Collection, list[CheckRange], list[str]]]:
    """Return the collection with these readers and their marks, and the conditions under which the marks are true.

    The third result has the paths that get their first reader although they have text.
    """
    has_text, conditions, contested = dict(collection.has_text), list[CheckRange](), []
    recorded = {one.path for one in collection.text_readers}
    for path in sorted({one.path for one in readers}):
        is_marked = path == "_id" or not collection.is_in_one_shard
        if not is_marked and path in recorded:
            continue
        search = TextSearch(text_prefixes(collection, path), _nothing, _nothing)
        pages = [page for one in (yield from run_searches(collection, [search], state.run_all)) for page in one.pages]
        is_found = any(page.rows for page in pages)
        if is_found and path not in recorded:
            contested.append(path)
        if is_marked:
            has_text[path] = is_found or not search.prefixes
        if is_marked and not is_found and state.transaction is None:  # a transaction checks all its reads
            conditions += pages
    marked = collection._replace(text_readers=collection.text_readers.union(readers), has_text=has_text)
    return marked, conditions, contested


def renew_marks(
    state: StoreState, namespace: Namespace, forms: Sequence[Form], *, writes: bool, may_change: bool
) -> Steps[list[str]]:
    """Store the readers of a release's forms, and find out again which of their paths have text.

    Unless a type `may_change`, this returns the paths at which another release stores another type, and stores nothing.
    """
    for _ in attempts():
        collection = yield from state.catalogue.without_view(namespace)
        if collection is None:
            break
        readers = [one for form in forms for one in form.text_readers(collection)]
        unique = {"_id", *(path for index in collection.indexes if index.is_unique for path, _ in index.fields)}
        others = unique.intersection(one.path for one in collection.text_readers) - {one.path for one in readers}
        ended = {path for path in others if any(form.may_store_text(path) for form in forms)}
        marked, conditions, contested = yield from with_readers(state, collection, readers)
        if (contested or ended) and not may_change:
            return sorted([*contested, *ended])
        marked = marked._replace(text_readers=frozenset(one for one in marked.text_readers if one.path not in ended))
        if not writes or marked == collection:
            break
        if (yield from state.catalogue.change_indexes(marked, marked.indexes, also=conditions)):
            break
    return []


def _nothing(_: object) -> bool:
    return False
