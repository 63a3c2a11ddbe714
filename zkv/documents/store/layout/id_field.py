"""Makes `_id` the first field of a new document, generates a missing one, and decides which values it can have."""

from collections.abc import Callable, Mapping
from typing import Any

from zkv.documents.errors import Code, DocumentError
from zkv.documents.scalars.nesting_depth import check_depth
from zkv.documents.store.layout.bson_codec import decode, encode
from zkv.documents.store.layout.document_size import require_size
from zkv.documents.store.layout.exact_bson import with_id, with_id_first
from zkv.documents.store.layout.stored_documents import NewDocument, can_be_too_deep
from zkv.documents.values import encode_key, is_exact


def new_document(place: int, given: bytes | Mapping[str, Any], new_id: Callable[[], object]) -> NewDocument:
    """Check a document for an insert, and return it with `_id` first. Raises DocumentError if it is invalid.

    A document without an `_id` gets one from `new_id`. `place` is its position in the command.
    """
    document = decode(given) if isinstance(given, bytes) else dict(given)
    if not isinstance(given, bytes) or can_be_too_deep(given):
        check_depth(document)
    if not isinstance(given, bytes):
        content = encode({"_id": document.pop("_id") if "_id" in document else new_id(), **document})
        document = decode(content)  # the values as they will be read: decoding can change their types
    elif "_id" not in document:
        document = {"_id": new_id(), **document}
        content = with_id(given, document["_id"])
    elif next(iter(document)) != "_id":
        content = with_id_first(given, document)
        document = {"_id": document.pop("_id"), **document}
    else:
        content = given
    require_size(content)
    return NewDocument(place, document, content, encoded_id(document["_id"]))


def encoded_id(value: object) -> bytes:
    """Encode an `_id` as it appears in keys. Raises DocumentError if the value is not allowed as an `_id`."""
    if isinstance(value, list):
        raise DocumentError("The '_id' value cannot be of type array", Code.InvalidIdField)
    if isinstance(value, dict) and any(name.startswith("$") for name in value):
        raise DocumentError("_id fields may not contain '$'-prefixed fields", Code.DollarPrefixedFieldName)
    if type(value).__name__ in ("Regex", "Pattern"):
        raise DocumentError("The '_id' value cannot be of type regex", Code.InvalidIdField)
    encoded = encode_key(value)
    if not is_exact(encoded):
        raise DocumentError("the _id is too long: it needs more than 1,984 bytes in a key", 17280)
    return encoded
