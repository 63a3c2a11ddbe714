"""The names of BSON types, and values as text in messages."""

import datetime
import re
import uuid
from collections.abc import Iterator, Mapping
from typing import Any, Final

from bson import Binary, Code, DatetimeMS, DBRef, Decimal128, Int64, MaxKey, MinKey, ObjectId, Regex, Timestamp
from bson.binary import UUID_SUBTYPE

from zkv.documents.values import MISSING
from zkv.documents.values.order import Verbatim

_SHOWN_LENGTH_MAX = 200

_NAMES: Final[dict[type, str]] = {
    type(MISSING): "missing",
    type(None): "null",
    bool: "bool",
    float: "double",
    Int64: "long",
    Decimal128: "decimal",
    str: "string",
    dict: "object",
    DBRef: "object",
    list: "array",
    tuple: "array",
    bytes: "binData",
    Binary: "binData",
    uuid.UUID: "binData",
    ObjectId: "objectId",
    datetime.datetime: "date",
    DatetimeMS: "date",
    Timestamp: "timestamp",
    Regex: "regex",
    re.Pattern: "regex",
    MinKey: "minKey",
    MaxKey: "maxKey",
}

TYPE_NUMBERS: Final = {
    "double": 1,
    "string": 2,
    "object": 3,
    "array": 4,
    "binData": 5,
    "undefined": 6,
    "objectId": 7,
    "bool": 8,
    "date": 9,
    "null": 10,
    "regex": 11,
    "dbPointer": 12,
    "javascript": 13,
    "symbol": 14,
    "javascriptWithScope": 15,
    "int": 16,
    "timestamp": 17,
    "long": 18,
    "decimal": 19,
    "minKey": -1,
    "maxKey": 127,
}
TYPE_NAMES: Final = {number: name for name, number in TYPE_NUMBERS.items()}


def type_name(value: object) -> str:
    """Return MongoDB's name of the value's type, as `$type` gives it."""
    kind = type(value)
    if kind is int:
        return "int" if -(1 << 31) <= value < 1 << 31 else "long"  # type: ignore[operator]  # an int
    if kind is Code:
        return "javascript" if value.scope is None else "javascriptWithScope"  # type: ignore[attr-defined]  # a Code
    name = _NAMES.get(kind)
    if name is not None:
        return name
    if isinstance(value, Verbatim):
        return TYPE_NAMES.get(value.kind) or type_name(value.decoded)
    if isinstance(value, Mapping):
        return "object"
    return next((_NAMES[parent] for parent in kind.__mro__ if parent in _NAMES), "undefined")


def shown(value: Any, length_max: int = _SHOWN_LENGTH_MAX) -> str:
    """Write a stored or a Python value for a message, cut after `length_max` characters.

    The form is MongoDB's, such as `UUID("0ad9...")` and `4.50`, except that dates are in ISO 8601.
    """
    text = ""
    for piece in _pieces(value):
        text += piece[: length_max + 1]
        if len(text) > length_max:
            return text[:length_max] + "..."
    return text


def _pieces(value: Any) -> Iterator[str]:
    """Yield the text piece by piece: all of it can be too much to write."""
    if isinstance(value, DBRef):
        value = value.as_doc()
    if isinstance(value, Mapping):
        yield "{"
        for place, (name, item) in enumerate(value.items()):
            yield f"{', ' if place else ''}{name}: "
            yield from _pieces(item)
        yield "}"
    elif isinstance(value, list | tuple):
        for place, item in enumerate(value):
            yield ", " if place else "[ "
            yield from _pieces(item)
        yield " ]" if value else "[]"
    else:
        yield _shown(value)


def _shown(value: Any) -> str:
    if isinstance(value, Verbatim):
        return "undefined" if value.decoded is None else shown(value.decoded)
    if isinstance(value, bool):
        return "true" if value else "false"
    if value is None:
        return "null"
    if type(value) is str:
        return f'"{value}"'
    if isinstance(value, Binary) and value.subtype == UUID_SUBTYPE and len(value) == 16:
        value = value.as_uuid()
    if isinstance(value, datetime.datetime):
        return _shown_time(value)
    if isinstance(value, uuid.UUID):
        return f'UUID("{value}")'
    return f"ObjectId('{value}')" if isinstance(value, ObjectId) else str(value)


def _shown_time(value: datetime.datetime) -> str:
    """A time without a zone is in UTC, as all stored times are."""
    zoned = value if value.tzinfo else value.replace(tzinfo=datetime.UTC)
    has_milliseconds = value.microsecond and not value.microsecond % 1_000
    return zoned.isoformat(timespec="milliseconds" if has_milliseconds else "auto").replace("+00:00", "Z")
