"""Finds the part of a value that a codec would change or cannot encode, and describes it by its place and type.

A place is written as in Python, such as `value['items'][2].price`.
"""

from collections import deque
from collections.abc import Callable, Iterable, Mapping
from enum import Enum
from math import isfinite
from typing import Any, Final, NamedTuple, TypeAlias

import msgspec

from zkv.core.client.codec_shortcuts import SCALARS, is_surely_equal
from zkv.core.client.object_state import attributes_of, fields_of, layout_of

ENCODING_ERRORS: Final = (TypeError, ValueError, OverflowError, msgspec.EncodeError)
_MODEL_PARTS: Final = ("__pydantic_private__", "__pydantic_extra__")
# The dicts and lists of these modules have attributes that are no data: the order of their keys, or their serializer.
_PLAIN_CONTAINERS: Final = ("bson.son", "rest_framework.utils.serializer_helpers")
_Seen: TypeAlias = set[tuple[int, int]]  # the pairs whose comparison has begun; an attribute can refer to its owner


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


def changed_part(given: Any, decoded: Any, place: str = "value") -> str:
    """Describe the first part of `given` that encoding and decoding has changed, or return "" if none.

    An example is "value['at'] (datetime) as str". Objects are compared by all their attributes, whatever their `__eq__`
    says. NaN equals NaN. A value may return as an equal one of a standard class, such as an OrderedDict as a dict.
    """
    if is_surely_equal(given, decoded):
        return ""
    change = _change(given, decoded, set())
    return "" if change is None else f"{change.prefix}{place}{change.path} {change.what}"


def refused_part(value: object, encode: Callable[[Any], bytes], place: str = "value") -> str:
    """Describe the innermost part at which `encode` fails, as in "value[2] (object)". It must fail for `value`."""
    for step, part in (_parts(value) or {}).items():
        try:
            encode(part)
        except ENCODING_ERRORS:
            return refused_part(part, encode, place + _written(step))
    return f"{place} ({kind_of(value)})"


def _change(given: Any, decoded: Any, seen: _Seen) -> _Change | None:
    kind: Any = type(given)
    if kind is not type(decoded):
        return _changed_class(given, decoded, seen)
    if given is decoded or (kind in SCALARS and given == decoded):
        return None
    if kind in (list, dict) and is_surely_equal(given, decoded):
        return None
    base, slots, has_dict, _, is_record = layout_of(kind)
    if base is not object and (change := _changed_content(base, given, decoded, seen)):
        return change
    if not (has_dict or slots or is_record):
        is_known = base is not object or kind.__module__ == "_thread"  # a lock holds no data
        return None if is_known else _replaced(given, decoded)
    if (pair := (id(given), id(decoded))) in seen:
        return None
    seen.add(pair)
    attributes, others = attributes_of(given), attributes_of(decoded)
    if len(attributes) != len(others):  # a dataclass can leave a field at the default in its class
        attributes, others = (fields_of(given) or {}) | attributes, (fields_of(decoded) or {}) | others
    change = _changed_attribute(attributes, others, seen)
    return _replaced(given, decoded) if change and not is_record else change


def _changed_class(given: Any, decoded: Any, seen: _Seen) -> _Change | None:
    """Compare values of different classes. They are equal only if neither holds more than a standard value."""
    layout, other = layout_of(type(given)), layout_of(type(decoded))
    if layout.is_record or other.is_record or object in (layout.base, other.base):
        return _replaced(given, decoded)
    if isinstance(given, str) and type(decoded) is str:
        return _changed_content(str, given, decoded, seen)
    if type(decoded) is layout.base and type(given).__module__ in _PLAIN_CONTAINERS:
        return _changed_content(layout.base, given, decoded, seen)
    for value in (given, decoded):
        if not isinstance(value, Enum) and (attributes := attributes_of(value)) and attributes is not value:
            return _replaced(given, decoded)
    if other.base is str and not isinstance(decoded, Enum):  # plain text must not return as trusted markup
        return _replaced(given, decoded)
    return _changed_content(layout.base, given, decoded, seen)


def _changed_content(base: Any, given: Any, decoded: Any, seen: _Seen) -> _Change | None:
    """Compare what two values hold as instances of the standard class `base`."""
    if base in (list, tuple, deque):
        if isinstance(decoded, base) and base.__len__(given) == base.__len__(decoded):
            return _changed_item([*base.__iter__(given)], [*base.__iter__(decoded)], seen)
    elif base in (set, frozenset):
        if isinstance(decoded, set | frozenset) and len(given) == len(decoded):
            return _changed_member(given, decoded, seen, "an item of ")
    elif issubclass(base, Mapping):
        if isinstance(decoded, Mapping) and len(given) == len(decoded):
            return _changed_member(given, decoded, seen, "a key of ") or _changed_entry(given, decoded, seen)
    elif _is_equal(base, given, decoded):
        return None
    return _replaced(given, decoded)


def _is_equal(base: Any, given: Any, decoded: Any) -> bool:
    """Ask both classes: an int cannot compare itself with a float, and a date ignores the time of a datetime."""
    answers = base.__eq__(given, decoded), layout_of(type(decoded)).base.__eq__(decoded, given)
    if {bool(answer) for answer in answers if answer is not NotImplemented} == {True}:
        return True
    return type(given) is type(decoded) and base.__ne__(given, given) is base.__ne__(decoded, decoded) is True  # NaN


def _changed_item(given: list[Any], decoded: list[Any], seen: _Seen) -> _Change | None:
    for index, item in enumerate(given):
        if change := _change(item, decoded[index], seen):
            return change._replace(path=f"[{index}]{change.path}")
    return None


def _changed_member(given: Iterable[Any], decoded: Iterable[Any], seen: _Seen, prefix: str) -> _Change | None:
    if SCALARS.issuperset(map(type, (*given, *decoded))) and set(given) == set(decoded):
        return None
    twins = {member: member for member in decoded}
    for member, at_same_position in zip(given, decoded, strict=True):
        if member not in twins or _change(member, twins[member], seen):
            return _replaced(member, twins.get(member, at_same_position))._replace(prefix=prefix)
    return None


def _changed_entry(given: Mapping[Any, Any], decoded: Mapping[Any, Any], seen: _Seen) -> _Change | None:
    for key, item in dict.items(given) if isinstance(given, dict) else given.items():
        if change := _change(item, decoded[key], seen):
            return change._replace(path=f"[{key!r}]{change.path}")
    return None


def _changed_attribute(given: dict[str, Any], decoded: dict[str, Any], seen: _Seen) -> _Change | None:
    if given.keys() != decoded.keys():
        name = min(given.keys() ^ decoded.keys())
        return _Change(f"{'without its' if name in given else 'with the further'} attribute {name}")
    for name, part in given.items():
        other = decoded[name]
        if name in _MODEL_PARTS:
            if change := _changed_attribute(part or {}, other or {}, seen):
                return change
        elif change := _change(part, other, seen):
            return change._replace(path=f".{name}{change.path}")
    return None


def _replaced(given: object, decoded: object) -> _Change:
    return _Change(f"({kind_of(given)}) as {'another ' if type(given) is type(decoded) else ''}{kind_of(decoded)}")


def _parts(value: Any) -> dict[tuple[bool, Any], Any] | None:
    """The items or fields of a value, by (whether it is a field, its key or name). None: the value has no parts."""
    if isinstance(value, dict):
        return {(False, key): item for key, item in value.items()}
    if isinstance(value, list | tuple):
        return {(False, index): item for index, item in enumerate(value)}
    fields = fields_of(value)
    return None if fields is None else {(True, name): field for name, field in fields.items()}


def _written(step: tuple[bool, Any]) -> str:
    is_field, name = step
    return f".{name}" if is_field else f"[{name!r}]"
