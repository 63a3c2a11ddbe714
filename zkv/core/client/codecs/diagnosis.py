"""Finds the part of a value that a codec would change or cannot encode, and describes it by its place and type.

A place is written as in Python, such as `value['items'][2].price`.
"""

from collections import deque
from collections.abc import Callable, Iterable, Mapping
from enum import Enum
from math import isfinite
from typing import Any, Final, NamedTuple

import msgspec

from zkv.core.client.codecs.object_state import DICTS, attributes_of, fields_of, layout_of, parts_of
from zkv.core.client.codecs.shortcuts import SCALARS, is_surely_equal

ENCODING_ERRORS: Final = (TypeError, ValueError, OverflowError, msgspec.EncodeError)


class _Walk(NamedTuple):
    adjusted: Mapping[int, Any]
    begun: set[tuple[int, int]]  # the pairs that are equal or being compared; an attribute can refer to its owner


class _Change(NamedTuple):
    what: str
    path: str = ""
    prefix: str = ""


def kind_of(value: object) -> str:
    """Name the type of a value for an error text.

    The value itself can be large or private, so only NaN and infinity are shown.
    """
    if isinstance(value, float) and not isfinite(value):
        return f"float {value}"
    return "None" if value is None else type(value).__name__


def changed_part(given: Any, decoded: Any, place: str = "value", adjusted: Mapping[int, Any] | None = None) -> str:
    """Describe the first part of `given` that encoding and decoding has changed, or return "" if none.

    An example is "value['at'] (datetime) as str". Only fields and items count, whatever the `__eq__` of their owner
    says. NaN equals NaN. A value may return as an equal one of a standard class, such as an OrderedDict as a dict.
    `adjusted` has, by the `id` of a part, the value that is expected in its place.
    """
    if is_surely_equal(given, decoded):
        return ""
    change = _change(given, decoded, _Walk(adjusted or {}, set()))
    return "" if change is None else f"{change.prefix}{place}{change.path} {change.what}"


def refused_part(value: object, encode: Callable[[Any], bytes], place: str = "value") -> str:
    """Describe the innermost part at which `encode` fails, as in "value[2] (object)". It must fail for `value`."""
    for step, part in _parts(value).items():
        try:
            encode(part)
        except ENCODING_ERRORS:
            return refused_part(part, encode, place + step)
    return f"{place} ({kind_of(value)})"


def _change(given: Any, decoded: Any, walk: _Walk) -> _Change | None:
    given = walk.adjusted.get(id(given), given)
    kind: Any = type(given)
    if kind is not type(decoded) and _generic_class(given) is not _generic_class(decoded):
        return _changed_class(given, decoded, walk)
    if given is decoded or is_surely_equal(given, decoded):
        return None
    layout = layout_of(kind)
    if layout.base is not object:
        change = _changed_content(layout.base, given, decoded, walk)
        if change or not layout.is_record:
            return change
    if (pair := (id(given), id(decoded))) in walk.begun:
        return None
    walk.begun.add(pair)
    if layout.is_record:
        change = _changed_field(fields_of(given), fields_of(decoded), walk)
        change = change or _changed_field(_extra_fields(given), _extra_fields(decoded), walk)
    else:
        change = None if _is_same_object(given, decoded, walk) else _replaced(given, decoded)
    if change:
        walk.begun.remove(pair)
    return change


def _generic_class(value: object) -> object:
    """pydantic makes `Page[int]` a subclass of `Page`, but their instances are the same values."""
    return getattr(type(value), "__pydantic_generic_metadata__", {}).get("origin") or type(value)


def _extra_fields(record: object) -> dict[str, Any]:
    return attributes_of(record).get("__pydantic_extra__") or {}


def _is_same_object(given: Any, decoded: Any, walk: _Walk) -> bool:
    """Compare objects without fields or items, such as secrets. Their `==` can excuse only private attributes."""
    layout, own, others = layout_of(type(given)), attributes_of(given), attributes_of(decoded)
    if not (layout.has_dict or layout.slots):
        return type(given).__module__ == "_thread"  # a lock holds no data
    changed = [name for name in own | others if _change(own.get(name, ...), others.get(name, ...), walk)]
    return not changed or (all(name.startswith("_") for name in changed) and bool(given == decoded))


def _changed_class(given: Any, decoded: Any, walk: _Walk) -> _Change | None:
    """Compare values of different classes. They are equal only as instances of standard classes."""
    layout, other = layout_of(type(given)), layout_of(type(decoded))
    may_be_markup = other.base is str and type(decoded) is not str and not isinstance(decoded, Enum)
    if layout.is_record or other.is_record or object in (layout.base, other.base) or may_be_markup:
        return _replaced(given, decoded)
    return _changed_content(layout.base, given, decoded, walk)


def _changed_content(base: Any, given: Any, decoded: Any, walk: _Walk) -> _Change | None:
    """Compare what two values hold as instances of the standard class `base`."""
    if base in (list, tuple, deque):
        if isinstance(decoded, base) and base.__len__(given) == base.__len__(decoded):
            return _changed_item([*base.__iter__(given)], [*base.__iter__(decoded)], walk)
    elif base in (set, frozenset):
        if isinstance(decoded, set | frozenset) and len(given) == len(decoded):
            return _changed_member(given, decoded, walk, "an item of ")
    elif issubclass(base, Mapping):
        if isinstance(decoded, Mapping) and len(given) == len(decoded):
            return _changed_member(given, decoded, walk, "a key of ") or _changed_entry(given, decoded, walk)
    elif _is_equal(base, given, decoded) or (
        hasattr(base, "astimezone") and _comparable(given) == _comparable(decoded)
    ):
        return None
    return _replaced(given, decoded)


def _is_equal(base: Any, given: Any, decoded: Any) -> bool:
    """Ask both classes: an int cannot compare itself with a float, and a date ignores the time of a datetime."""
    answers = base.__eq__(given, decoded), layout_of(type(decoded)).base.__eq__(decoded, given)
    if {bool(answer) for answer in answers if answer is not NotImplemented} == {True}:
        return True
    return type(given) is type(decoded) and base.__ne__(given, given) is base.__ne__(decoded, decoded) is True  # NaN


def _comparable(value: Any) -> object:
    """By PEP 495, a time in a repeated or skipped hour equals none in another zone. So times count as instants."""
    offset = value.utcoffset() if hasattr(type(value), "astimezone") else None
    if offset is None:
        return value
    return "instant", value.replace(tzinfo=None) - value.replace(1970, 1, 1, 0, 0, 0, 0, tzinfo=None) - offset


def _changed_item(given: list[Any], decoded: list[Any], walk: _Walk) -> _Change | None:
    for index, item in enumerate(given):
        if change := _change(item, decoded[index], walk):
            return change._replace(path=f"[{index}]{change.path}")
    return None


def _changed_member(given: Iterable[Any], decoded: Iterable[Any], walk: _Walk, prefix: str) -> _Change | None:
    if SCALARS.issuperset(map(type, (*given, *decoded))) and set(given) == set(decoded):
        return None
    twins = {_comparable(member): member for member in decoded}
    for member, at_same_position in zip(given, decoded, strict=True):
        twin = twins.get(_comparable(walk.adjusted.get(id(member), member)), at_same_position)
        if _change(member, twin, walk) and all(_change(member, other, walk) for other in decoded):
            return _replaced(member, twin)._replace(prefix=prefix)
    return None


def _changed_entry(given: Mapping[Any, Any], decoded: Mapping[Any, Any], walk: _Walk) -> _Change | None:
    others = {_comparable(key): item for key, item in decoded.items()}
    for key, item in dict.items(given) if isinstance(given, dict) else given.items():
        if change := _change(item, others.get(_comparable(key), ...), walk):
            return change._replace(path=f"[{key!r}]{change.path}")
    return None


def _changed_field(given: dict[str, Any], decoded: dict[str, Any], walk: _Walk) -> _Change | None:
    if given.keys() != decoded.keys():
        name = min(given.keys() ^ decoded.keys())
        return _Change(f"{'without its' if name in given else 'with the further'} field {name}")
    for name, part in given.items():
        if change := _change(part, decoded[name], walk):
            return change._replace(path=f".{name}{change.path}")
    return None


def _replaced(given: object, decoded: object) -> _Change:
    return _Change(f"({kind_of(given)}) as {'another ' if type(given) is type(decoded) else ''}{kind_of(decoded)}")


def _parts(value: Any) -> dict[str, Any]:
    """The items or fields of a value, by their places in it."""
    if isinstance(value, (*DICTS, list, tuple)):
        return {f"[{key!r}]": item for key, item in parts_of(value)}
    return {f".{name}": field for name, field in (fields_of(value) | _extra_fields(value)).items()}
