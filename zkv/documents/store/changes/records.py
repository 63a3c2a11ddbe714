"""The row of a bucket that describes its last changes, for change streams.

A changefeed has the new value of each document. This row adds what the value does not say: which fields an update has
changed, and the `_id` of a deleted document. It is written in the same atomic batch, before the documents. A document
without a description was inserted. Only the changefeed keeps earlier descriptions.
"""

from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from typing import Any, Final, NamedTuple

from zkv.documents.store.changes.differences import differences
from zkv.documents.store.layout import limits
from zkv.documents.store.layout.bson_codec import Document, decode, encode
from zkv.documents.store.layout.exact_bson import exact_form

INSERT: Final = "insert"  # only of documents in pieces, whose row does not show the `_id`
UPDATE: Final = "update"
REPLACE: Final = "replace"
DELETE: Final = "delete"
RENAME: Final = "rename"
SHARD: Final = "shard"
DROP_DATABASE: Final = "dropDatabase"


class DocumentChange(NamedTuple):
    """A change of an existing document. `after` None: it was deleted."""

    before: Document
    after: Document | None
    is_replacement: bool


def describe(changes: Iterable[DocumentChange], *, keeps_before: bool) -> bytes:
    """The value of the row for these changes, in their order. `keeps_before`: with the documents before the change."""
    return b"".join(_describe(one, _before(one.before) if keeps_before else {}) for one in changes)


def describe_inserts(identities: Iterable[Any]) -> bytes:
    """Describe new documents whose rows do not have their content."""
    return b"".join(encode({"type": INSERT, "_id": identity}) for identity in identities)


def describe_rename(source: Mapping[str, str], target: Mapping[str, str]) -> bytes:
    """Describe that the collection has another name."""
    return encode({"type": RENAME, "ns": source, "to": target})


def describe_database_drop(database: str, collections: Sequence[bytes]) -> bytes:
    """Describe that the database was dropped. Each of its collections gets this, after its own end."""
    return encode({"type": DROP_DATABASE, "database": database, "collections": list(collections)})


def describe_sharding() -> bytes:
    """Describe that the documents of the collection get another place."""
    return encode({"type": SHARD})


def descriptions(value: bytes) -> Iterator[tuple[Document, bytes]]:
    """Each description in the value of a row, and its bytes."""
    start = 0
    while start < len(value):
        end = start + int.from_bytes(value[start : start + 4], "little")
        part = value[start:end]
        yield decode(part), part
        start = end


def only_of(value: bytes, is_wanted: Callable[[Any], bool]) -> bytes:
    """The descriptions of the documents whose `_id` is wanted."""
    return b"".join(part for one, part in descriptions(value) if "_id" not in one or is_wanted(one["_id"]))


def shortened(value: bytes) -> bytes:
    """The same changes in as few bytes as possible."""
    return b"".join(
        encode({"type": DELETE if one["type"] == DELETE else REPLACE, "_id": exact_form(one, part)["_id"]})
        for one, part in descriptions(value)
    )


def _describe(change: DocumentChange, before: Document) -> bytes:
    identity = change.before["_id"]
    if change.after is None:
        return encode({"type": DELETE, "_id": identity, **before})
    if not change.is_replacement:
        updated, removed = differences(change.before, change.after)
        fields = {"type": UPDATE, "_id": identity, "updated": updated, "removed": removed}
        content = encode({**fields, **before})
        if len(content) <= limits.EVENT_FIELDS_BYTES_MAX or len(encode(fields)) <= limits.EVENT_FIELDS_BYTES_MAX:
            return content
    # The whole document says the same as many changed fields, and the changefeed has it already.
    return encode({"type": REPLACE, "_id": identity, **before})


def _before(document: Document) -> Document:
    return {"before": document} if len(encode(document)) <= limits.EVENT_BEFORE_BYTES_MAX else {}
