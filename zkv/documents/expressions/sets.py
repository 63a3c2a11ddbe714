"""The operators that treat arrays as sets. Order and duplicates are ignored, and 1 equals 1.0."""

from collections.abc import Callable
from typing import Any, Final

from zkv.documents.errors import DocumentError
from zkv.documents.expressions.evaluation import Form, Function, Named, is_null, is_true
from zkv.documents.meter import each, ordered
from zkv.documents.scalars.types import type_name
from zkv.documents.values.collated import sort_keys

_Keyed = dict[Any, Any]  # from the sort key to the value


def _keyed(values: list[Any]) -> _Keyed:
    return dict(zip(each(sort_keys(values[::-1])), reversed(values), strict=True))


def _set(values: list[Any]) -> frozenset[Any]:
    return frozenset(each(sort_keys(values)))


def _union(one: _Keyed, other: _Keyed) -> _Keyed:
    for key, value in each(other.items()):
        one.setdefault(key, value)
    return one


def _sorted(values: _Keyed) -> list[Any]:
    return [values[key] for key in each(ordered(values))]


def _check(values: Any, name: str, code: int, which: str) -> None:
    if not isinstance(values, list):
        raise DocumentError(f"{which} of {name} must be arrays. One argument is of type: {type_name(values)}", code)


def _combination(name: str, code: int, combine: Callable[[_Keyed, _Keyed], _Keyed]) -> Function:
    def calculate(*arrays: Any) -> Any:
        if any(map(is_null, arrays)):
            return None
        for values in arrays:
            _check(values, name, code, "All operands")
        if not arrays:
            return []
        result = _keyed(arrays[0])
        for values in arrays[1:]:
            result = combine(result, _keyed(values))
        return _sorted(result)

    return Function(calculate, 0, None)


def _are_equal(*arrays: Any) -> bool:
    if len(arrays) < 2:
        raise DocumentError(f"$setEquals needs at least two arguments had: {len(arrays)}", 17045)
    for values in arrays:
        _check(values, "$setEquals", 5887502, "All operands")
    return len({_set(values) for values in arrays}) == 1


def _difference(one: Any, other: Any) -> Any:
    if is_null(one) or is_null(other):
        return None
    _check(one, "$setDifference", 17048, "both operands")
    _check(other, "$setDifference", 17049, "both operands")
    removed = _set(other)
    kept: _Keyed = {}
    for key, value in zip(each(sort_keys(one)), one, strict=True):
        if key not in removed:
            kept.setdefault(key, value)
    return list(kept.values())


def _is_subset(one: Any, other: Any) -> bool:
    _check(one, "$setIsSubset", 17046, "both operands")
    _check(other, "$setIsSubset", 17042, "both operands")
    return _set(one) <= _set(other)


def _test(name: str, code: int, combine: Callable[[Any], bool]) -> Function:
    def test(values: Any) -> bool:
        if not isinstance(values, list):
            raise DocumentError(f"{name}'s argument must be an array, but is {type_name(values)}", code)
        return combine(map(is_true, each(values)))

    return Function(test)


OPERATORS: Final[dict[str, Function | Named | Form]] = {
    "$setEquals": Function(_are_equal, 0, None),
    "$setIntersection": _combination(
        "$setIntersection", 17047, lambda one, other: {key: one[key] for key in each(one) if key in other}
    ),
    "$setUnion": _combination("$setUnion", 17043, _union),
    "$setDifference": Function(_difference, 2, 2),
    "$setIsSubset": Function(_is_subset, 2, 2),
    "$anyElementTrue": _test("$anyElementTrue", 17041, any),
    "$allElementsTrue": _test("$allElementsTrue", 17040, all),
}
