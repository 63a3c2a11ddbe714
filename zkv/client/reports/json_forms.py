"""Notes the forms of the values at each path of a JSON column, because DuckDB groups JSON by its text.

For `$group`, 1, 1.0 and Decimal("1.00") are one value, and so are None and a missing field. A decimal is no text.
"""

from collections import Counter, defaultdict
from collections.abc import Set
from decimal import Decimal
from itertools import chain
from math import copysign
from typing import Any, Final, NamedTuple

_PATHS_MAX: Final = 4_096  # of one column, whose names can be data
_FURTHER: Final = ("*",)  # stands for all further paths
_NAN_TEXTS: Final = frozenset(("nan", "NaN"))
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
        self.uncounted: list[Any] = []  # results of `as_json`

    def count(self) -> None:
        """Count the new values. All values of one path take far less time together than one by one."""
        pending: list[tuple[list[Any], tuple[str, ...]]] = [(self.uncounted, ())]
        self.uncounted = []
        for values, path in pending:  # level by level, so that the short paths are among those that are kept
            for kind in set(map(type, values)):
                own: list[Any] = [one for one in values if type(one) is kind]
                if kind is list:
                    pending.append((list(chain.from_iterable(own)), path))
                    own = [one for one in own if not one]
                elif kind is dict:
                    pending += [(inner, (*path, name.lower())) for name, inner in _by_name(own).items()]
                if own:
                    self._add(own, kind, path)

    def _add(self, values: list[Any], kind: type, path: tuple[str, ...]) -> None:
        if (kind is str and not _NAN_TEXTS.isdisjoint(values)) or (
            kind is Decimal and any(map(Decimal.is_nan, values))
        ):
            self.nans.add(path)
        counts = self._counts[path if len(self._counts) < _PATHS_MAX or path in self._counts else _FURTHER]
        counts.update(map(_form, values) if kind in (str, float, Decimal) else {_form(values[0]): len(values)})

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


def _by_name(objects: list[dict[str, Any]]) -> dict[str, list[Any]]:
    found = defaultdict[str, list[Any]](list)
    for one in objects:
        for name, value in one.items():
            found[name].append(value)
    return found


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
