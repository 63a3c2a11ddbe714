"""Lets the built-in codecs hold ObjectIds and subclasses of `str`.

Where a type declares the place of every ObjectId, JSON has its hexadecimal digits. Otherwise it has MongoDB's
`{"$oid": digits}`, with the dollar sign escaped. No encoder escapes it, so a stored dictionary stays a dictionary.
"""

from importlib import import_module
from typing import Any, Final

import msgspec

from zkv.core.client.codecs.object_state import DICTS, attributes_of, is_record

ID_MARK: Final = rb'{"\u0024oid":'
_BACKSLASH: Final = ord("\\")
_EXTENSION: Final = 7
_EXTENSION_PREFIX: Final = b"ObjectId"  # programs can have extensions of their own with the same number


def is_object_id(kind: object) -> bool:
    """Whether this is the class ObjectId. It goes by name, because bson is loaded only when it is needed."""
    return isinstance(kind, type) and kind.__name__ == "ObjectId" and kind.__module__ == "bson.objectid"


def as_text(value: object) -> str:
    """Convert a value that msgspec does not know. Raises TypeError unless it is an ObjectId or text."""
    if isinstance(value, str):
        return str.__str__(value)
    if is_object_id(type(value)):
        return str(value)
    if value is None or isinstance(value, bool | tuple | frozenset):  # msgspec knows these, except as keys
        raise TypeError("Only dicts with str-like or number-like keys are supported")
    raise TypeError(f"Encoding objects of type {type(value).__name__} is unsupported")


def as_marked(value: object) -> object:
    """`as_text` for JSON that is read without a type."""
    text = as_text(value)
    return text if isinstance(value, str) else msgspec.Raw(b'%s"%s"}' % (ID_MARK, text.encode()))


def as_extension(value: object) -> object:
    """`as_text` for MessagePack."""
    text = as_text(value)
    return text if isinstance(value, str) else msgspec.msgpack.Ext(_EXTENSION, _EXTENSION_PREFIX + text.encode())


def from_extension(code: int, data: memoryview) -> object:
    """Undo `as_extension`."""
    if code == _EXTENSION and bytes(data).startswith(_EXTENSION_PREFIX):
        return _object_id(str(data[len(_EXTENSION_PREFIX) :], "latin-1"))
    return msgspec.msgpack.Ext(code, bytes(data))


def as_declared(kind: Any, stored: Any) -> object:
    """Convert a stored value to a class that msgspec does not know. msgspec refuses a result of another class."""
    if is_object_id(kind):
        return _object_id(stored) if isinstance(stored, str) else with_object_ids(stored)
    return kind(stored) if isinstance(stored, str) and isinstance(kind, type) and issubclass(kind, str) else stored


def has_marked_ids(data: bytes) -> bool:
    """Whether this JSON needs `with_object_ids`."""
    return _BACKSLASH in data and ID_MARK in data  # the search for one byte is much faster


def with_object_ids(value: Any) -> Any:
    """Replace each `{"$oid": digits}` in a value that was just decoded."""
    kind: Any = type(value)
    if kind in DICTS:
        if len(value) == 1 and isinstance(value.get("$oid"), str):
            return _object_id(value["$oid"])
        return kind({key: with_object_ids(item) for key, item in value.items()})
    if kind is list:
        return [*map(with_object_ids, value)]
    if isinstance(value, tuple):
        return tuple.__new__(kind, map(with_object_ids, value))
    if kind.__module__ != "builtins" and is_record(kind):
        assign: Any = msgspec.structs.force_setattr if isinstance(value, msgspec.Struct) else object.__setattr__
        for name, part in attributes_of(value).items():
            assign(value, name, with_object_ids(part))
    return value


def _object_id(digits: str) -> object:
    kind = import_module("bson").ObjectId
    if not kind.is_valid(digits):
        raise msgspec.ValidationError("Invalid ObjectId")
    return kind(digits)
