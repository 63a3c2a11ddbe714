"""Rewrites the casts to NUMERIC without digits, and the sums of a query, by the types that they have in its plan.

Such a cast keeps three places in DuckDB, and all in PostgreSQL. A sum has 38 digits, which leave no room for the places
of a value beside it.
"""

from collections import defaultdict
from collections.abc import Callable
from contextlib import suppress
from copy import deepcopy
from itertools import product
from typing import Final

from zkv.client.reports.casts import INTEGERS, is_bare_decimal, precisions
from zkv.client.reports.decimals import Digits
from zkv.client.reports.expressions import constants, scalars, type_of, uncast
from zkv.client.reports.generated_values import failing_if
from zkv.client.reports.plans import Binder, Node, Values, bound, nodes
from zkv.client.reports.syntax_trees import OPERAND, Syntax
from zkv.errors import InvalidRequest

LONG_TEXT: Final = "zkv: too many places"
TINY_FLOAT: Final = "zkv: too small"
TEXT_PLACES: Final = 9  # a product of three such numbers still has room for 11 digits before the point
FLOAT_PLACES: Final = 12
_SMALL_FLOAT: Final = 1e-6  # these places hold at least 7 digits of any float from here on
_SUM_OF_INTEGERS: Final = "DECIMAL(28,0)"


def is_bare_cast(parsed: Node) -> bool:
    """Whether this is a cast to NUMERIC without digits."""
    return parsed.get("class") == "CAST" and is_bare_decimal(parsed["type_expr"])


def is_sum(parsed: Node) -> bool:
    """Whether this is a call of `sum`, also over a window."""
    return bool(parsed.get("function_name", "").lower() == "sum")


def with_exact_casts(binder: Binder, query: str, values: Values) -> str:
    """Return the query in which each such cast keeps its value. Its columns keep their names."""
    syntax = Syntax(binder)
    tree = syntax.tree(query)
    syntax.keep_names(tree, is_bare_cast)
    operands = _bound_forms(binder, tree, values, lambda own: [one["child"] for one in nodes(own) if is_bare_cast(one)])
    casts, rounded = list(filter(is_bare_cast, nodes(tree))), set(map(_rounded_operand, nodes(tree)))
    names = list(map(syntax.unqualified_name, casts))  # a cast that GROUP BY repeats needs one form in both places
    unrounded = {name for name, cast in zip(names, casts, strict=True) if id(cast) not in rounded}
    for cast, name, found in reversed(list(zip(casts, names, operands, strict=True))):
        forms = {_exact_cast(one, is_rounded=name not in unrounded) for one in found}
        form = forms.pop() if len(forms) == 1 else _checked_cast(f"{OPERAND}::VARCHAR")
        syntax.replace(cast, form.format(cast="TRY_CAST" if cast["try_cast"] else "CAST"), cast["child"])
    return syntax.text(tree)


def with_short_sums(binder: Binder, query: str, values: Values) -> str:
    """Return the query in which each exact sum has as many digits as a column. Its columns keep their names."""
    syntax = Syntax(binder)
    tree = syntax.tree(query)
    syntax.keep_names(tree, is_sum)
    sums = _bound_forms(binder, tree, values, lambda own: list(filter(is_sum, nodes(own))))
    for call, found in reversed(list(zip(filter(is_sum, nodes(tree)), sums, strict=True))):
        if len(forms := {_short_sum(type_of(one)) for one in found}) == 1:
            syntax.replace(call, forms.pop(), call)
    return syntax.text(tree)


def _bound_forms(binder: Binder, tree: Node, values: Values, chosen: Callable[[Node], list[Node]]) -> list[list[Node]]:
    """List what each chosen expression becomes in a plan, which has a mark around it for that purpose.

    A mark with `random` keeps DuckDB from computing a constant, but is not allowed everywhere. An expression that GROUP
    BY repeats needs the same mark in both places.
    """
    syntax = Syntax(binder)
    texts = [syntax.unqualified_name(one) for one in chosen(tree)]
    for other, numbers in product(("random()", "0"), (range(len(texts)), list(map(texts.index, texts)))):
        marked, marks = deepcopy(tree), [f"zkv mark {one}" for one in numbers]
        for expression, mark in reversed(list(zip(chosen(marked), marks, strict=True))):
            syntax.replace(expression, f"CASE WHEN {other}::VARCHAR <> '{mark}' THEN {OPERAND} END", expression)
        with suppress(InvalidRequest):
            found = _by_marks(bound(binder, syntax.text(marked), values)[1])
            return [found[one] for one in marks]
    return [[] for _ in texts]


def _by_marks(plan: object) -> dict[object, list[Node]]:
    found = defaultdict[object, list[Node]](list)
    for check in [one for one in nodes(plan) if "when_expr" in one]:
        for mark in [one for side in check["when_expr"].get("children", []) for one in constants(uncast(side))]:
            found[mark].append(check["then_expr"])
    return found


def _rounded_operand(parsed: Node) -> int | None:
    """Return the `id` of what a call of `round` cuts to fewer places than the cast of a float keeps."""
    if parsed.get("function_name", "").lower() != "round":
        return None
    operand, *places = (one["expression"] for one in parsed["arguments"])
    texts = [str(one.get("literal", {}).get("text")) for one in places]
    return id(operand) if all(one.isdecimal() and int(one) < FLOAT_PLACES for one in texts) else None


def _exact_cast(operand: Node, *, is_rounded: bool) -> str:
    kind = "".join(scalars(type_of(operand)))
    if kind == "DECIMAL":
        return OPERAND
    if kind in (*INTEGERS, "BOOLEAN", "NULL"):
        return f"{{cast}}({OPERAND} AS {_SUM_OF_INTEGERS if 'HUGE' in kind else _type(0)})"
    if kind in ("DOUBLE", "FLOAT"):  # further digits are an effect of the binary form
        text, decimal = f"printf('%.{15 if kind == 'DOUBLE' else 6}g', {OPERAND})", _type(FLOAT_PLACES)
        is_tiny = f"abs(zkv_text::DOUBLE) < {_SMALL_FLOAT} AND {_changes(decimal)}"
        return f"{{cast}}({text} AS {decimal})" if is_rounded else _cast_unless(is_tiny, TINY_FLOAT, text, decimal)
    if kind == "VARCHAR" and (places := sum(one.places for one in precisions(operand))):
        return f"{{cast}}({OPERAND} AS {_type(places)})"
    return _checked_cast(f"({OPERAND} ->> '$')" if kind == "JSON" else f"{OPERAND}::VARCHAR")


def _checked_cast(text: str) -> str:
    """Return a cast that fails with `LONG_TEXT` where it would round a text."""
    kind = _type(TEXT_PLACES)
    is_long = rf"""CASE WHEN zkv_text ILIKE '%e%'
        THEN {_changes(kind)}
        ELSE regexp_matches(zkv_text, '^[-+_\s\d]*\.\d{{{{{TEXT_PLACES},}}}}[1-9]\d*\s*$') END"""
    return _cast_unless(is_long, LONG_TEXT, text, kind)


def _changes(kind: str) -> str:
    return f"TRY_CAST(zkv_text AS DOUBLE) <> TRY_CAST(zkv_text AS {kind})::VARCHAR::DOUBLE"


def _cast_unless(condition: str, mark: str, text: str, kind: str) -> str:
    """Return a cast of a text that fails with the mark if the condition holds. That names the text `zkv_text`."""
    value = f"CASE WHEN {failing_if(condition, mark)} THEN {{cast}}(zkv_text AS {kind}) END"
    return f"list_transform([{text}], lambda zkv_text: {value})[1]"


def _short_sum(kind: Node) -> str:
    if kind["id"] == "DECIMAL":
        return f"{OPERAND}::{_type(kind['type_info']['scale'])}"
    return f"{OPERAND}::BIGINT" if kind["id"] == "HUGEINT" else OPERAND


def _type(scale: int) -> str:
    digits = Digits()
    digits.scale = scale
    return digits.sql
