"""Notes the forms of the values at each path of a JSON column, because DuckDB groups JSON by its text.

For `$group`, 1, 1.0 and Decimal("1.00") are one value, and so are None and a missing field. A decimal is no text.
"""

from collections import Counter, defaultdict
from collections.abc import Set
from decimal import Decimal
from math import copysign
from typing import Any, Final, NamedTuple

_PATHS_MAX: Final = 4_096  # of one column, whose names can be data
_FURTHER: Final = ("*",)  # stands for all further paths
_NAN_TEXTS: Final = ("nan", "NaN")
_NUMBER_STARTS: Final = frozenset("-0123456789")
_WHOLE: Final = frozenset(("int", "whole float", "negative zero"))
_LIKE_DECIMALS: Final = _WHOLE | {"fraction", "digits"}


class _Decimal(NamedTuple):
    places: int
    ends_in_zero: bool


Form = str | _Decimal


class JsonForms:
    """Counts the forms by path. A path has the names of objects in lower case, and an array adds nothing to it."""

    def __init__(self) -> None:
        self._counts: dict[tuple[str, ...], Counter[Form]] = defaultdict(Counter)
        self.nans: set[tuple[str, ...]] = set()

    def add(self, value: Any, path: tuple[str, ...] = ()) -> None:
        """Note a result of `as_json`."""
        kind = type(value)
        if kind is list and value:
            for one in value:
                self.add(one, path)
            return
        if kind is dict:
            for name, one in value.items():
                self.add(one, (*path, name.lower()))
        elif (kind is str and value in _NAN_TEXTS) or (kind is Decimal and value.is_nan()):
            self.nans.add(path)
        counts = self._counts
        counts[path if len(counts) < _PATHS_MAX or path in counts else _FURTHER][_form(value)] += 1

    def within(self, path: tuple[str, ...]) -> dict[tuple[str, ...], set[Form]]:
        """Return the forms at and below a path, by the rest of their paths."""
        found = {own[len(path) :]: set(forms) for own, forms in self._counts.items() if own[: len(path)] == path}
        own, outer = self._counts.get(path, Counter()), self._counts.get(path[:-1], Counter())
        if own and own.total() < outer.total():
            found[()].add("missing")
        if path and not found and _FURTHER in self._counts:
            found[()] = set(self._counts[_FURTHER])
        return found


def are_unlike(forms: Set[Form]) -> bool:
    """Whether equal values of these forms can have different texts, or different values the same text."""
    others = {one for one in forms if isinstance(one, str)}
    decimals = [one for one in forms if isinstance(one, _Decimal)]
    if len(others & _WHOLE) > 1 or {"null", "missing"} <= others or (decimals and others & _LIKE_DECIMALS):
        return True
    return any(one.ends_in_zero and other.places < one.places for one in decimals for other in decimals)


def _form(value: Any) -> Form:
    kind = type(value)
    if kind is str:
        return "digits" if value[:1] in _NUMBER_STARTS else "other"
    if kind is int:
        return "int"
    if kind is float:
        if not value and copysign(1, value) < 0:
            return "negative zero"
        return "whole float" if value.is_integer() else "fraction"
    if kind is Decimal and value.is_finite():
        _, digits, exponent = value.as_tuple()
        return _Decimal(-int(exponent), digits[-1] == 0)
    return "null" if value is None else "other"
