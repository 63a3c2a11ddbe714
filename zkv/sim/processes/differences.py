"""Finds the first difference between the states of a node and its twin. It walks all fields, also those of new classes.

Functions and running generators are compared by their type alone. Other fields reach the objects that they use.
"""

from collections import deque
from collections.abc import Callable, Iterable
from itertools import compress, count
from operator import attrgetter, ne
from random import Random
from types import GetSetDescriptorType, MemberDescriptorType
from typing import Any, Final, NamedTuple

from zkv.storage.memory import MemoryEngine

# The fields that may differ, by class and name, each with its reason.
SCRATCH: Final = {
    ("TurnState", "number"): "it only tells turns apart, and a full turn ends twice if its flush ends in it",
    ("LocalReplica", "turn"): "it is such a number",
    ("LeaderState", "_awaited"): "only steady turns use it",
    ("ReadService", "_sent_bytes"): "a full turn clears it before its first read, and a steady turn does not use it",
    ("ReadService", "_extra_bytes"): "the same",
}
_IDENTITY: Final[object] = object.__eq__
_SHOWN: Final = 300  # characters of a value


class _Fields(NamedTuple):
    names: tuple[str, ...]
    values: Callable[[object], tuple[object, ...]]


_fields: dict[type, _Fields] = {}


def first_difference(one: object, other: object) -> str:
    """The path of a field that differs and both values, like `.host.now_ms is 1, not 2`. Empty: there is none."""
    return _difference(one, other, set())


def _difference(one: Any, other: Any, seen: set[int]) -> str:
    """`==` skips equal data at the speed of C. So this function sees only objects without it, and what holds them."""
    kind = type(one)
    if kind is not type(other):
        return _describe(one, other)
    names: Iterable[object]
    if isinstance(one, dict):
        names, ones, others, form = one, list(one.values()), list(other.values()), "[{!r}]"
        if list(one) != list(other):
            return f" has the keys {_shown(list(one))}, not {_shown(list(other))}"
    elif isinstance(one, list | tuple | deque):
        names, ones, others, form = count(), list(one), list(other), "[{}]"
        if len(ones) != len(others):
            return _describe(one, other)
    elif kind is Random:
        return "" if one.getstate() == other.getstate() else " has drawn other numbers"
    elif kind is MemoryEngine:  # the twin compares each write to it
        return ""
    else:
        fields = _fields.get(kind) or _fields.setdefault(kind, _find_fields(one))
        if not fields.names:
            return "" if callable(one) or type(one).__eq__ is _IDENTITY else _describe(one, other)
        seen.add(id(one))
        names, ones, others, form = fields.names, list(fields.values(one)), list(fields.values(other)), ".{}"
    for name, own, twins in compress(zip(names, ones, others, strict=False), map(ne, ones, others)):
        if id(own) not in seen and (found := _difference(own, twins, seen)):
            return form.format(name) + found
    return ""


def _find_fields(example: object) -> _Fields:
    """The fields of a class: those of its instances, its slots, and what the compiler has made of either."""
    kind = type(example)
    names = list(getattr(example, "__dict__", ()))
    for base in kind.__mro__:
        if base.__module__.startswith("zkv."):
            slots = (MemberDescriptorType, GetSetDescriptorType)
            names += [name for name, value in vars(base).items() if isinstance(value, slots)]
    names = [name for name in dict.fromkeys(names) if name[:2] != "__" and (kind.__name__, name) not in SCRATCH]
    return _Fields(tuple(names), attrgetter(*names, "__class__", "__class__"))


def _describe(one: object, other: object) -> str:
    return f" is {_shown(one)}, not {_shown(other)}"


def _shown(value: object) -> str:
    return repr(value)[:_SHOWN]
