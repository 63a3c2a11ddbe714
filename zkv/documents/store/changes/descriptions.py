"""Encodes descriptions, which tell a change stream what an operation has done to a document.

A description is a BSON document, and one row can hold several. The next write overwrites that row, so only the
changefeed keeps the earlier descriptions. They have these fields:

    type, _id            the operation and its document
    key                  the fields of its shard key before the operation, or after an insert
    updated, removed     the changed fields of an update, by their dotted paths
    truncated            the arrays that it has shortened
    places               in place of `updated`, if the values are large: where the state after the update has them
    ambiguous            the parts of those paths that a dot or a number makes ambiguous
    before               the document before the operation, if the collection keeps images; null: it is too large
    kind                 the former tag of a document that is deleted or gets another one: see `former_kinds`
    undo                 turns the state after the operation into that before it: see `journal`
    lsid, txn, user      the transaction; the first description has them for all of its row
    at                   likewise, the stamp of a write from before commit times
    step                 the place of the row among those of a transaction in other buckets: see `transaction_steps`

An update with `truncated` or `places` is stored with the type `replace`. These fields tell it from a replacement.
"""

from collections.abc import Iterator, Mapping, Sequence
from typing import Any, Final

from bson import Int64

from zkv.documents.meter import each
from zkv.documents.store.changes.updated_fields import Differences, Place
from zkv.documents.store.layout import limits
from zkv.documents.store.layout.bson_codec import OBJECT_TYPE, Document, decode, enclosed, encode, encode_exactly
from zkv.documents.store.layout.retryable_writes import RetryId

INSERT: Final = "insert"
UPDATE: Final = "update"
REPLACE: Final = "replace"
DELETE: Final = "delete"
HOME: Final = "home"  # no operation: see `Journal.pass_home`
RENAME: Final = "rename"
SHARD: Final = "shard"
DROP: Final = "drop"
DROP_DATABASE: Final = "dropDatabase"
_FEW: Final = 64  # paths; more need ticks


def describe(kind: str, identity: Any) -> bytes:
    """Encode the description of an insert, a replacement or a deletion of the document whose `_id` is `identity`."""
    return encode({"type": kind, "_id": identity})


def describe_update(identity: Any, found: Differences) -> bytes:
    """Encode the description of an update. If the new values are too large, only their paths are stored.

    If even the paths are too large, or two changed fields have the same dotted path, the update is described as a
    replacement.
    """
    ambiguous: dict[str, Place] = {}
    pairs = found.updated if len(found.updated) < _FEW else each(found.updated)
    updated = {_path(place, ambiguous): value for place, value in pairs}
    removed = [_path(place, ambiguous) for place in each(found.removed)] if found.removed else []
    fields: Document = {"type": UPDATE, "_id": identity, "updated": updated, "removed": removed}
    if found.truncated:
        truncated = [{"field": _path(place, ambiguous), "newSize": size} for place, size in each(found.truncated)]
        fields |= {"type": REPLACE, "truncated": truncated}
    if ambiguous:
        fields["ambiguous"] = ambiguous
    content = encode(fields)
    if len(content) > limits.EVENT_FIELDS_BYTES_MAX:
        del fields["updated"]
        content = encode(fields | {"type": REPLACE, "places": [place for place, _ in found.updated]})
    is_complete = len(content) <= limits.EVENT_FIELDS_BYTES_MAX and len(updated) == len(found.updated)
    return content if is_complete else describe(REPLACE, identity)


def with_fields(description: bytes, fields: bytes) -> bytes:
    """Append encoded BSON fields to a description."""
    return enclosed(description[4:-1] + fields)


def with_key(description: bytes, values: Document) -> bytes:
    """Add the values of a shard key to a description, unless they are too large."""
    is_plain = "_id" not in values and not any(isinstance(value, dict | list) for value in values.values())
    content = encode(values) if is_plain else encode_exactly(values)  # the first is several times quicker
    if len(content) > limits.SHARD_KEY_BYTES_MAX:
        return description
    return with_fields(description, b"%ckey\0%b" % (OBJECT_TYPE, content))


def commit_fields(transaction: RetryId | None) -> bytes:
    """Encode the fields that all operations of a driver's transaction share."""
    fields: Document = {}
    if transaction is not None:
        fields |= {"lsid": transaction.session, "txn": transaction.number}
        fields |= {"user": transaction.owner} if transaction.owner else {}
    return encode(fields)[4:-1] if fields else b""


def describe_rename(source: Mapping[str, str], target: Mapping[str, str]) -> bytes:
    """Encode the description that tells change streams of a collection's rename from `source` to `target`."""
    return encode({"type": RENAME, "ns": source, "to": target})


def describe_database_drop(database: str, collections: Sequence[bytes], stamp: int) -> bytes:
    """Describe the drop of a database. Each of its collections gets this description, after its own drop."""
    return encode({"type": DROP_DATABASE, "database": database, "collections": list(collections), "at": Int64(stamp)})


def describe_sharding() -> bytes:
    """Describe that an empty collection is replaced by a sharded one, so that streams do not report a drop."""
    return encode({"type": SHARD})


def descriptions(value: bytes) -> Iterator[tuple[Document, bytes]]:
    """Yield each description in the value of a row, both decoded and as bytes."""
    start = 0
    while start < len(value):
        end = start + int.from_bytes(value[start : start + 4], "little")
        part = value[start:end]
        yield decode(part), part
        start = end


def dotted(place: Sequence[str | int]) -> str:
    """Join field names and array positions to a dotted path, as events show it."""
    return ".".join(map(str, place))


def _path(place: Place, ambiguous: dict[str, Place]) -> str:
    """Return the dotted path of a place. If the path cannot be split back into its parts, add it to `ambiguous`."""
    if len(place) == 1 and type(name := place[0]) is str and "." not in name:
        return name
    path = dotted(place)
    if path.count(".") >= len(place) or (len(place) > 1 and any(map(_looks_like_position, place[1:]))):
        ambiguous[path] = place
    return path


def _looks_like_position(part: str | int) -> bool:
    return isinstance(part, str) and part.isascii() and part.isdigit() and (part == "0" or part[0] != "0")
