"""Searches a document for a value at a path that satisfies a condition, through arrays.

A condition on `a.b` holds if any value at the path satisfies it: that of each document in the array `a`. A number in a
path names a field and also a place in an array.
"""

from collections.abc import Callable, Mapping
from typing import Any, NamedTuple

from zkv.documents.meter import each
from zkv.documents.values import MISSING
from zkv.documents.values.paths import as_document, place, split

_FEW = 16  # elements; more need ticks
Predicate = Callable[[Any], bool]
Locate = Callable[[Mapping[str, Any]], int | None]


class Condition(NamedTuple):
    """A test of the value at the end of a path. `operator` is its name in the filter, such as `$gt`."""

    holds: Predicate  # for the value by itself
    spreads: bool = True  # whether it also holds for an array if it does for one of the elements
    element: Predicate | None = None  # if it does not spread: which element of an array makes it hold
    operator: str = "$eq"


class _Step(NamedTuple):
    """The predicates that search the rest of a path, from one of its parts on, in a document or in an array."""

    in_document: Predicate
    in_array: Predicate  # of the documents in the array, and of the place that this part names
    place: int | None
    at_place: Predicate  # the search of the value there


def search(path: str, condition: Condition) -> Predicate:
    """Return a function that tells whether a value at the path of a document satisfies the condition."""
    return _steps(split(path), condition)[0].in_document if "." in path else _last_field(path, condition)


def values_at(document: Mapping[str, Any], path: str) -> list[Any]:
    """Return the values that a condition on the path sees. An array at its end is one value."""
    found: list[Any] = []

    def collect(value: Any) -> bool:
        found.append(value)
        return False

    search(path, Condition(collect, spreads=False))(document)
    return [value for value in found if value is not MISSING]


def locate(path: str, condition: Condition) -> Locate:
    """Return a function that finds the index of the array element by which a document satisfies the condition.

    The index is in the outermost array on the path whose elements are searched. An index that the path itself names
    does not count. The result is None if there is no such array, or if only the array as a whole matches.
    """
    parts = split(path)
    steps = _steps(parts, condition)
    last = condition.holds if condition.spreads else condition.element

    def find(value: object, depth: int) -> int | None:
        """Return the matching array position below a value that the first `depth` parts reach, or None."""
        is_end = depth == len(parts)
        if not isinstance(value, list):
            document = as_document(value)
            return None if is_end or document is None else find(document.get(parts[depth]), depth + 1)
        return _first(last, value) if is_end else find_in_array(value, depth)

    def find_in_array(values: list[Any], depth: int) -> int | None:
        step = steps[depth]
        for index, element in enumerate(each(values)):
            document = as_document(element)
            if document is not None and step.in_document(document):
                return index
            if index == step.place and step.at_place(element):
                is_whole = depth + 1 == len(parts) and condition.spreads
                return None if is_whole else find(element, depth + 1)
        return None

    return lambda document: find(document, 0)


def _first(test: Predicate | None, values: list[Any]) -> int | None:
    return None if test is None else next((index for index, value in enumerate(each(values)) if test(value)), None)


def _steps(parts: list[str], condition: Condition) -> list[_Step]:
    """Return for each part of the path the predicates that test the condition on the rest of the path from there."""
    missing = condition.holds(MISSING)
    in_document = _last_field(parts[-1], condition)
    at_place = condition.holds
    steps = [_step(parts[-1], in_document, at_place)]
    for part in reversed(parts[:-1]):
        in_document = _field(part, _further(steps[-1], otherwise=missing))
        steps.append(_step(part, in_document, _further(steps[-1], otherwise=False)))
    return steps[::-1]


def _step(part: str, in_document: Predicate, at_place: Predicate) -> _Step:
    index = place(part)

    def in_array(values: list[Any]) -> bool:
        for value in each(values):
            document = value if type(value) is dict else as_document(value)
            if document is not None and in_document(document):
                return True
        return index is not None and index < len(values) and at_place(values[index])

    return _Step(in_document, in_array, index, at_place)


def _last_field(name: str, condition: Condition) -> Predicate:
    holds = condition.holds

    def find(document: Mapping[str, Any]) -> bool:
        return holds(document.get(name, MISSING))

    def find_spread(document: Mapping[str, Any]) -> bool:
        value = document.get(name, MISSING)
        if type(value) is list:
            for element in value if len(value) < _FEW else each(value):
                if holds(element):
                    return True
        return holds(value)

    return find_spread if condition.spreads else find


def _field(name: str, further: Predicate) -> Predicate:
    return lambda document: further(document.get(name, MISSING))


def _further(step: _Step, *, otherwise: bool) -> Predicate:
    """Return a predicate that applies `step` to a document or array, and gives `otherwise` for other values."""
    in_document, in_array = step.in_document, step.in_array

    def find(value: Any) -> bool:
        if type(value) is dict:
            return in_document(value)
        if type(value) is list:
            return in_array(value)
        document = as_document(value)
        return otherwise if document is None else in_document(document)

    return find
