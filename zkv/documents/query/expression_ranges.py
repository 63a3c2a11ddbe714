"""Extracts comparisons of fields with constants from `$expr`, so that an index can serve them.

An expression compares whole values across types, while an index has the single elements of an array. For example, `$gt:
["$a", 5]` holds for `[1]`, because every array is greater than every number. So comparisons restrict an index search
only if together they exclude all arrays.
"""

from collections.abc import Iterator, Mapping
from typing import Any, Final, NamedTuple

from bson import MaxKey, MinKey

from zkv.documents.meter import each
from zkv.documents.query.intervals import SCALAR_RANKS, Interval, has_value, intersection, point, union
from zkv.documents.values import MISSING, sort_key
from zkv.documents.values.order import is_string

_MIRRORED: Final = {"$eq": "$eq", "$gt": "$lt", "$gte": "$lte", "$lt": "$gt", "$lte": "$gte"}


class _Comparison(NamedTuple):
    """A comparison of the field at `path` with a scalar `constant`, or with a list of scalars for `$in`."""

    operator: str
    path: str
    constant: Any


def constant_comparisons(expression: Any, variables: Mapping[str, Any]) -> dict[str, Any]:
    """Return a filter without variables that holds whenever the valid expression does. It can be empty."""
    required = filter(None, _required(expression, variables))
    found = [{one.operator: [f"${one.path}", {"$literal": one.constant}]} for one in required]
    return {"$expr": {"$and": found}} if found else {}


def without_variables(spec: Mapping[str, Any], variables: Mapping[str, Any]) -> Mapping[str, Any]:
    """Return the filter with its `$expr` reduced to comparisons with constants, using the variables' values.

    The filter must have `$expr` at its top level. The result can match more documents, so it serves only to choose an
    index.
    """
    return {**spec, "$expr": constant_comparisons(spec["$expr"], variables).get("$expr", True)}


def expression_intervals(expression: Any) -> dict[str, list[Interval]]:
    """Return, by path, the intervals in which an index has all documents that satisfy `$expr`.

    A path is left out unless it is compared with constants. Except for `_id`, it is also left out if an array could
    satisfy these comparisons.
    """
    found: dict[str, list[Interval]] = {}
    for one in filter(None, _required(expression, {})):
        found[one.path] = intersection(found[one.path], _values(one)) if one.path in found else _values(one)
    return {
        path: union([*values, point(None)]) if has_value(values, MISSING) else values
        for path, values in each(found.items())
        if path == "_id" or not has_value(values, [])  # no constant is an array, so they have all arrays or none
    }


def _values(comparison: _Comparison) -> list[Interval]:
    name, _, constant = comparison
    if name in ("$eq", "$in"):
        return union(map(point, constant if name == "$in" else [constant]))
    if name in ("$gt", "$gte"):
        return [Interval(constant, MaxKey(), includes_low=name == "$gte")]
    return [Interval(MinKey(), constant, includes_high=name == "$lte")]


def _required(expression: Any, variables: Mapping[str, Any]) -> Iterator[_Comparison | None]:
    """Yield the conditions that must hold for the expression to be true: comparisons, and None for each other one."""
    is_operator = isinstance(expression, Mapping) and len(expression) == 1
    name, operands = next(iter(expression.items())) if is_operator else ("", None)
    if name == "$and" and isinstance(operands, list):
        yield from (one for part in each(operands) for one in _required(part, variables))
    elif (name in _MIRRORED or name == "$in") and isinstance(operands, list) and len(operands) == 2:
        yield _comparison(name, operands[0], operands[1], variables)
    else:
        yield None


def _comparison(name: str, field: Any, other: Any, variables: Mapping[str, Any]) -> _Comparison | None:
    if name != "$in" and not _is_field(field):
        name, field, other = _MIRRORED[name], other, field
    constant = _constant(other, variables)
    if not _is_field(field) or (name == "$in") != isinstance(constant, list):
        return None
    is_scalar = all(sort_key(item)[0] in SCALAR_RANKS for item in each(constant if name == "$in" else [constant]))
    return _Comparison(name, field[1:], constant) if is_scalar else None


def _is_field(operand: Any) -> bool:
    return is_string(operand) and operand.startswith("$") and "$" not in operand[1:]


def _constant(operand: Any, variables: Mapping[str, Any]) -> Any:
    """Return the value of a literal or a variable, or the list of such values for an array.

    A field, an operator other than `$literal`, an object or an unknown variable gives MISSING.
    """
    if isinstance(operand, list):
        return [_constant(item, variables) for item in each(operand)]
    if isinstance(operand, Mapping):
        return operand.get("$literal", MISSING)
    if is_string(operand) and operand.startswith("$"):
        return variables.get(operand[2:], MISSING) if operand.startswith("$$") else MISSING
    return operand
