"""Enforces unique indexes by the keys of their entries, and builds the error E11000 for a duplicate.

The key of an entry in a unique index has no `_id`, so two documents with the same values need the same row. Such an
entry is put on condition that its key is absent, as `writing.row_operations` puts a new document. If that condition
fails, `duplicate` builds the error.
"""

import sys

from zkv.core.shard.commands import Put, PutIf
from zkv.documents.collation.folding import has_string
from zkv.documents.errors import Code, DocumentError
from zkv.documents.query.used_paths import filter_paths
from zkv.documents.scalars.types import shown
from zkv.documents.store.catalogue.index_library_versions import inexact_rule
from zkv.documents.store.indexes.entries import key_value
from zkv.documents.store.layout.bson_codec import Document
from zkv.documents.store.layout.collection import ID_INDEX, Collection, Index
from zkv.documents.store.layout.keys import (
    SLASH,
    UNIQUE_ENTRY,
    holds_id,
    index_number_of,
    index_prefix,
    kind_of,
)
from zkv.documents.values import lookup


def entry_key(collection: Collection, bucket: int, index: Index, values: bytes, encoded: bytes) -> bytes:
    """The key of an index entry. In a unique index it does not end with the `_id`, so equal values collide."""
    return collection.entry_prefix(bucket, index) + values + (b"" if index.is_unique else encoded)


def put_entry(prefix: bytes, index: Index, values: bytes, encoded: bytes) -> Put | PutIf:
    """Build the operation that stores an index entry. `prefix` is the `entry_prefix` of the index.

    An entry of a unique index must be new, and its value is the encoded `_id`. Any other entry has the `_id` at the end
    of its key, and its value says where that begins.
    """
    if index.is_unique:
        return PutIf(prefix + values, encoded, 0)
    return Put(prefix + values + encoded, len(values).to_bytes(2, "big"))


def require_exact_rule(index: Index, old: Document, new: Document) -> None:
    """Raise DocumentError if an approximate unique index would have to judge a string, which can have two keys there.

    Its partial filter also compares by those keys. `old` is empty for an insert.
    """
    if index.is_approximate and index.is_unique:
        paths = [*dict(index.fields), *(filter_paths(index.partial_filter or {}) or ())]
        before, after = ([list(lookup(document, path)) for path in paths] for document in (old, new))
        if has_string(after) and after != before:
            raise inexact_rule(index)


def owner_of(key: bytes, value: bytes) -> bytes:
    """The encoded `_id` in an entry that `put_entry` has stored."""
    if kind_of(key) == UNIQUE_ENTRY:
        return value
    values_start = key.index(SLASH) + 1 + len(index_prefix(index_number_of(key), is_unique=False))
    return key[values_start + int.from_bytes(value, "big") :]


def duplicate(collection: Collection, key: bytes, document: Document) -> DocumentError:
    """Build the error E11000 for a document whose `_id` or unique entry, which has this key, already exists."""
    if holds_id(key):
        return _duplicate_key(collection, ID_INDEX, {"_id": 1}, {"_id": document["_id"]})
    number = index_number_of(key)
    index = next(index for index in collection.indexes if index.number == number)
    taken = key[key.index(SLASH) + 1 + len(index.prefix) :]
    return _duplicate_key(collection, index.name, index.key_pattern, key_value(index, document, taken))


def _duplicate_key(collection: Collection, name: str, pattern: Document, value: Document) -> DocumentError:
    fields = ", ".join(f"{path}: {shown(part, sys.maxsize)}" for path, part in value.items())  # libraries parse them
    what = f"E11000 duplicate key error collection: {collection.namespace} index: {name} dup key: {{ {fields} }}"
    return DocumentError(what, Code.DuplicateKey, details={"keyPattern": pattern, "keyValue": value})
