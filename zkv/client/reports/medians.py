"""Lets the median of decimals be a float, as their `avg` is. DuckDB would round it to the places of the decimals.

The parsed query has no types, and its plan does not say where an aggregate was written. So a first plan has a mark
around each argument, and shows which of them are decimals.
"""

from copy import deepcopy
from typing import Final

from zkv.client.reports.expressions import constants, name_of, scalars
from zkv.client.reports.plans import Binder, Node, Values, bound, nodes
from zkv.client.reports.syntax_trees import Syntax
from zkv.errors import InvalidRequest

_INTERPOLATING: Final = ("median", "quantile_cont", "percentile_cont", "mad")
_MARK: Final = "zkv argument "


def rounded_medians(plan: object) -> list[Node]:
    """List the calls in a bound plan that would round a value between two decimals."""
    calls = [node for node in nodes(plan) if "expression_class" in node and name_of(node) in _INTERPOLATING]
    return [one for one in calls if "DECIMAL" in scalars(one["return_type"])]


def require_no_rounded_medians(plan: object) -> None:
    """Raise InvalidRequest for such a call, as `list_median` has it."""
    for call in rounded_medians(plan):
        what = f"DuckDB would round the result of {name_of(call)} to the places of its decimals"
        raise InvalidRequest(what, advice="cast them to DOUBLE, or use `quantile_disc`, which picks one of them")


def with_float_medians(binder: Binder, query: str, values: Values) -> str:
    """Return the query with a cast of each such decimal. Its columns keep their names."""
    syntax = Syntax(binder)
    tree = syntax.tree(query)
    syntax.keep_names(tree, lambda one: one.get("function_name", "").lower() in _INTERPOLATING)
    marked = deepcopy(tree)
    for at, argument in enumerate(_arguments(marked)):
        syntax.wrap(argument, f"CASE WHEN '{_MARK}{at}' IS NULL THEN NULL END", "else_expr")
    _, plan = bound(binder, syntax.text(marked), values)
    cases = [node["children"][0] for node in rounded_medians(plan) if "case_checks" in node["children"][0]]
    marks = {one for case in cases for node in nodes(case["case_checks"]) if "type" in node for one in constants(node)}
    for at, argument in enumerate(_arguments(tree)):
        if f"{_MARK}{at}" in marks:
            syntax.wrap(argument, "0::DOUBLE", "child")
    return syntax.text(tree)


def _arguments(tree: Node) -> list[Node]:
    """List the values of each call. With WITHIN GROUP, its only argument is the fraction."""
    found = []
    for call in [node for node in nodes(tree) if node.get("function_name", "").lower() in _INTERPOLATING]:
        is_within_group = call["function_name"].lower().endswith("_cont") and len(call["arguments"]) == 1
        found += ((call.get("order_bys") or {}).get("orders", []) if is_within_group else call["arguments"])[:1]
    return [one["expression"] for one in found]
