"""Says what a function does with an argument that has JSON. A function that is not listed counts as comparing it."""

import re
from typing import Final, Literal

from zkv.client.reports.expressions import constants, has_json, is_cast, name_of
from zkv.client.reports.plans import Node

_FAMILY: Final = re.compile(r"^(list|array|struct|union|map(?!_contains))_")  # the names below are without it
_OF_JSON: Final = re.compile(r"json|^->")
# These move, count or print values, whatever those are. The call in a lambda is a call of its own.
_PASSING: Final = re.compile(
    r"first|last|any_value|arbitrary|count|list|agg|arg_?m(in|ax).*|m(in|ax)_by|apply|transform|filter|reduce|invoke"
    r"|value|pack|row|map|(from_)?entries|zip|unpivot_list|insert|update|remap_struct|cat|concat.*|\|\||\+|add|flatten"
    r"|extract.*|element.*|slice|select|where|resize|repeat|keys|values|tag|len|.*length|cardinality|format|printf"
    r"|map_contains|.*type.*|alias|stats|can_cast_implicitly"
)
_GROUPING: Final = re.compile(r"mode|histogram|entropy|approx_count_distinct|approx_top_k|distinct|unique|hash")


def _function_of(call: Node) -> str:
    """Return the function of a call. For `list_mode` and the like, that is the aggregate which it applies."""
    name = _FAMILY.sub("", name_of(call))
    return "".join(constants(call["children"][1])).lower() if name in ("aggr", "aggregate") else name


def json_arguments(call: Node, use: Literal["grouped", "compared"]) -> list[Node]:
    """List the JSON in which a call only looks for equal values, or else that which it compares or orders."""
    if "qname" not in call or is_cast(call) or call["type"].startswith("COMPARE_"):
        return []
    name = _function_of(call)
    if _OF_JSON.search(name) or _PASSING.fullmatch(name) or bool(_GROUPING.fullmatch(name)) != (use == "grouped"):
        return []
    return list(filter(has_json, call["children"]))
