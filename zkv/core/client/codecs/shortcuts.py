"""Quickly shows for usual values that a codec has kept them. `diagnosis` decides about all others."""

import marshal
from collections.abc import Callable
from functools import lru_cache
from itertools import repeat
from operator import attrgetter
from typing import Any, Final, TypeAlias

from zkv.core.client.codecs.hooks import is_object_id
from zkv.core.client.codecs.object_state import layout_of

SCALARS: Final = frozenset({type(None), bool, int, float, str, bytes})
_MANY: Final = 8  # from this length on, a list is faster to compare by columns
_Test: TypeAlias = Callable[[Any, Any, int], bool]


def is_surely_equal(given: Any, decoded: Any, depth: int = 4) -> bool:
    """Whether two values have equal fields and items. False decides nothing, as for records below `depth`."""
    try:
        return type(given) is type(decoded) and _test_for(type(given))(given, decoded, depth)
    except AttributeError, KeyError:  # a field has no value
        return False


def _choose_test(kind: Any) -> _Test:
    if kind in SCALARS or is_object_id(kind) or kind.__module__ in ("datetime", "decimal", "uuid"):
        return _by_equality
    if kind in (list, tuple, dict):
        return _by_items
    layout = layout_of(kind)
    if not layout.is_record or layout.base is not object:
        return lambda given, decoded, _depth: given is decoded
    read = _reader(kind)

    def by_fields(given: Any, decoded: Any, depth: int) -> bool:
        for part, other in zip(read(given), read(decoded), strict=True):
            if type(part) in SCALARS:
                if type(other) not in SCALARS or part != other:
                    return False
            elif not (depth and is_surely_equal(part, other, depth - 1)):
                return False
        return True

    return by_fields


def _reader(kind: Any) -> Callable[[Any], tuple[Any, ...]]:
    """Return what reads the fields of a record."""
    names = layout_of(kind).fields
    if hasattr(kind, "model_fields_set"):
        return lambda model: (*map(model.__dict__.__getitem__, names), model.__pydantic_extra__)
    return attrgetter(*names) if names[1:] else lambda record: tuple(map(record.__getattribute__, names))


_test_for: Final[Callable[[Any], _Test]] = lru_cache(1024)(_choose_test)


def _by_equality(given: object, decoded: object, _depth: int) -> bool:
    return given == decoded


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
            read = _reader(type(given[0]))
            columns, others = zip(*map(read, given), strict=True), zip(*map(read, decoded), strict=True)
            return depth > 0 and all(map(_by_items, columns, others, repeat(depth - 1)))
    return all(map(is_surely_equal, given, decoded, repeat(depth)))
