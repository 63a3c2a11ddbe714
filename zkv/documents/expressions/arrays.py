"""The operators that take elements or slices from arrays, search them, join them, and build ranges."""

from collections.abc import Callable
from typing import Any, Final

from zkv.documents.errors import DocumentError
from zkv.documents.expressions.evaluation import Form, Function, Named, is_null
from zkv.documents.expressions.strings import index_bound
from zkv.documents.meter import each
from zkv.documents.scalars.numbers import INT_MAX, INT_MIN, is_number, to_integer
from zkv.documents.scalars.sizes import (
    VALUE_BYTES,
    check_array_size,
)
from zkv.documents.scalars.types import shown, type_name
from zkv.documents.values import MISSING
from zkv.documents.values.collated import in_order, sort_key


def _small_integer(value: Any) -> int | None:
    number = to_integer(value)
    return number if number is not None and INT_MIN <= number <= INT_MAX else None


def _element(values: Any, place: Any) -> Any:
    if is_null(values) or is_null(place):
        return None
    if not isinstance(values, list):
        raise DocumentError(f"$arrayElemAt's first argument must be an array, but is {type_name(values)}", 28689)
    if not is_number(place):
        raise DocumentError(f"$arrayElemAt's second argument must be a numeric value, but is {type_name(place)}", 28690)
    index = _small_integer(place)
    if index is None:
        message = "$arrayElemAt's second argument must be representable as a 32-bit integer"
        raise DocumentError(f"{message}: {shown(place)}", 28691)
    return values[index] if -len(values) <= index < len(values) else MISSING


def _end(name: str, place: int) -> Function:
    def element(values: Any) -> Any:
        if is_null(values):
            return None
        if not isinstance(values, list):
            raise DocumentError(f"{name}'s argument must be an array, but is {type_name(values)}", 28689)
        return values[place] if values else MISSING

    return Function(element)


def _slice(values: Any, position: Any, *count: Any) -> Any:
    if any(map(is_null, (values, position, *count))):
        return None
    if not isinstance(values, list):
        raise DocumentError(f"First argument to $slice must be an array, but is of type: {type_name(values)}", 28724)
    start = _slice_number("Second", position, 28725)
    if not count:
        return values[:start] if start >= 0 else values[start:]
    size = _slice_number("Third", count[0], 28727)
    if size <= 0:
        raise DocumentError(f"Third argument to $slice must be positive: {size}", 28729)
    first = start if start >= 0 else max(0, len(values) + start)
    return values[first : first + size]


def _slice_number(which: str, value: Any, code: int) -> int:
    if not is_number(value):
        message = f"{which} argument to $slice must be a numeric value, but is of type: {type_name(value)}"
        raise DocumentError(message, code)
    number = _small_integer(value)
    if number is None:
        message = f"{which} argument to $slice can't be represented as a 32-bit integer: {shown(value)}"
        raise DocumentError(message, code + 1)
    return number


def _size(values: Any) -> int:
    if not isinstance(values, list):
        raise DocumentError(f"The argument to $size must be an array, but was of type: {type_name(values)}", 17124)
    return len(values)


def _concatenate(*arrays: Any) -> Any:
    result: list[Any] = []
    for values in each(arrays):
        if is_null(values):
            return None
        if not isinstance(values, list):
            raise DocumentError(f"$concatArrays only supports arrays, not {type_name(values)}", 28664)
        check_array_size("$concatArrays", len(result) + len(values))
        result += values
    return result


def _reverse(values: Any) -> Any:
    if is_null(values):
        return None
    if not isinstance(values, list):
        raise DocumentError(
            f"The argument to $reverseArray must be an array, but was of type: {type_name(values)}", 34435
        )
    return values[::-1]


def _range(start: Any, end: Any, step: Any = 1) -> list[int]:
    bounds = []
    for value, which, code in ((start, "a starting", 34443), (end, "an ending", 34445), (step, "a step", 34447)):
        if not is_number(value):
            message = f"$range requires a numeric {which.split()[1]} value, found value of type: {type_name(value)}"
            raise DocumentError(message, code)
        number = _small_integer(value)
        if number is None:
            message = f"$range requires {which} value that can be represented as a 32-bit integer"
            raise DocumentError(f"{message}, found value: {shown(value)}", code + 1)
        bounds.append(number)
    if bounds[2] == 0:
        raise DocumentError("$range requires a non-zero step value", 34449)
    values = range(*bounds)
    check_array_size("$range", len(values), VALUE_BYTES - 8)
    return list(each(values))


def _contains(value: Any, values: Any) -> bool:
    if not isinstance(values, list):
        raise DocumentError(f"$in requires an array as a second argument, found: {type_name(values)}", 40081)
    key = sort_key(value)
    return any(sort_key(item) == key for item in each(values))


def _index(values: Any, wanted: Any, start: Any = 0, end: Any = INT_MAX) -> Any:
    if is_null(values):
        return None
    if not isinstance(values, list):
        message = f"$indexOfArray requires an array as a first argument, found: {type_name(values)}"
        raise DocumentError(message, 40090)
    first, last = index_bound("$indexOfArray", "starting", start), index_bound("$indexOfArray", "ending", end)
    key = sort_key(wanted)
    places = range(first, min(last, len(values)))
    return next((place for place in each(places) if sort_key(values[place]) == key), -1)


def _elements(name: str, choose: Callable[[list[Any], int], list[Any]]) -> Named:
    def take(values: Any, count: Any) -> list[Any]:
        if not isinstance(values, list):
            raise DocumentError("Input must be an array", 5788200)
        return choose(values, element_count(count))

    return Named(take, {"input": 5787907, "n": 5787906}, 5787900, 5787901)


def element_count(value: Any) -> int:
    """Return the argument `n` of `$firstN`, `$lastN`, `$minN` or `$maxN`. It must be a positive integer."""
    count = to_integer(value)
    if count is None:
        message = f"Value for 'n' must be of integral type, but found {shown(value)}"
        raise DocumentError(message, 5787902)
    if count <= 0:
        raise DocumentError(f"'n' must be greater than 0, found {count}", 5787908)
    return count


def least(values: list[Any], count: int) -> list[Any]:
    """Return the `count` least values in order, without null."""
    present = [value for value in each(values) if not is_null(value)]
    return in_order(present, present)[:count]


def greatest(values: list[Any], count: int) -> list[Any]:
    """Return the `count` greatest values, the greatest first, without null."""
    present = [value for value in each(values) if not is_null(value)]
    return in_order(present, present, reverse=True)[:count]


OPERATORS: Final[dict[str, Function | Named | Form]] = {
    "$arrayElemAt": Function(_element, 2, 2),
    "$first": _end("$first", 0),
    "$last": _end("$last", -1),
    "$slice": Function(_slice, 2, 3),
    "$size": Function(_size),
    "$isArray": Function(lambda value: isinstance(value, list)),
    "$concatArrays": Function(_concatenate, 0, None),
    "$reverseArray": Function(_reverse),
    "$range": Function(_range, 2, 3),
    "$in": Function(_contains, 2, 2),
    "$indexOfArray": Function(_index, 2, 4),
    "$firstN": _elements("$firstN", lambda values, count: values[:count]),
    "$lastN": _elements("$lastN", lambda values, count: values[-count:]),
    "$minN": _elements("$minN", least),
    "$maxN": _elements("$maxN", greatest),
}
