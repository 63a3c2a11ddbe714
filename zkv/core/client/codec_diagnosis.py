"""Finds the part of a value that a codec would change or cannot encode, and describes it by its place and type.

A place is written as in Python, such as `value['items'][2].price`.
"""

import dataclasses
from collections.abc import Callable
from math import isfinite, isnan
from typing import Any, Final

import msgspec

ENCODING_ERRORS: Final = (TypeError, ValueError, OverflowError, msgspec.EncodeError)


def kind_of(value: object) -> str:
    """Name the type of a value for an error text.

    The value itself can be large or private, so only NaN and infinity are shown.
    """
    if isinstance(value, float) and not isfinite(value):
        return f"float {value}"
    return "None" if value is None else type(value).__name__


def changed_part(given: Any, decoded: Any, place: str = "value") -> str:
    """Describe the first part of `given` that encoding and decoding has changed, or return "" if none.

    An example is "value['at'] (datetime) as str". NaN equals NaN, and classes without `__eq__` are compared by their
    fields.
    """
    if given == decoded:
        return ""
    is_same_type = type(given) is type(decoded)
    if is_same_type and isinstance(given, float) and isnan(given) and isnan(decoded):
        return ""
    if isinstance(given, dict) and isinstance(decoded, dict) and (change := _changed_key(given, decoded, place)):
        return change
    parts, others = _parts(given), _parts(decoded)
    if parts is not None and others is not None and parts.keys() == others.keys():
        for step, part in parts.items():
            if change := changed_part(part, others[step], place + _written(step)):
                return change
        if is_same_type:
            return ""
    return f"{place} ({kind_of(given)}) as {'another ' if is_same_type else ''}{kind_of(decoded)}"


def refused_part(value: object, encode: Callable[[Any], bytes], place: str = "value") -> str:
    """Describe the innermost part at which `encode` fails, as in "value[2] (object)". It must fail for `value`."""
    for step, part in (_parts(value) or {}).items():
        try:
            encode(part)
        except ENCODING_ERRORS:
            return refused_part(part, encode, place + _written(step))
    return f"{place} ({kind_of(value)})"


def _changed_key(given: dict[Any, Any], decoded: dict[Any, Any], place: str) -> str:
    for key, other in zip(given, decoded, strict=False):
        if key not in decoded:
            return f"a key of {place} ({kind_of(key)}) as {kind_of(other)}"
    return ""


def _parts(value: Any) -> dict[tuple[bool, Any], Any] | None:
    """The items or fields of a value, by (whether it is a field, its key or name). None: the value has no parts."""
    if isinstance(value, dict):
        return {(False, key): item for key, item in value.items()}
    if isinstance(value, list | tuple):
        return {(False, index): item for index, item in enumerate(value)}
    fields = fields_of(value)
    return None if fields is None else {(True, name): field for name, field in fields.items()}


def fields_of(value: Any) -> dict[str, Any] | None:
    """Return the fields of a Struct, dataclass or pydantic model by name, or None for any other value."""
    if isinstance(value, msgspec.Struct):
        return msgspec.structs.asdict(value)
    if dataclasses.is_dataclass(type(value)):
        return {field.name: getattr(value, field.name) for field in dataclasses.fields(value)}
    if hasattr(type(value), "model_fields_set"):
        return {**{name: getattr(value, name) for name in type(value).model_fields}, **(value.model_extra or {})}
    return None


def _written(step: tuple[bool, Any]) -> str:
    is_field, name = step
    return f".{name}" if is_field else f"[{name!r}]"
