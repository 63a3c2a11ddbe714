"""Gives the value of a filter the type of its field. A value of another type would match no document, or by `$ne` all.

No validator or constraint runs, so a filter can ask for a value that no valid model has. Numbers stay as they are.
"""

import re
from collections import deque
from collections.abc import Mapping, Sequence
from contextlib import suppress
from datetime import date, datetime, time, timedelta
from decimal import Decimal
from enum import Enum, Flag
from typing import Any, Final, Literal, get_args
from uuid import UUID

import msgspec
from bson import Binary, DatetimeMS, Decimal128, MaxKey, MinKey, ObjectId, Regex

from zkv.client.models.building import STORED_AS_TEXT
from zkv.client.models.shapes import (
    Field,
    Refused,
    Shape,
    class_of,
    fields_in,
    is_array,
    is_model,
    is_root_model,
    is_url,
)
from zkv.client.models.text_forms import is_stored_as_text
from zkv.client.models.values import parsed

UNCHECKED: Final = "to test what is stored, use `$exists`, the collection's `raw`, or the filter of a migration"
ARRAYS: Final = (list, tuple, set, frozenset, deque)
_NUMBERS: Final = (int, float, Decimal, Decimal128)
_SECRETS: Final[dict[str, type]] = {"SecretStr": str, "SecretBytes": bytes}
ADDRESSES: Final = tuple(one for one in STORED_AS_TEXT if one.__module__ == "ipaddress")
_PATTERNS: Final = (re.Pattern, Regex)
_COMPARABLE: Final[dict[type, tuple[type, ...]]] = {  # by the class of a field; a subclass stands before its base
    bool: (bool,),
    **dict.fromkeys(_NUMBERS, _NUMBERS),
    timedelta: (timedelta, *_NUMBERS),
    date: (date, DatetimeMS),
    UUID: (UUID, Binary),
    bytes: (bytes, bytearray),
    ObjectId: (ObjectId,),
}


def readings(value: Any, shape: Shape, place: str, *, is_bound: bool = False) -> list[Any]:
    """Convert a value that is compared with a field or its items, once for each variant of a union that takes it.

    `is_bound`: it limits a range, and so need not be a member of an enum or a whole path. Raises Refused.
    """
    if value is None or not shape.options or isinstance(value, MinKey | MaxKey):
        return [value]
    found: list[Any] = []
    refusal = None
    outer = (shape, shape.items) if shape.items.options and not shape.allows(object) else (shape,)
    for variant in [part for one in outer for part in (map(Shape, one.annotations) if one.annotations[1:] else [one])]:
        try:
            typed = _typed(value, variant, place, is_bound)
            found += [one for one in typed if (type(one), one) not in zip(map(type, found), found, strict=True)]
        except Refused as error:
            refusal = refusal or error
    if not found:
        shapes = (shape, shape.items)
        kinds = [kind.__name__ if kind is not Literal else repr(of) for one in shapes for kind, of in one.options]
        what = f"the {type(value).__name__} for {place} is not a valid {' or '.join(dict.fromkeys(kinds))}"
        raise refusal or Refused(what, f"correct the value; {UNCHECKED}")
    return found


def _typed(value: Any, shape: Shape, place: str, is_bound: bool) -> list[Any]:
    """List the values of one annotation that a value stands for. If it is such a value already, there is no other."""
    if is_root_model(type(value)) or hasattr(value, "get_secret_value"):
        value = value.root if is_root_model(type(value)) else value.get_secret_value()
    if shape.allows(object) or (isinstance(value, Enum) and shape.allows(type(value))):
        return [value]
    if isinstance(value, ARRAYS) and shape.items.options:
        items = [_only_reading(one, shape.item(at), f"{place}.{at}") for at, one in enumerate(value)]
        return [frozenset(items) if isinstance(value, set | frozenset) else items]
    if (isinstance(value, Mapping) or is_model(type(value))) and (shape.models or shape.entries.options):
        return [_typed_entries(value, shape, place) if isinstance(value, Mapping) else value]
    value = value.value if isinstance(value, Enum) else value
    kinds = [kind for kind, _ in shape.options if kind is not Literal and not issubclass(kind, Enum)]
    choices = [one.value if isinstance(one, Enum) else one for one in shape.choices]
    if is_bound and any(issubclass(kind, ADDRESSES) for kind in kinds):
        raise Refused(
            f"a range would compare the text of {place}, not its address", "use $in or $regex, or store an int"
        )
    if is_bound or isinstance(value, _PATTERNS) or any(isinstance(one, Flag) for one in shape.choices):
        kinds, choices = kinds + list(map(type, choices)), []
    if any(_takes(kind, value) for kind in kinds) or any(one == value and _takes(type(one), value) for one in choices):
        return [Decimal(repr(value)) if type(value) is float and Decimal in kinds and float not in kinds else value]
    found = []
    for kind in dict.fromkeys([*kinds, *map(type, choices)]) if isinstance(value, str) else ():
        with suppress(ValueError):
            one = _from_text(str.__str__(value), kind, place, is_bound)
            found += [one] if kind in kinds or one in choices else []
    return found


def _only_reading(value: Any, shape: Shape, place: str) -> Any:
    found = readings(value, shape, place)
    return found[0] if not found[1:] or value not in found else value


def _typed_entries(entries: Mapping[Any, Any], shape: Shape, place: str) -> dict[Any, Any]:
    typed = dict(entries)
    for key, value in entries.items():
        if found := shape.field(str(key)):
            typed[key] = _only_reading(value, found[1], f"{place}.{key}")
    return typed


def _takes(kind: type, value: Any) -> bool:
    """Whether BSON compares a value as it is with those of this class."""
    kind = _SECRETS.get(kind.__name__, kind)
    for base, comparable in _COMPARABLE.items():
        if issubclass(kind, base):
            return isinstance(value, comparable) and isinstance(value, bool) == (base is bool)
    if issubclass(kind, str) or is_stored_as_text(kind):
        takes_text = not (issubclass(kind, (time, *STORED_AS_TEXT)) or is_url(kind))
        return isinstance(value, _PATTERNS) or is_stored_as_text(type(value)) or (takes_text and isinstance(value, str))
    # Of any other class, only the model's serializer knows what is stored.
    return not (is_model(kind) or is_array(kind) or issubclass(kind, Mapping | type(None)))


def _from_text(text: str, kind: Any, place: str, is_bound: bool) -> Any:
    """Raises ValueError unless the text stands for a value of this class."""
    if kind in (bool, timedelta):
        return msgspec.convert(text, kind, strict=False)
    if issubclass(kind, (time, *STORED_AS_TEXT)):  # a bound such as "/home/" need not be a value of the class
        return text if is_bound else time.fromisoformat(text) if issubclass(kind, time) else kind(text)
    if kind is datetime and is_bound and len(text) == len("2026-01-01"):  # as a `date`, it means that day's start
        return date.fromisoformat(text)
    if issubclass(kind, int | float):
        return int(text) if issubclass(kind, int) else float(text)
    if (value := parsed(text, Shape(kind), place, respells=False)) is text:
        raise ValueError(kind)
    return value


def may_be_text(kind: type) -> bool:
    """Whether a value of this class can be stored as a text."""
    return _takes(kind, Regex(""))


def can_be_array(shape: Shape) -> bool:
    """Whether a field can be stored as an array, as far as its annotation tells."""
    kinds = [kind for kind, _ in shape.options if kind is not Literal]
    return not shape.options or bool(shape.items.options) or any(_takes(kind, []) for kind in kinds)


def can_be_none(shape: Shape, names: Sequence[str]) -> bool:
    """Whether a test for None can match at this path within a shape, because a value there can be None or missing."""
    if not shape.options or shape.allows_none or shape.items.allows_none:
        return True
    models = shape.models + shape.items.models
    if not names:
        return False
    if len(models) < sum(not is_array(kind) for kind, _ in shape.options + shape.items.options) or not models:
        return True
    for kind in models:
        field = next((one for one in fields_in(kind) if names[0] in (one.name, one.stored)), None)
        if field is None or _may_lack(kind, field) or can_be_none(field.shape, names[1:]):
            return True
    return False


def _may_lack(kind: Any, field: Field) -> bool:
    """Whether a field is optional, has a default factory, or has the default None against its annotation."""
    if field.name in getattr(class_of(kind), "__optional_keys__", ()) or msgspec.UnsetType in get_args(
        *field.shape.annotations[:1]
    ):
        return True
    return field.has_factory or (field.default is not None and field.default() in (None, [], {}, set()))
