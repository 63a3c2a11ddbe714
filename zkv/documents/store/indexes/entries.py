"""Computes the entries of a document in an index: its indexed values, encoded so that their bytes sort in order."""

from collections.abc import Iterable, Mapping, Sequence, Set
from functools import lru_cache, partial
from hashlib import blake2b
from itertools import chain
from typing import Any, Final, NamedTuple

from zkv.documents.collation import Collation, fold
from zkv.documents.collation.icu_limits import CostlyText, on_indexed_texts, permitting
from zkv.documents.collation.scopes import filter_in
from zkv.documents.errors import Code, DocumentError
from zkv.documents.meter import each, ordered, tick
from zkv.documents.query import Filter, compile_filter
from zkv.documents.query.used_paths import filter_paths
from zkv.documents.store.catalogue.index_library_versions import is_ranked, require_readable
from zkv.documents.store.indexes.kinds import KINDS
from zkv.documents.store.indexes.ranked_text import ranked_entries
from zkv.documents.store.layout import limits
from zkv.documents.store.layout.bson_codec import Document, decode, encode
from zkv.documents.store.layout.collection import NOT_NULL, Index
from zkv.documents.values import encode_key, index_entries, is_exact, lookup
from zkv.documents.values.order import MISSING

VALUES_BYTES_MAX: Final = 2_000  # of an entry, so that the encoded `_id` fits into the key, too
HASH_BYTES: Final = 16
KEPT_BYTES: Final = VALUES_BYTES_MAX - HASH_BYTES  # of longer values
_CHANGING_OPTIONS: Final = frozenset(("sparse", "partialFilterExpression", "collation"))  # they change the entries


class Entries(NamedTuple):
    """The entries of one document in one index, each as its encoded values.

    `is_multikey` says that the index must be marked as multikey: the document has several entries, or values that are
    too long to keep their order. `array_places` has the positions of the fields in which the entries differ.
    """

    values: frozenset[bytes]
    is_multikey: bool
    array_places: Sequence[int] = ()

    def needed_index(self, index: Index) -> Index | None:
        """The index with the multikey marks that these entries need, or None if it already has them."""
        if not self.is_multikey or (index.is_multikey and all(map(index.has_array, self.array_places))):
            return None
        return index.as_multikey(self.array_places)


NO_ENTRIES: Final = Entries(frozenset(), False)


def entries_of(index: Index, document: Document, replaced: Document | None = None) -> Entries:
    """Compute the entries of a document. Raises DocumentError if the index cannot hold it.

    A write passes `replaced`: the previous document, or an empty one for an insert. Some limits apply only to values
    that the write adds.
    """
    tick()
    if index.library:
        require_readable(index)
    try:
        return _entries(index, document, replaced)
    except CostlyText:
        if not index.is_ready:
            raise
    return _entries_of_stored_texts(index, document, replaced)


def _entries_of_stored_texts(index: Index, document: Document, replaced: Document | None) -> Entries:
    """Compute the entries of a document that has a text above the limit for ICU.

    An earlier release can have indexed such a text. It stays allowed, so that its document can still be changed or
    deleted.
    """
    if replaced is None:
        return on_indexed_texts(_entries, index, document, None)
    indexed: set[str] = set()

    def note(text: str) -> bool:
        indexed.add(text)
        return True

    if replaced:
        permitting(note, partial(_entries, index, replaced, None))
    return permitting(indexed.__contains__, partial(_entries, index, document, replaced))


def _entries(index: Index, document: Document, replaced: Document | None) -> Entries:
    if (filter := index.partial_filter) is not None:
        if _is_plainly_not_null(filter, document):
            index = index.with_nulls()  # `scalar_entry` takes no partial index
        elif not _filter_of(encode(filter), index.collation).matches(document):
            return NO_ENTRIES
    if (scalar := scalar_entry(index, document)) is not None:
        return Entries(frozenset((scalar,)), False)
    if index.kind and is_ranked(index):
        ranked = ranked_entries(index, document)
        _check_count(index, len(ranked))
        return Entries(frozenset(map(shortened, each(ranked))), len(ranked) > 1)
    found = _values_of_kind(index, document, replaced) if index.kind else _ordinary_values(index, document)
    _check_count(index, len(found))
    encoded = [
        [encode_key(value, descending=descending) for value, (_, descending) in zip(values, index.fields, strict=True)]
        for values in each(found)
    ]
    joined = [b"".join(values) for values in encoded]
    is_long = any(len(one) > VALUES_BYTES_MAX for one in joined) or not all(
        map(is_exact, chain.from_iterable(each(encoded)))
    )
    columns = zip(*encoded, strict=True) if len(found) > 1 else ()
    array_places = [place for place, column in enumerate(columns) if len(set(column)) > 1]
    return Entries(frozenset(map(shortened, joined)), len(found) > 1 or is_long, array_places)


def _check_count(index: Index, count: int) -> None:
    if count > limits.INDEX_ENTRIES_MAX:
        what = f"the document has {count} entries in the index {index.name}"
        raise DocumentError(f"{what}; the maximum is {limits.INDEX_ENTRIES_MAX}", Code.CannotCreateIndex)


def _is_plainly_not_null(filter: Mapping[str, Any], document: Document) -> bool:
    """A shortcut: whether the filter only excludes null, in top-level fields that have a text or an integer."""
    for path, condition in filter.items():
        if condition != NOT_NULL or "." in path or not isinstance(document.get(path), (str, int)):
            return False
    return True


def scalar_entry(index: Index, document: Document) -> bytes | None:
    """A shortcut for the usual case: return the only entry of a document with short values and no arrays.

    Returns None if the document or the index needs `entries_of`.
    """
    if index.kind or not _CHANGING_OPTIONS.isdisjoint(index.options):
        return None
    values = b""
    for path, is_descending in index.fields:
        value: Any = document
        for name in path.split("."):
            if type(value) is not dict:
                return None
            value = value.get(name)
        if type(value) is list:
            return None
        values += encode_key(value, descending=is_descending)
    return values if len(values) <= KEPT_BYTES else None


def _ordinary_values(index: Index, document: Document) -> Sequence[tuple[Any, ...]]:
    if index.is_sparse and not any(lookup(document, path) for path, _ in index.fields):
        return ()
    collation = index.collation
    if collation is not None:
        names = {path.partition(".")[0] for path, _ in index.fields}
        document = {name: fold(document[name], collation) for name in names if name in document}
    return index_entries(document, [path for path, _ in index.fields])


def _values_of_kind(index: Index, document: Document, replaced: Document | None = None) -> Sequence[tuple[Any, ...]]:
    kind, collation = KINDS[index.kind], index.collation
    if replaced is None or kind.written is None:
        found = kind.values(index, document)
    else:
        found = kind.written(index, document, replaced)
    return found if collation is None else [tuple(fold(list(values), collation)) for values in each(found)]


def sorted_entries(values: frozenset[bytes]) -> Iterable[bytes]:
    """Sort the values of entries for one loop. If there are many, other operations can run during the loop."""
    return each(ordered(values)) if len(values) > limits.READ_ROWS else sorted(values)


def has_same_entries(index: Index, before: Document, after: Document) -> bool:
    """Whether a change surely leaves the entries as they are, because no indexed field differs.

    False only means that they may differ. It is also the answer for a partial index, for one that can read any field,
    and if an indexed path begins with an array or an object.
    """
    paths = KINDS[index.kind].paths(index) if index.kind else [path for path, _ in index.fields]
    if paths is None or index.partial_filter is not None:
        return False
    for path in paths:
        name = path.partition(".")[0]
        old, new = before.get(name), after.get(name)
        if type(old) is not type(new) or isinstance(new, dict | list) or old != new:
            return False
        if new is None and (name in before) != (name in after):
            return False
    return True


def ignores(index: Index, names: Set[str]) -> bool:
    """Whether the entries of an index surely depend on none of these top-level fields."""
    if index.kind or not names.isdisjoint([path.partition(".")[0] for path, _ in index.fields]):
        return False
    if (filter := index.partial_filter) is None:
        return True
    tested = _names_in(encode(filter))
    return tested is not None and names.isdisjoint(tested)


def shortened(values: bytes) -> bytes:
    """The encoded values, or their beginning and a hash if they are too long."""
    if len(values) <= VALUES_BYTES_MAX:
        return values
    return values[:KEPT_BYTES] + blake2b(values, digest_size=HASH_BYTES).digest()


def key_value(index: Index, document: Mapping[str, Any], taken: bytes) -> Document:
    """Return the document's values, by path, in the index entry whose encoded values are `taken`.

    They are for the message of a duplicate key. For a special kind of index, or if no entry fits, each path gets its
    first value.
    """
    paths, collation = [path for path, _ in index.fields], index.collation
    for values in each(() if index.kind else index_entries(document, paths)):
        compared = values if collation is None else on_indexed_texts(fold, list(values), collation)
        parts = [encode_key(one, descending=is_down) for one, (_, is_down) in zip(compared, index.fields, strict=True)]
        if shortened(b"".join(parts)) == taken:
            return {path: None if one is MISSING else one for path, one in zip(paths, values, strict=True)}
    return {path: (lookup(document, path) or [None])[0] for path in paths}


@lru_cache(maxsize=256)
def _filter_of(spec: bytes, collation: Collation | None) -> Filter:
    return filter_in(collation, lambda: compile_filter(decode(spec)))


@lru_cache(maxsize=256)
def _names_in(spec: bytes) -> Set[str] | None:
    """The top-level fields that a filter tests, or None if it may test any."""
    paths = filter_paths(decode(spec))
    return None if paths is None else {path.partition(".")[0] for path in paths}
