"""Quickly shows for usual values that a codec has kept them. `codec_diagnosis` decides about all others."""

import marshal
from collections.abc import Callable
from functools import lru_cache
from operator import attrgetter
from typing import Any, Final, TypeAlias

from zkv.core.client.codec_hooks import is_object_id
from zkv.core.client.object_state import layout_of

SCALARS: Final = frozenset({type(None), bool, int, float, str, bytes})
_MANY: Final = 8  # from this length on, a list is faster to compare by columns
_Test: TypeAlias = Callable[[Any, Any, int], bool]


def is_surely_equal(given: Any, decoded: Any, depth: int = 4) -> bool:
    """Whether two values have the same state. False decides nothing, as for records deeper than `depth`."""
    return type(given) is type(decoded) and _test_for(type(given))(given, decoded, depth)


def _choose_test(kind: Any) -> _Test:
    if kind in SCALARS or is_object_id(kind) or kind.__module__ in ("datetime", "decimal", "uuid"):
        return _by_equality
    if kind in (list, tuple, dict):
        return _by_items
    base, slots, has_dict, _, is_record = layout_of(kind)
    if not is_record or base is not object:
        return _by_identity

    def by_attributes(given: Any, decoded: Any, depth: int) -> bool:
        if not depth or (has_dict and not _by_entries(given.__dict__, decoded.__dict__, depth - 1)):
            return False
        for name in slots:
            part, other = getattr(given, name, ...), getattr(decoded, name, ...)
            if part is not other and not is_surely_equal(part, other, depth - 1):
                return False
        return True

    return by_attributes


_test_for: Final[Callable[[Any], _Test]] = lru_cache(1024)(_choose_test)


def _by_equality(given: object, decoded: object, _depth: int) -> bool:
    return given == decoded


def _by_identity(given: object, decoded: object, _depth: int) -> bool:
    return given is decoded


def _by_entries(given: dict[str, Any], decoded: dict[str, Any], depth: int) -> bool:
    for name, part in given.items():
        other = decoded.get(name, ...)
        if type(part) in SCALARS:
            if type(other) not in SCALARS or part != other:
                return False
        elif not is_surely_equal(part, other, depth):
            return False
    return len(given) == len(decoded)


def _by_items(given: Any, decoded: Any, depth: int) -> bool:
    try:
        marshal.dumps((given, decoded))  # refuses all but built-in classes, whose `==` is exact
        return bool(given == decoded)
    except ValueError:
        if len(given) != len(decoded):
            return False
    if type(given) is dict:
        return _by_items([*given], [*decoded], depth) and _by_items([*given.values()], [*decoded.values()], depth)
    if len(given) >= _MANY and len({*map(type, given), *map(type, decoded)}) == 1:
        layout = layout_of(type(given[0]))
        if _test_for(type(given[0])) is _by_equality:
            return bool(given == decoded)
        if layout.is_record and layout.base is object:
            return depth > 0 and _by_columns(given, decoded, depth - 1)
    return all(map(is_surely_equal, given, decoded, [depth] * len(given)))


def _by_columns(given: Any, decoded: Any, depth: int) -> bool:
    """Compare records of one class, one attribute of all at a time."""
    _, slots, has_dict, skipped, _ = layout_of(type(given[0]))
    names = set(slots).union(*map(vars, given + decoded)) if has_dict else set(slots)
    if names & skipped:
        return False
    try:
        columns = [([*map(read, given)], [*map(read, decoded)]) for read in map(attrgetter, names)]
    except AttributeError:
        return False
    return all(_by_items(column, other, depth) for column, other in columns)
