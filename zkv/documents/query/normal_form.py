"""Rewrites a valid filter into its normal form, so that the planner sees one spelling of each query.

The normal form matches the same documents:

- Conditions that must all hold are in one dict. Its `$and` has only the further conditions with the same name.
- An `$or` has at least two branches, and none of them is only an `$or`. The negation of one condition has no `$nor`.
- The logic of `$expr` has become that of the filter. What remains is `{$expr: {$and: [TEST, ...]}}`.
- A test that compares a field with a constant is `{OPERATOR: ["$path", {$literal: VALUE}]}`.
- Such tests stand beside the ordinary conditions that they imply: see `expression_ranges`.

A query uses it to choose the rows to read. The original filter tests the documents, because its spelling decides the
positional `$`, the fields of an upsert, and which errors an earlier condition prevents.

Constants can compare strings, so these functions must run in the collation of the query.
"""

from collections.abc import Iterator, Mapping, Sequence
from typing import Any, Final

from bson import Regex

from zkv.documents.errors import LIMITS_OF_PYTHON, DocumentError
from zkv.documents.expressions import Variables, compile_expression, is_true
from zkv.documents.meter import Hold, each
from zkv.documents.query.comparisons import RANGES
from zkv.documents.query.conditions import is_operators
from zkv.documents.query.expression_ranges import NO_VALUE, implied_conditions, is_field, operation, value_of
from zkv.documents.query.used_paths import expression_paths, has_expression
from zkv.documents.query.variables import NO_VARIABLES
from zkv.documents.scalars.sizes import hold
from zkv.documents.text.search import search_of
from zkv.documents.values import MISSING

Spec = Mapping[str, Any]
Conjunct = tuple[str, Any]  # a path or a top-level operator, and its condition

REWRITTEN: Final = frozenset(("$and", "$or", "$nor", "$expr", "$comment", "$alwaysTrue", "$alwaysFalse"))
_NEVER: Final[Conjunct] = ("_id", {"$in": []})
_MIRRORED: Final = {"$eq": "$eq", "$ne": "$ne", "$gt": "$lt", "$gte": "$lte", "$lt": "$gt", "$lte": "$gte"}
# Expressions have one order of all values, including NaN. Conditions do not, so their ranges have no opposites.
_OPPOSITE_TESTS: Final = {"$eq": "$ne", "$ne": "$eq", "$gt": "$lte", "$gte": "$lt", "$lt": "$gte", "$lte": "$gt"}
_OPPOSITE_CONDITIONS: Final = {"$eq": "$ne", "$ne": "$eq", "$in": "$nin", "$nin": "$in"}


class _Literal(dict[str, Any]):
    """`{$literal: VALUE}`, which counts the memory of its value for as long as it exists."""

    held: Hold | None = None


def normal_form(spec: Spec, variables: Variables = NO_VARIABLES) -> Spec:
    """Return the normal form of a valid filter. A filter with only conditions on fields is returned itself."""
    if REWRITTEN.isdisjoint(spec):
        return spec
    return _as_filter(_of_filter(spec, variables))


def conditions_of(spec: Spec, variables: Variables = NO_VARIABLES) -> list[Spec]:
    """Return the normal form as filters of one entry each, without the implied conditions. Each `$expr` is one test.

    Those with `$expr` come last and keep their order, so a pipeline can run them in place of `spec`.
    """
    return _as_conditions(_of_filter(spec, variables))


def all_of(filters: Sequence[Spec]) -> Spec:
    """Return a filter that tests these filters in their order."""
    wanted = [one for one in filters if one]
    return wanted[0] if len(wanted) == 1 else {"$and": wanted} if wanted else {}


def conjuncts(spec: Spec) -> Iterator[Conjunct]:
    """Yield the conditions that must all hold in a filter, including those in its `$and`."""
    for name, value in each(spec.items()):
        if name == "$and":
            for part in value:
                yield from conjuncts(part)
        elif name != "$comment":
            yield name, value


def as_literal(expression: Any, variables: Variables) -> Spec | str | None:
    """Return the expression as a literal if it has the same value for all documents, and otherwise None.

    The result is also None if a variable is unknown or the evaluation fails. An error is due only when a document
    reaches the expression.
    """
    if expression_paths(expression) != frozenset() or ("NOW" not in variables and _uses_now(expression)):
        return None
    try:
        value = compile_expression(expression, variables)({}, variables)
        literal = _Literal({"$literal": value})
        literal.held = None if value is MISSING else hold(value)
    except DocumentError:
        return None
    except LIMITS_OF_PYTHON:
        return None
    return NO_VALUE if value is MISSING else literal


def _uses_now(expression: Any) -> bool:
    if isinstance(expression, Mapping | list):
        return any(map(_uses_now, each(expression.values() if isinstance(expression, Mapping) else expression)))
    return type(expression) is str and expression.startswith("$$NOW")


def _as_conditions(found: Sequence[Conjunct]) -> list[Spec]:
    return [
        {name: [all_of(_as_conditions(branch)) for branch in value] if name == "$or" else value}
        for name, value in each(found)
    ]


def _as_filter(found: Sequence[Conjunct]) -> Spec:
    """Build the filter in which all of `found` hold. There, each branch of an `$or` is still a list of conjuncts."""
    tests = [value for name, value in found if name == "$expr"]
    spec: dict[str, Any] = {}
    for name, value in each([*found, *implied_conditions(tests)] if tests else found):
        if name == "$expr":
            spec[name] = {"$and": tests}
            continue
        condition = [_as_filter(branch) for branch in value] if name == "$or" else value
        if name in spec:
            spec.setdefault("$and", []).append({name: condition})
        else:
            spec[name] = condition
    return spec


def _of_filter(spec: Spec, variables: Variables) -> list[Conjunct]:
    found: list[Conjunct] = []
    # `$match` tests the other conditions first, so they can prevent the error of an expression.
    for name, value in sorted(conjuncts(spec), key=lambda one: one[0] in REWRITTEN and has_expression(dict([one]))):
        if name == "$expr":
            found += _of_expression(value, variables, is_negated=False)
        elif name == "$or":
            branches = [_of_filter(branch, variables) for branch in value]
            # A branch with `$text` must stay, because it gets its fields from the plan.
            found += _any_of(branches) if search_of({name: value}) is None else [(name, branches)]
        elif name == "$nor":
            found += _none_of(value, variables)
        elif name == "$alwaysFalse":
            found.append(_NEVER)
        elif name != "$alwaysTrue":
            found.append((name, value))
    return found


def _any_of(branches: Sequence[list[Conjunct]]) -> list[Conjunct]:
    possible: list[list[Conjunct]] = []
    for branch in each(branches):
        if not branch:
            return []  # it always holds
        if len(branch) == 1 and branch[0][0] == "$or":
            possible += branch[0][1]
        elif _NEVER not in branch:
            possible.append(branch)
    if len(possible) > 1:
        return [("$or", possible)]
    return possible[0] if possible else [_NEVER]


def _none_of(branches: Sequence[Spec], variables: Variables) -> list[Conjunct]:
    found: list[Conjunct] = []
    for branch in each(branches):
        parts = list(conjuncts(branch))
        name, value = parts[0] if len(parts) == 1 else ("$and", [branch])
        if name == "$expr":
            found += _of_expression(value, variables, is_negated=True)
        elif name == "$or":
            found += _none_of(value, variables)
        elif name == "$nor":
            found += _of_filter({"$or": value}, variables)
        elif not name.startswith("$") and (opposite := _opposite(value)) is not None:
            found.append((name, opposite))
        else:
            found.append(("$nor", [branch]))
    return found


def _opposite(condition: Any) -> Spec | None:
    """Return the negation of a condition on a field, or None if it does more than compare."""
    operators = condition if is_operators(condition) else {"$eq": condition}
    name, operand = next(iter(operators.items()))
    if len(operators) == 1 and name in _OPPOSITE_CONDITIONS and not isinstance(operand, Regex):
        return {_OPPOSITE_CONDITIONS[name]: operand}
    return {"$not": operators} if operators.keys() <= RANGES.keys() else None


def _of_expression(expression: Any, variables: Variables, *, is_negated: bool) -> list[Conjunct]:
    name, operands = operation(expression)
    if name == "$not":
        return _of_expression(operands[0], variables, is_negated=not is_negated)
    if name in ("$and", "$or"):
        parts = [_of_expression(one, variables, is_negated=is_negated) for one in each(operands)]
        needs_all = (name == "$and") != is_negated
        return [one for part in parts for one in part] if needs_all else _any_of(parts)
    if (literal := as_literal(expression, variables)) is not None:
        return [] if is_true(value_of(literal)) != is_negated else [_NEVER]
    if name in _MIRRORED:
        first, second = operands
        if is_field(second) and not is_field(first):
            name, first, second = _MIRRORED[name], second, first
        name = _OPPOSITE_TESTS[name] if is_negated else name
        return [("$expr", {name: [first, as_literal(second, variables) or second]})]
    if name == "$in":
        expression = {name: [operands[0], as_literal(operands[1], variables) or operands[1]]}
    return [("$expr", {"$not": [expression]} if is_negated else expression)]
