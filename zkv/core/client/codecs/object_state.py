"""Reads all that an object holds, without asking the object's own `__eq__` or `__getstate__`."""

import builtins
import dataclasses
import sys
from collections import deque
from collections.abc import Callable, Iterable, Mapping
from functools import cached_property, lru_cache
from importlib import import_module
from types import MemberDescriptorType, WrapperDescriptorType
from typing import Any, Final, NamedTuple

import msgspec

# These say how an object was made, and are no part of its value.
BOOKKEEPING: Final = ("__orig_class__", "__pydantic_fields_set__", "__pydantic_initialised__", "_attrs_cached_hash")
DICTS: Final[tuple[Any, ...]] = (dict, getattr(builtins, "frozendict", dict))  # Python 3.14 has no frozendict
CONTAINERS: Final[tuple[Any, ...]] = (*DICTS, list, tuple, set, frozenset)


class Layout(NamedTuple):
    """Where the instances of a class keep their state."""

    base: Any  # the nearest standard or compiled class that has a value, such as `list`; or else `object`
    slots: tuple[str, ...]
    has_dict: bool
    skipped: frozenset[str]  # cached properties and bookkeeping
    is_record: bool
    fields: tuple[str, ...]


def is_record(kind: type) -> bool:
    """Whether this is a Struct, a dataclass, an attrs class or a pydantic model."""
    marks = ("__struct_fields__", "__dataclass_fields__", "__attrs_attrs__", "model_fields_set")
    return any(hasattr(kind, mark) for mark in marks)


def fields_of(value: Any) -> dict[str, Any]:
    """Return the declared fields of a record by name. Other values have none."""
    own, names = getattr(value, "__dict__", {}), layout_of(type(value)).fields  # `getattr` warns of deprecated fields
    return {name: own[name] if name in own else getattr(value, name, dataclasses.MISSING) for name in names}


def _field_names(kind: Any) -> tuple[str, ...]:
    """A field that has a private name and is left out of `==` counts as a private attribute."""
    if dataclasses.is_dataclass(kind):
        return tuple(one.name for one in dataclasses.fields(kind) if one.compare or not one.name.startswith("_"))
    if hasattr(kind, "__attrs_attrs__"):
        return tuple(one.name for one in kind.__attrs_attrs__ if one.eq or not one.name.startswith("_"))
    return tuple(kind.model_fields if hasattr(kind, "model_fields_set") else getattr(kind, "__struct_fields__", ()))


def _layout_of(kind: Any) -> Layout:
    """Describe a class. The attributes of standard classes are left out, because their `==` covers them."""
    own = [one for one in kind.__mro__ if not _is_standard(one)]
    members = {name: member for one in reversed(own) for name, member in vars(one).items()}
    cached = {name for name, member in members.items() if _is_cached(member)}
    skipped = frozenset(cached.difference(getattr(kind, "__dataclass_fields__", ())).union(BOOKKEEPING))
    slots = [name for name, member in members.items() if isinstance(member, MemberDescriptorType)]
    kept = tuple(name for name in slots if name not in skipped and name not in ("__dict__", "__weakref__"))
    base = next(filter(_has_value, kind.__mro__))
    return Layout(base, kept, bool(own and kind.__dictoffset__), skipped, is_record(kind), _field_names(kind))


layout_of: Final[Callable[[Any], Layout]] = lru_cache(1024)(_layout_of)


def attributes_of(value: Any) -> dict[str, Any]:
    """Return all attributes of an object except its cached properties. Do not change the result."""
    _, slots, has_dict, skipped, _, _ = layout_of(type(value))
    found: dict[str, Any] = value.__dict__ if has_dict else {}
    if not skipped.isdisjoint(found):
        found = {name: part for name, part in found.items() if name not in skipped}
    if slots:
        found = found.copy()
        for name in slots:
            if (part := getattr(value, name, dataclasses.MISSING)) is not dataclasses.MISSING:
                found[name] = part
    return found


def _is_cached(member: object) -> bool:
    return isinstance(member, cached_property) or type(member).__name__ == "cached_property"  # Django has its own


def _is_standard(kind: type) -> bool:
    is_exported = getattr(sys.modules.get(kind.__module__), kind.__name__, None) is kind
    return is_exported and kind.__module__.partition(".")[0] in sys.stdlib_module_names and not is_record(kind)


def _has_value(kind: type) -> bool:
    if kind in msgspec.Struct.__mro__ or is_record(kind):
        return kind is object
    equals = vars(kind).get("__eq__")
    return isinstance(equals, WrapperDescriptorType) or (equals is not None and _is_standard(kind))


def parts_of(value: Any) -> Iterable[tuple[object, object]]:
    """Return the items or fields of a value, each with its index, key or name."""
    if isinstance(value, list | tuple | deque):
        return enumerate(value)
    if isinstance(value, set | frozenset):  # their order differs between processes
        return [(member, member) for member in value]
    if isinstance(value, Mapping):
        return value.items()
    return (fields_of(value) | (getattr(value, "__pydantic_extra__", None) or {})).items()


def items_in(container: Any) -> Iterable[object]:
    """Return the items of one of the CONTAINERS. Those of a dict are its values."""
    items: Iterable[object] = container.values() if issubclass(type(container), DICTS) else container
    return items


def as_json(value: object) -> object:
    """Return a value as pydantic writes it in JSON."""
    return import_module("pydantic_core").to_jsonable_python(value, bytes_mode="hex", fallback=str)
