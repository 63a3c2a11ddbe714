"""Decodes the values by which rows of the document store refer to databases and collections.

Each function raises ValueError for a value that the store would not write.
"""

import re
from typing import Any, Final

from zkv.core.formats import tenants
from zkv.core.formats.collection_ids import ID_PATTERN

DATABASE: Final = rb'[^/\\. "$*<>:|?\0]{1,63}'
ID: Final = ID_PATTERN
_NAME: Final = re.compile(rb"(%b)\0(?!\.)[^\0$]+(?<!\.)" % DATABASE)
_NAME_BYTES_MAX: Final = 255
_DEPTH_MAX: Final = 200  # each client must be able to decode the rows of the catalogue
_BUCKET: Final = re.compile(rb"(%b)!?(?:\*|[0-9a-f]?/)?" % ID)


def documents_in(value: bytes) -> list[dict[str, Any]]:
    """Decode any number of BSON documents."""
    import bson

    try:
        return bson.decode_all(value, bson.CodecOptions(datetime_conversion=bson.DatetimeConversion.DATETIME_AUTO))
    except (bson.errors.InvalidBSON, RecursionError) as error:
        raise ValueError("it is not BSON") from error


def fields_in(value: bytes, required: dict[str, type], optional: dict[str, type]) -> dict[str, Any]:
    """Decode one BSON document that has exactly these fields, with these types."""
    (document,) = documents_in(value)
    require_fields(document, required, optional)
    _require_depth(document, _DEPTH_MAX)
    return document


def _require_depth(value: Any, left: int) -> None:
    import bson

    if not left:
        raise ValueError("it is nested too deeply")
    if isinstance(value, bson.DBRef | bson.Code):
        value = value.as_doc() if isinstance(value, bson.DBRef) else value.scope
    if isinstance(value, dict):
        value = list(value.values())
    if isinstance(value, list):
        for inner in value:
            _require_depth(inner, left - 1)


def require_fields(document: object, required: dict[str, type], optional: dict[str, type]) -> None:
    """Check that this is a document with exactly these fields and types."""
    kinds = required | optional
    if not isinstance(document, dict) or not set(required) <= set(document) <= set(kinds):
        raise ValueError("it has other fields than expected")
    for name, value in document.items():
        if not isinstance(value, kinds[name]):
            raise ValueError(f"its field {name} has the wrong type")


def database_in(name: bytes) -> str:
    """Return the database of a name in the form DATABASE NUL COLLECTION. For a tenant's, return the app."""
    database, separator, collection = name.partition(b"\0")
    if tenant := tenants.tenant_of(database.decode()):
        name = tenant[0].encode() + separator + collection
    if _NAME.fullmatch(name) is None or len(name) > _NAME_BYTES_MAX:
        raise ValueError("it has an invalid name")
    return name.decode().partition("\0")[0]


def database_of(name: Any) -> str:
    """Return the database of a decoded name, which is a pair or a document."""
    if isinstance(name, list):
        name = dict(zip(("database", "collection"), name, strict=True))
    require_fields(name, {"database": str, "collection": str}, {})
    return database_in(f"{name['database']}\0{name['collection']}".encode())


def id_in(bucket: object) -> bytes:
    """Return the id in the prefix of a bucket, or in an item of a list of former collections."""
    found = _BUCKET.fullmatch(bucket) if type(bucket) is bytes else None
    if found is None:
        raise ValueError("it has an invalid id")
    return found[1]
