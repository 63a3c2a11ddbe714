"""Takes the filter of a valid `$match` apart, so that each of its conditions can run where it costs least."""

from collections.abc import Callable, Iterator, Mapping
from typing import Any, Final

from zkv.documents.expressions import Variables
from zkv.documents.meter import each
from zkv.documents.query.expression_ranges import (
    implied_conditions,
    is_field,
    is_literal,
    is_scalar,
    operation,
    value_of,
)
from zkv.documents.query.normal_form import all_of, as_literal, conditions_of
from zkv.documents.query.used_paths import expression_paths
from zkv.documents.store.layout.exact_bson import as_decoded

Spec = Mapping[str, Any]

LOGICAL: Final = ("$and", "$or", "$nor")
COMPARISONS: Final = ("$eq", "$ne", "$gt", "$gte", "$lt", "$lte")
_CONNECTIVES: Final = ("$and", "$or", "$not")
_NEVER_FAILING: Final = frozenset((*COMPARISONS, *_CONNECTIVES, "$type", "$ifNull"))


def reads_no_document(expression: Any) -> bool:
    """Return whether the expression certainly depends on nothing but variables."""
    return expression_paths(expression) == frozenset()


def query_part(spec: Spec, variables: Variables) -> tuple[Spec, bool]:
    """Return a filter without variables that holds whenever `spec` does, and whether the two are equivalent.

    Of `$expr`, it has only comparisons of fields or their types with scalars. These cannot fail, so a query may test
    them on documents that the pipeline would never reach.
    """
    if not any(True for _ in _expressions(spec)):
        return spec, True
    parts = [query_condition(one, variables) for one in conditions_of(spec, variables)]
    return all_of([part for part, _ in parts]), all(is_whole for _, is_whole in parts)


def query_condition(condition: Spec, variables: Variables) -> tuple[Spec, bool]:
    """Return the `query_part` of one result of `conditions_of` with the same variables."""
    ((name, value),) = condition.items()
    if name == "$expr":
        compared = _compared(value)
        return (dict(implied_conditions([value])), False) if compared is None else ({name: compared}, True)
    if name not in LOGICAL:
        return condition, True
    parts = [query_part(one, variables) for one in each(value)]
    branches, is_whole = [part for part, _ in parts], all(is_same for _, is_same in parts)
    is_implied = is_whole or (name == "$or" and all(branches))
    return {name: branches} if is_implied else {}, is_whole


def _compared(test: Any) -> Spec | None:
    """Return a test of the normal form as a query can run it, or None if it does more than compare with scalars."""
    name, operands = operation(test)
    if name == "$not":
        negated = _compared(operands[0])
        return None if negated is None else {name: [negated]}
    if name not in (*COMPARISONS, "$in") or not is_literal(operands[1]):
        return None
    subject, value = operands[0], value_of(operands[1])
    if value is None and name in ("$eq", "$ne"):  # only a query that tests types tells null from undefined
        subject, value = {"$type": [subject]}, "null"
    function, arguments = operation(subject)
    if not is_field(arguments[0] if function == "$type" else subject) or isinstance(value, list) != (name == "$in"):
        return None
    has_scalars = all(map(is_scalar, each(value if name == "$in" else [value])))
    return {name: [subject, {"$literal": as_decoded(value)}]} if has_scalars else None


def can_fail(spec: Spec, variables: Variables) -> bool:
    """Return whether the filter may raise an error on some document, as a division by a field can."""
    return any(_can_fail(one, variables) for one in _expressions(spec))


def _can_fail(expression: Any, variables: Variables) -> bool:
    name, operands = operation(expression)
    if name in _NEVER_FAILING:
        return any(_can_fail(one, variables) for one in each(operands))
    if name == "$in" and (values := as_literal(operands[1], variables)) is not None:
        return not isinstance(value_of(values), list) or _can_fail(operands[0], variables)
    return isinstance(expression, Mapping | list) and as_literal(expression, variables) is None


def _expressions(spec: Spec) -> Iterator[Any]:
    for name, value in each(spec.items()):
        if name == "$expr":
            yield value
        elif name in LOGICAL:
            yield from (one for part in value for one in _expressions(part))


def renamed(spec: Spec, rename: Callable[[str], str]) -> Spec:
    """Return the filter with other paths. `filter_paths` must know its paths."""
    parts: list[Spec] = []
    for name, value in each(spec.items()):
        if name in LOGICAL:
            parts.append({name: [renamed(part, rename) for part in value]})
        else:
            parts.append({name: _renamed(value, rename)} if name == "$expr" else {rename(name): value})
    return all_of(parts)  # two paths can get the same name


def _renamed(expression: Any, rename: Callable[[str], str]) -> Any:
    if isinstance(expression, list):
        return [_renamed(one, rename) for one in each(expression)]
    if isinstance(expression, Mapping) and "$literal" not in expression:
        return {name: _renamed(one, rename) for name, one in each(expression.items())}
    is_path = type(expression) is str and expression.startswith("$") and not expression.startswith("$$")
    return "$" + rename(expression[1:]) if is_path else expression
