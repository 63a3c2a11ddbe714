"""Chooses the bucket of a document by its shard key, and builds the locator by which its `_id` finds it.

In a collection with a `placement`, the hash of these fields chooses a document's bucket. The hash of its `_id` chooses
its *home*. The home has the *locator*, a unique entry that names the document's bucket. Each commit that inserts,
deletes or moves a document also writes its locator. So an `_id` is unique in the whole collection (rule 86).
"""

from collections.abc import Iterable, Mapping
from typing import Any, Final

from zkv.core.shard.commands import PutIf
from zkv.documents.errors import Code, DocumentError
from zkv.documents.store.layout import limits
from zkv.documents.store.layout.bson_codec import Document, encode
from zkv.documents.store.layout.collection import Collection
from zkv.documents.store.layout.keys import LOCATOR
from zkv.documents.values import MISSING, encode_key
from zkv.documents.values.paths import as_document

# The placing field of a collection that has lost its shard key. No filter can name it, so documents can lie anywhere.
LOST_KEY: Final = "$lost"


def bucket_of_values(collection: Collection, values: Iterable[object]) -> int:
    """The bucket for these values of the placing fields. Equal values, such as 1 and 1.0, have the same encoding."""
    return collection.bucket(b"".join(map(_encoded, values)))


def bucket_of_document(collection: Collection, document: Document, encoded_id: bytes) -> int:
    """The bucket in which a document belongs, in any collection."""
    if not collection.placement:
        return collection.bucket(encoded_id)
    return bucket_of_values(collection, [_value_at(document, path) for path in collection.placement])


def key_values(collection: Collection, document: Document) -> Document:
    """The fields of the declared shard key that the document has, by their dotted paths."""
    values = {path: _value_at(document, path) for path in collection.declared_key or ()}
    return {path: value for path, value in values.items() if value is not MISSING}


def has_other_key(collection: Collection, before: Document, after: Document) -> bool:
    """Whether an update changes a value of the shard key."""
    for path in collection.declared_key or ():
        old, new = _value_at(before, path), _value_at(after, path)
        if _encoded(old) != _encoded(new):
            return True
    return False


def require_valid_key(collection: Collection, document: Document, *, is_update: bool) -> None:
    """Raise DocumentError if the document's shard key has an array, which no single bucket fits, or is too large."""
    values = key_values(collection, document)
    for path, value in values.items():
        if isinstance(value, list):
            what = f"Shard key cannot contain array values or array descendants, as {path} does"
            raise DocumentError(what, Code.NotSingleValueField if is_update else Code.ShardKeyNotFound)
    if len(encode(values)) > limits.SHARD_KEY_BYTES_MAX:
        raise DocumentError(f"the shard key has more than {limits.SHARD_KEY_BYTES_MAX} bytes", Code.BadValue)


def named_bucket(collection: Collection, spec: Mapping[str, Any]) -> int | None:
    """The bucket that a filter names by plain equalities on all placing fields, or None. The filter can be invalid.

    The result is only a guess of where the matches are. It also chooses the row with the outcome of a retryable write,
    so all releases must compute the same one. That is why it does not come from the planner.
    """
    if not collection.placement:
        return None
    further = spec.get("$and")
    parts = [spec, *further] if isinstance(further, list) else [spec]
    values = []
    for path in collection.placement:
        value = next((part[path] for part in parts if isinstance(part, Mapping) and path in part), MISSING)
        if isinstance(value, Mapping) and any(name.startswith("$") for name in value):
            value = value.get("$eq", MISSING)
        if value is MISSING:
            return None
        values.append(value)
    return bucket_of_values(collection, values)


def locator_key(collection: Collection, encoded_id: bytes) -> bytes:
    """The key of the row that names the bucket of the document with this encoded `_id`."""
    return collection.prefixes[collection.bucket(encoded_id)] + LOCATOR + encoded_id


def put_locator(collection: Collection, bucket: int, encoded_id: bytes) -> PutIf:
    """Build the operation that stores the locator of a new document. Its value is one byte: the bucket."""
    return PutIf(locator_key(collection, encoded_id), bytes([bucket]), 0)


def _encoded(value: object) -> bytes:
    return encode_key(None if value is MISSING else value)


def _value_at(document: Document, path: str) -> object:
    """The value at a dotted path, or the first array on the way to it, or MISSING."""
    if "." not in path:
        return document.get(path, MISSING)
    value: object = document
    for part in path.split("."):
        if isinstance(value, list):
            break
        value = (as_document(value) or {}).get(part, MISSING)
    return value
