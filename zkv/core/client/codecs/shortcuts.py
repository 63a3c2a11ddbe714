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


class Comparison:
    """Compares fields and items. With `is_exact`, the zones of times and private attributes count too.

    With `keeps_unset`, it also counts which fields of a pydantic model are set.
    """

    def __init__(self, *, is_exact: bool = False, keeps_unset: bool = False) -> None:
        self._is_exact = is_exact
        self._keeps_unset = keeps_unset
        self._test_for: Callable[[Any], _Test] = lru_cache(1024)(self._choose_test)

    def is_surely_equal(self, given: Any, decoded: Any, depth: int = 4) -> bool:
        """Whether two values are equal. False decides nothing, as for records below `depth`."""
        try:
            return type(given) is type(decoded) and self._test_for(type(given))(given, decoded, depth)
        except AttributeError, KeyError:  # a field has no value
            return False

    def _choose_test(self, kind: Any) -> _Test:
        if self._is_exact and kind.__module__ == "datetime" and hasattr(kind, "tzinfo"):
            return _by_offset
        if kind in SCALARS or is_object_id(kind) or kind.__module__ in ("datetime", "decimal", "uuid"):
            return _by_equality
        if kind in (list, tuple, dict):
            return self._by_items
        layout = layout_of(kind)
        if not layout.is_record or layout.base is not object:
            return lambda given, decoded, _depth: given is decoded
        read = self._reader(kind)

        def by_fields(given: Any, decoded: Any, depth: int) -> bool:
            for part, other in zip(read(given), read(decoded), strict=True):
                if type(part) in SCALARS:
                    if type(other) not in SCALARS or part != other:
                        return False
                elif not (depth and self.is_surely_equal(part, other, depth - 1)):
                    return False
            return True

        return by_fields

    def _reader(self, kind: Any) -> Callable[[Any], tuple[Any, ...]]:
        """Return what reads the fields of a record, and its further state that counts."""
        layout = layout_of(kind)
        names = layout.fields
        if hasattr(kind, "model_fields_set"):
            if not self._is_exact:
                return lambda model: (*map(model.__dict__.__getitem__, names), model.__pydantic_extra__)
            return lambda model: (
                *map(model.__dict__.__getitem__, names),
                model.__pydantic_extra__,
                model.__pydantic_private__,
                self._keeps_unset and len(model.__pydantic_fields_set__),
            )
        if self._is_exact:
            names += tuple(name for name in layout.slots if name not in names)
        read: Callable[[Any], tuple[Any, ...]]
        read = attrgetter(*names) if names[1:] else lambda record: tuple(map(record.__getattribute__, names))
        if not (self._is_exact and layout.has_dict):
            return read
        known = frozenset(names) | layout.skipped
        return lambda record: (*read(record), known.issuperset(record.__dict__) or object())  # that equals nothing

    def _by_items(self, given: Any, decoded: Any, depth: int) -> bool:
        try:
            marshal.dumps((given, decoded))  # refuses all but built-in classes, whose `==` is exact
            return bool(given == decoded)
        except ValueError:
            if len(given) != len(decoded):
                return False
        if type(given) is dict:
            has_keys = self._by_items([*given], [*decoded], depth)
            return has_keys and self._by_items([*given.values()], [*decoded.values()], depth)
        if len(given) >= _MANY and len({*map(type, given), *map(type, decoded)}) == 1:
            layout = layout_of(type(given[0]))
            if self._test_for(type(given[0])) is _by_equality:
                return bool(given == decoded)
            if layout.is_record and layout.base is object:
                read = self._reader(type(given[0]))
                columns, others = zip(*map(read, given), strict=True), zip(*map(read, decoded), strict=True)
                return depth > 0 and all(map(self._by_items, columns, others, repeat(depth - 1)))
        return all(map(self.is_surely_equal, given, decoded, repeat(depth)))


is_surely_equal: Final = Comparison().is_surely_equal


def _by_equality(given: object, decoded: object, _depth: int) -> bool:
    return given == decoded


def _by_offset(given: Any, decoded: Any, _depth: int) -> bool:
    """Only the zones of the two classes for fixed offsets, that of Python and that of pydantic, need no notes."""
    zone = given.tzinfo
    if zone is not None and (
        type(zone).__name__ not in ("timezone", "TzInfo") or given.utcoffset() != decoded.utcoffset()
    ):
        return False
    return bool(given == decoded)
