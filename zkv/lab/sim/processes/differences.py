"""Finds the first difference between the states of a node and its twin. It walks all fields, also those of new classes.

Functions and running generators are not compared. The objects that they use are compared through other fields.
"""

from collections import deque
from collections.abc import Callable, Sequence
from functools import partial
from itertools import compress, count
from operator import attrgetter, ne
from random import Random
from types import FunctionType, MemberDescriptorType, MethodType
from typing import Any, Final, NamedTuple

from zkv.storage.memory import MemoryEngine

# The fields that may differ, by class and name, each with its reason.
SCRATCH: Final = {
    ("TurnState", "number"): "it only tells turns apart, and a full turn ends twice if its flush ends in it",
    ("LocalReplica", "turn"): "it is such a number",
    ("ExpirySearch", "_turn"): "it is such a number",
    ("LeaderState", "_awaited"): "only shortcut turns use it",
    ("QueuedReads", "sent"): "a full turn clears it before its first read, and a shortcut turn does not use it",
    ("QueuedReads", "_sent_to_all"): "the same",
    ("ReadService", "_extra_bytes"): "the same",
}
_SEQUENCES: Final = (list, tuple, deque)
_FUNCTIONS: Final = (FunctionType, MethodType, partial)
_IDENTITY: Final[object] = object.__eq__
_SHOWN: Final = 300  # characters of a value


class _Fields(NamedTuple):
    names: tuple[str, ...]
    values: Callable[[object], tuple[object, ...]]


_fields: dict[type, _Fields] = {}


def first_difference(one: object, other: object) -> str:
    """Return the path and both values of a field that differs, like `.host.now_ms is 1, not 2`, or "" if none does."""
    return _difference(one, other, set())


def _difference(one: Any, other: Any, seen: set[int]) -> str:
    """Compare two objects part by part, and describe the first difference.

    Parts that `!=` finds equal are skipped at the speed of C. So the recursion reaches only data that differs, objects
    without an equality of their own, and their containers.
    """
    kind = type(one)
    if kind is not type(other):
        return _describe(one, other)
    ones: Sequence[object]
    others: Sequence[object]
    if (fields := _fields.get(kind)) is not None:
        seen.add(id(one))
        ones, others = fields.values(one), fields.values(other)
    elif isinstance(one, dict):
        if list(one) != list(other) and _difference(list(one), list(other), seen):  # a key can lack an equality too
            return f" has the keys {_shown(list(one))}, not {_shown(list(other))}"
        ones, others = list(one.values()), list(other.values())
    elif isinstance(one, _SEQUENCES) and len(one) == len(other):
        ones, others = list(one), list(other)
    else:
        return _difference_of_others(one, other, seen)
    for place in compress(count(), map(ne, ones, others)):
        own = ones[place]
        if id(own) not in seen and (found := _difference(own, others[place], seen)):
            return _name_of(one, place) + found
    return ""


def _difference_of_others(one: object, other: object, seen: set[int]) -> str:
    """Compare values that have no parts. For the first object of a class, find and remember its fields."""
    kind = type(one)
    if isinstance(one, Random) and isinstance(other, Random):
        seen.add(id(one))
        return "" if one.getstate() == other.getstate() else " has drawn other numbers"
    if kind is MemoryEngine:  # the twin compares each write to it
        return ""
    if names := _field_names(one):
        _fields[kind] = _Fields(names, attrgetter(*names, "__class__"))  # a getter of one name returns no tuple
        return _difference(one, other, seen)
    return "" if callable(one) or kind.__eq__ is _IDENTITY else _describe(one, other)


def _field_names(example: object) -> tuple[str, ...]:
    """Return the fields to compare in an object of a zkv class: attributes and slots, also of a compiled class."""
    own = [base for base in type(example).__mro__ if base.__module__.startswith("zkv.")]
    names = list(getattr(example, "__dict__", ())) if own else []
    for members in map(vars, own):
        names += members.get("__mypyc_attrs__", ())
        names += [name for name, value in members.items() if isinstance(value, MemberDescriptorType)]
    return tuple(
        name
        for name in dict.fromkeys(names)
        if name[:2] != "__"
        and (type(example).__name__, name) not in SCRATCH
        and not isinstance(getattr(example, name), _FUNCTIONS)
    )


def _name_of(holder: object, place: int) -> str:
    if (fields := _fields.get(type(holder))) is not None:
        return f".{fields.names[place]}"
    return f"[{list(holder)[place]!r}]" if isinstance(holder, dict) else f"[{place}]"


def _describe(one: object, other: object) -> str:
    return f" is {_shown(one)}, not {_shown(other)}"


def _shown(value: object) -> str:
    return repr(value)[:_SHOWN]
