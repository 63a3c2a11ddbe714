"""Refuses the comparisons that DuckDB would answer otherwise than a filter of `find`."""

from typing import Final

from zkv.client.reports.casts import FLOATS, INTEGERS, Casts
from zkv.client.reports.decimals import ColumnDigits, FieldDigits
from zkv.client.reports.expressions import (
    COLUMN,
    Expressions,
    constants,
    has_json,
    is_cast,
    name_of,
    scalars,
    selects,
    type_of,
)
from zkv.client.reports.json_calls import json_arguments
from zkv.client.reports.plans import Node
from zkv.errors import InvalidRequest

EXACT_FLOAT_MAX: Final = 2**53  # from here on, a float stands for several integers
_FLOAT_DIGITS: Final = 15  # decimals with no more digits have different floats
_NUMBERS: Final = ("DECIMAL", *INTEGERS, *FLOATS)
_FITTING_ANY: Final = {"VARCHAR", "NULL"}  # such a value takes the type of the column


def require_comparable(plan: Expressions, casts: Casts, digits: ColumnDigits, *, is_summary: bool) -> None:
    """Raise InvalidRequest unless the plan compares values as they are. SUMMARIZE may order any column."""
    ordered = [] if is_summary else plan.ordered
    by_calls = [] if is_summary else [one for call in plan.calls for one in json_arguments(call, "compared")]
    _require_no_json(plan, casts, ordered + by_calls)
    for _, left, right in plan.comparisons:
        if casts.is_implied(left) or casts.is_implied(right):
            _require_unconverted(plan, casts, digits, left, right)
            _require_unconverted(plan, casts, digits, right, left)
    if any(one.has_nan for one in digits):
        _require_no_nan(plan, digits, ordered)


def _require_no_json(plan: Expressions, casts: Casts, ordered: list[Node]) -> None:
    compared = list(ordered)
    for kind, *pair in plan.comparisons:
        # In this way, DuckDB matches a subquery with a copy of the outer row, and finds duplicates as DISTINCT does.
        if kind != "COMPARE_NOT_DISTINCT_FROM" or any(map(is_cast, pair)):
            compared += pair
    for call in plan.calls:  # such as LIKE, which would see the quotes
        if "qname" in call and type_of(call)["id"] == "BOOLEAN" and not name_of(call).startswith("json_"):
            compared += filter(casts.is_implied, call["children"])
    if any("JSON" in scalars(type_of(one)) + scalars(type_of(casts.as_written(one))) for one in compared):
        what = "DuckDB would compare or order JSON in its stored form, in which 10 is less than 9"
        advice = "take the text with `value ->> '$'`, and cast it for another type, as in `(value ->> '$')::BIGINT`"
        raise InvalidRequest(what, advice=advice)


def _require_unconverted(plan: Expressions, casts: Casts, digits: ColumnDigits, column: Node, value: Node) -> None:
    written = casts.as_written(column)
    selected = plan.selected(written)
    if not selected or not plan.is_value(value):
        return
    own, given = scalars(type_of(written)), scalars(type_of(casts.as_written(value)))
    name = ".".join([selected[0][0]["name"], *selected[0][1]])
    if type_of(column)["id"] == "LIST" and type_of(written)["id"] not in ("LIST", "ARRAY"):
        what = f"the report compares `{name}`, which is no list, with a list"
        raise InvalidRequest(what, advice="write `IN {values}` or `IN ?` without parentheses")
    if other := [one for one in given if one not in _FITTING_ANY and _family(one) not in map(_family, own)]:
        if name_of(written) in ("->>", "json_extract_string"):
            what = f"`->>` gives a text of `{name}`, which the report compares with a value that is {other[0]}"
            raise InvalidRequest(
                what, advice="give a value that is a text, or cast the text, as in `(meta ->> 'boxes')::BIGINT`"
            )
        what = f"the report compares `{name}`, which is {own[0]}, with a value that is {other[0]}"
        raise InvalidRequest(what, advice="give a value of the column's type, or cast the column")
    if not any(one in FLOATS for one in scalars(type_of(column))):
        return
    fields = [one for node, path in selected for one in digits.within(node["table"], node["name"], path)]
    if "DECIMAL" in own and any(one.whole + one.scale > _FLOAT_DIGITS for one in fields):
        what = f"DuckDB would round a decimal of `{name}` to a float, to compare it with one"
        raise InvalidRequest(what, advice="give the value as a Decimal")
    floats = [one for node, _ in plan.trace(value, bool) for one in constants(node) if isinstance(one, float)]
    if "BIGINT" in own and any(map(is_huge, floats)):
        what = f"DuckDB would round the integers of `{name}` to floats, to compare them with one"
        raise InvalidRequest(what, advice="give the value as an int")


def is_huge(number: float) -> bool:
    """Whether a float equals several integers of a column."""
    return EXACT_FLOAT_MAX <= abs(number) <= 2**63


def _family(name: str) -> str:
    """Return one name for the types whose values can be compared as they are."""
    if name in _NUMBERS:
        return "number"
    return "time" if name.startswith(("DATE", "TIME")) else name.replace("ENUM", "VARCHAR")


def _require_no_nan(plan: Expressions, digits: ColumnDigits, ordered: list[Node]) -> None:
    """For DuckDB, NaN is the greatest float. A query that asks `isnan` of a column decides about that itself."""

    def nans(expression: Node) -> set[FieldDigits]:
        traced = plan.trace(expression, _can_pass_a_nan) if _has_floats(expression) else ()
        columns = [(node, path) for node, path in traced if node["type"] == COLUMN]
        return {
            one for node, path in columns for one in digits.within(node["table"], node["name"], path) if one.has_nan
        }

    greater = {id(pair[0]): pair[0] for one in plan.calls if (pair := _greater_and_less(one))}
    for node in plan.nodes:
        if node.get("type") in ("CONJUNCTION_AND", "LOGICAL_FILTER"):  # an upper bound beside it excludes NaN
            pairs = list(filter(None, map(_greater_and_less, node.get("expressions") or node["children"])))
            bounded = {one for high, low in pairs if not nans(high) for one in nans(low)}
            for high in [high for high, _ in pairs if nans(high) <= bounded]:
                del greater[id(high)]
    tests = [call["children"][0] for call in plan.calls if name_of(call) in ("isnan", "isfinite")]
    if found := set().union(*map(nans, [*ordered, *greater.values()])).difference(*map(nans, tests)):
        name = min(found).name
        what = f"DuckDB would take a NaN of `{name}` for the greatest number"
        advice = f"leave it out with `WHERE NOT isnan({name}::DOUBLE)`, or store None instead"
        raise InvalidRequest(what, advice=advice)


def _greater_and_less(node: Node) -> list[Node]:
    if node["type"].startswith("COMPARE_GREATERTHAN"):
        return list(node["children"])
    return node["children"][::-1] if node["type"].startswith("COMPARE_LESSTHAN") else []


def _can_pass_a_nan(node: Node) -> bool:
    """JSON has a NaN as a text, which a cast makes a float again."""
    return _has_floats(node) or has_json(node) or selects(node)


def _has_floats(node: Node) -> bool:
    return any(one in FLOATS for one in scalars(type_of(node)))
