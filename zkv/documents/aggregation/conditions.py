"""Takes the filter of a valid `$match` apart, so that each of its conditions can run where it costs least."""

from collections.abc import Callable, Iterator, Mapping, Sequence
from typing import Any, Final

from zkv.documents.errors import DocumentError
from zkv.documents.expressions import Variables, compile_expression
from zkv.documents.meter import each
from zkv.documents.query.intervals import SCALAR_RANKS
from zkv.documents.query.used_paths import expression_paths
from zkv.documents.store.layout.exact_bson import as_decoded
from zkv.documents.values import sort_key

Spec = Mapping[str, Any]

LOGICAL: Final = ("$and", "$or", "$nor")
COMPARISONS: Final = ("$eq", "$ne", "$gt", "$gte", "$lt", "$lte")
_CONNECTIVES: Final = ("$and", "$or", "$not")
_NEVER_FAILING: Final = frozenset((*COMPARISONS, *_CONNECTIVES, "$type", "$ifNull"))


def conditions_of(spec: Spec) -> Iterator[Spec]:
    """Yield filters of one entry each, which all hold exactly if `spec` does."""
    for name, value in each(spec.items()):
        operator, operands = operation(value) if name == "$expr" else ("", [])
        if name == "$and" or (name == "$or" and len(value) == 1):
            yield from (one for part in value for one in conditions_of(part))
        elif operator == "$and" or (operator == "$or" and len(operands) == 1):
            yield from (one for part in operands for one in conditions_of({"$expr": part}))
        elif name != "$comment":
            yield {name: value}


def all_of(filters: Sequence[Spec]) -> Spec:
    """Return a filter that tests these filters in their order."""
    wanted = [one for one in filters if one]
    return wanted[0] if len(wanted) == 1 else {"$and": wanted} if wanted else {}


def operation(expression: Any) -> tuple[str, list[Any]]:
    """Return the operator of an expression and its operands. The operator is empty if there is none."""
    if not isinstance(expression, Mapping) or not next(iter(expression), "").startswith("$"):
        return "", []
    ((name, argument),) = expression.items()
    return name, argument if isinstance(argument, list) else [argument]


def is_field(expression: Any) -> bool:
    """Return whether the expression is a field path, such as `$a.b`."""
    return type(expression) is str and expression.startswith("$") and "$" not in expression[1:]


def is_scalar(value: Any) -> bool:
    """Return whether the value is a number, a string or the like, which filters and expressions compare alike."""
    return sort_key(value)[0] in SCALAR_RANKS


def reads_no_document(expression: Any) -> bool:
    """Return whether the expression certainly depends on nothing but variables."""
    return expression_paths(expression) == frozenset()


def query_part(spec: Spec, variables: Variables) -> tuple[Spec, bool]:
    """Return a filter without variables that holds whenever `spec` does, and whether the two are equivalent.

    Of `$expr`, it has only comparisons of fields with scalars. These cannot fail, so a query may test them on documents
    that the pipeline would never reach.
    """
    if not any(True for _ in _expressions(spec)):
        return spec, True
    parts = [_for_query(one, variables) for one in conditions_of(spec)]
    filters = [one for one in parts if one is not None and "$expr" not in one]
    if comparisons := [one["$expr"] for one in parts if one is not None and "$expr" in one]:
        filters.append({"$expr": {"$and": comparisons}})
    return all_of(filters), None not in parts


def _for_query(condition: Spec, variables: Variables) -> Spec | None:
    ((name, value),) = condition.items()
    if name == "$expr":
        compared = _compared(value, variables)
        return None if compared is None else {name: compared}
    if name not in LOGICAL:
        return condition
    parts = [query_part(one, variables) for one in each(value)]
    return {name: [part for part, _ in parts]} if all(is_whole for _, is_whole in parts) else None


def _compared(expression: Any, variables: Variables) -> Spec | None:
    """Return the expression with literals for all that is no field, or None if it does more than compare."""
    name, operands = operation(expression)
    parts: list[Any]
    if reads_no_document(expression):
        return _literal(expression, variables)
    if name in _CONNECTIVES:
        parts = [_compared(one, variables) for one in each(operands)]
    elif name in COMPARISONS and sum(map(is_field, operands)) == 1:
        parts = [one if is_field(one) else _literal(one, variables) for one in operands]
    elif name == "$in" and is_field(operands[0]):
        parts = [operands[0], _literal(operands[1], variables, is_list=True)]
    else:
        return None
    return None if None in parts else {name: parts}


def _literal(expression: Any, variables: Variables, *, is_list: bool = False) -> Spec | None:
    if not reads_no_document(expression) or ("NOW" not in variables and _uses_now(expression)):
        return None
    try:
        value = compile_expression(expression, variables)({}, variables)
        if isinstance(value, list) == is_list and all(map(is_scalar, each(value if is_list else [value]))):
            return {"$literal": as_decoded(value)}
    except DocumentError:
        pass  # a variable is not known yet, or the stage will raise this error if a document reaches it
    return None


def _uses_now(expression: Any) -> bool:
    if isinstance(expression, Mapping | list):
        return any(map(_uses_now, each(expression.values() if isinstance(expression, Mapping) else expression)))
    return type(expression) is str and expression.startswith("$$NOW")


def can_fail(spec: Spec, variables: Variables) -> bool:
    """Return whether the filter may raise an error on some document, as a division by a field can."""
    return any(_can_fail(one, variables) for one in _expressions(spec))


def _can_fail(expression: Any, variables: Variables) -> bool:
    name, operands = operation(expression)
    if name in _NEVER_FAILING:
        return any(_can_fail(one, variables) for one in each(operands))
    return isinstance(expression, Mapping | list) and _compared(expression, variables) is None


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
