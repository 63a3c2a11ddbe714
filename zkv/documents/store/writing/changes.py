"""The operations with which a document and its index entries change together, and what a failed one means."""

from collections.abc import Iterable

from zkv.core.shard.atomic_batch import AtomicOperation
from zkv.core.shard.commands import Delete, Increment, Put, PutIf
from zkv.documents.errors import Code, DocumentError
from zkv.documents.store import limits
from zkv.documents.store.bson_codec import Document
from zkv.documents.store.change_streams.records import DocumentChange, describe
from zkv.documents.store.collection import ID_INDEX, Collection, Index
from zkv.documents.store.indexes.entries import ENTRIES_MAX, NO_ENTRIES, entries_of, has_same_entries, key_value
from zkv.documents.store.keys import COUNT, DESCRIPTION, DOCUMENT, index_number_of, kind_of
from zkv.documents.store.large_values import piece_keys
from zkv.documents.store.stored_documents import NewDocument, Stored, document_key
from zkv.documents.store.validation import keeps_before
from zkv.documents.store.writing.effects import Effect
from zkv.errors import TooLarge


class NewMultikey(Exception):
    """The document is the first with several entries in this index. Queries must know that before it is stored."""

    def __init__(self, index: Index) -> None:
        super().__init__(index.name)
        self.index = index


def change(
    collection: Collection, bucket: int, encoded: bytes, old: Stored | None, new: NewDocument | None
) -> list[AtomicOperation]:
    """The operations that store `new` in place of `old`. The document comes first, so that its condition counts first.

    The number of documents is not part of it: see `count_change`. Raises NewMultikey.
    """
    key = document_key(collection, bucket, encoded)
    version = old.row.version if old is not None else 0
    operations: list[AtomicOperation] = [PutIf(key, new.content, version) if new is not None else Delete(key, version)]
    if old is not None and old.header:
        operations += [Delete(piece) for piece in piece_keys(collection.prefixes[bucket], old.header)]
    for index in collection.indexes:
        if old is not None and new is not None and has_same_entries(index, old.document, new.document):
            continue
        before = entries_of(index, old.document).values if old is not None else frozenset()
        after = entries_of(index, new.document) if new is not None else NO_ENTRIES
        if after.is_multikey and not index.is_multikey:
            raise NewMultikey(index)
        removed, added = sorted(before - after.values), sorted(after.values - before)
        operations += [Delete(entry_key(collection, bucket, index, one, encoded)) for one in removed]
        operations += [put_entry(collection, bucket, index, one, encoded) for one in added]
    if len(operations) > ENTRIES_MAX:
        what = f"the write changes {len(operations) - 1} index entries; the maximum is {ENTRIES_MAX}"
        raise DocumentError(what, Code.CannotCreateIndex)
    return operations


def entry_key(collection: Collection, bucket: int, index: Index, values: bytes, encoded: bytes) -> bytes:
    """The key of an index entry. Those of a unique index do not have the `_id`."""
    return collection.prefixes[bucket] + index.prefix + values + (b"" if index.is_unique else encoded)


def put_entry(collection: Collection, bucket: int, index: Index, values: bytes, encoded: bytes) -> Put | PutIf:
    """Store an index entry. One of a unique index must be new, the others know where their `_id` begins."""
    key = entry_key(collection, bucket, index, values, encoded)
    return PutIf(key, encoded, 0) if index.is_unique else Put(key, len(values).to_bytes(2, "big"))


def description(collection: Collection, bucket: int, effects: Iterable[Effect]) -> list[AtomicOperation]:
    """Tell change streams what has become of existing documents. It comes before the operations on them.

    Raises TooLarge if these are too many documents for one log entry.
    """
    changes = [
        DocumentChange(before.document, after.document if after is not None else None, is_replacement)
        for before, after, is_changed, is_replacement in effects
        if before is not None and is_changed
    ]
    if not changes:
        return []
    value = describe(changes, keeps_before=keeps_before(collection.validation))
    if len(value) > limits.ROW_BYTES:
        raise TooLarge(f"the description of {len(changes)} changes has {len(value)} bytes")
    return [Put(collection.prefixes[bucket] + DESCRIPTION, value)]


def count_change(collection: Collection, bucket: int, by: int) -> Increment:
    """Change the number of documents of the bucket."""
    return Increment(collection.prefixes[bucket] + COUNT, by)


def duplicate(collection: Collection, key: bytes, document: Document) -> DocumentError:
    """The error after the condition on this key has failed: another document has a value that must be unique."""
    if kind_of(key) == DOCUMENT:
        return _duplicate_key(collection, ID_INDEX, {"_id": 1}, {"_id": document["_id"]})
    number = index_number_of(key)
    index = next(index for index in collection.indexes if index.number == number)
    return _duplicate_key(collection, index.name, index.key_pattern, key_value(index, document))


def _duplicate_key(collection: Collection, name: str, pattern: Document, value: Document) -> DocumentError:
    shown = ", ".join(f"{path}: {_shown(one)}" for path, one in value.items())
    what = f"E11000 duplicate key error collection: {collection.namespace} index: {name} dup key: {{ {shown} }}"
    return DocumentError(what, Code.DuplicateKey, details={"keyPattern": pattern, "keyValue": value})


def _shown(value: object) -> str:
    return f'"{value}"' if isinstance(value, str) else "null" if value is None else str(value)
