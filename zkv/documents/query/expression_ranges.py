"""Decides what the tests of `$expr` in a normal form say about the values in an index.

An expression compares whole values across types, while an index has the single elements of an array. For example, `$gt:
["$a", 5]` holds for `[1]`, because every array is greater than every number. An index has the same entry for `[1]` as
for `1`, and is not marked as multikey by it. So ranges restrict a search only if together they exclude all arrays, and
no index entry proves that a test holds.
"""

from collections.abc import Iterator, Mapping, Sequence
from typing import Any, Final, NamedTuple

from bson import MaxKey, MinKey

from zkv.documents.meter import each
from zkv.documents.query.comparisons import RANGES
from zkv.documents.query.interval_algebra import SCALAR_RANKS, Interval, has_value, intersection, point, union
from zkv.documents.values import MISSING, sort_key
from zkv.documents.values.order import NAN, Verbatim

NO_VALUE: Final = "$$REMOVE"  # BSON has no literal for a missing value
_LOWER_BOUNDS: Final = ("$gt", "$gte")


class _Comparison(NamedTuple):
    """A test of the field at `path` against a constant."""

    operator: str
    path: str
    constant: Any


def operation(expression: Any) -> tuple[str, list[Any]]:
    """Return the operator of an expression and its operands. The operator is empty if there is none."""
    if not isinstance(expression, Mapping) or not next(iter(expression), "").startswith("$"):
        return "", []
    ((name, argument),) = expression.items()
    return name, argument if isinstance(argument, list) else [argument]


def is_field(expression: Any) -> bool:
    """Return whether the expression is a field path, such as `$a.b`."""
    return type(expression) is str and expression.startswith("$") and "$" not in expression[1:]


def is_literal(expression: Any) -> bool:
    """Return whether the expression is a constant as the normal form writes it."""
    return operation(expression)[0] == "$literal" or (type(expression) is str and expression == NO_VALUE)


def value_of(literal: Any) -> Any:
    """Return the value of a constant of the normal form."""
    return MISSING if type(literal) is str else literal["$literal"]


def implied_conditions(tests: Sequence[Any]) -> Iterator[tuple[str, Any]]:
    """Yield ordinary conditions, with their paths, that hold whenever all tests do, in any collation.

    A condition compares only within a type. So a range implies one only if both its ends have the same type.
    """
    bounds: dict[tuple[str, int], dict[str, Any]] = {}
    for name, path, constant in _comparisons(tests):
        if name == "$eq" and constant is MISSING:
            yield path, None
        elif name == "$eq" and _is_searchable(path, constant):
            yield path, constant
        elif name == "$in" and type(constant) is list and all(_is_searchable(path, one) for one in each(constant)):
            yield path, {name: constant}
        elif name in RANGES and is_scalar(constant) and sort_key(constant)[1] is not NAN:
            bounds.setdefault((path, sort_key(constant)[0]), {})[name] = constant
    for (path, _), condition in bounds.items():
        if {name in _LOWER_BOUNDS for name in condition} == {True, False}:
            yield path, condition


def expression_intervals(expression: Any) -> dict[str, list[Interval]]:
    """Return, by path, the intervals in which an index has all documents that satisfy the ranges of `$expr`.

    These can span types. Except for `_id`, a path is left out if an array could satisfy its ranges.
    """
    connective, tests = operation(expression)
    found: dict[str, list[Interval]] = {}
    for name, path, constant in _comparisons(tests if connective == "$and" else []):
        if name not in RANGES or not (constant is None or is_scalar(constant)):
            continue
        if name in _LOWER_BOUNDS:
            allowed = [Interval(constant, MaxKey(), includes_low=name == "$gte")]
        else:
            allowed = [Interval(MinKey(), constant, includes_high=name == "$lte")]
        found[path] = intersection(found[path], allowed) if path in found else allowed
    return {
        path: union([*values, point(None)]) if has_value(values, MISSING) else values
        for path, values in each(found.items())
        if path == "_id" or not has_value(values, [])  # no constant is an array, so they have all arrays or none
    }


def _comparisons(tests: Sequence[Any]) -> Iterator[_Comparison]:
    """Yield comparisons that hold whenever all tests do."""
    for test in each(tests):
        name, operands = operation(test)
        if len(operands) != 2 or not is_literal(operands[1]):
            continue
        subject, constant = operands[0], value_of(operands[1])
        function, arguments = operation(subject)
        if (name, function) == ("$eq", "$type") and constant in ("missing", "null"):
            subject, constant = arguments[0], MISSING if constant == "missing" else None
        if is_field(subject):
            yield _Comparison(name, subject[1:], constant)


def _is_searchable(path: str, value: Any) -> bool:
    """Whether the condition `{path: value}` finds each document in which the field path gives this value.

    A dotted path through an array gives a new array, which the document does not contain.
    """
    if type(value) is list:
        return "." not in path and all(_is_searchable("", one) for one in each(value))
    if type(value) is dict:
        return all(not name.startswith("$") and _is_searchable("", one) for name, one in each(value.items()))
    return value is None or is_scalar(value)


def is_scalar(value: Any) -> bool:
    """Return whether the value is a number, a string or the like, which filters and expressions compare alike."""
    return not isinstance(value, Verbatim | list | dict) and sort_key(value)[0] in SCALAR_RANKS
