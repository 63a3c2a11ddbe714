"""Keeps `AT TIME ZONE` from shifting a time the wrong way, and finds the queries that compute local times.

A column holds UTC in a TIMESTAMP, which has no zone. `AT TIME ZONE` takes such a value for a local time, and returns
its instant. Only from a TIMESTAMPTZ does it compute the local time, which is a TIMESTAMP again.
"""

from typing import Final

from zkv.client.reports.casts import TIMESTAMPS
from zkv.client.reports.plans import Node, nodes
from zkv.errors import InvalidRequest

UTC_NAME: Final = "UTC"


def has_local_times(plan: object) -> bool:
    """Whether a TIMESTAMP of this bound plan can be a local time."""
    return any(_shifts(node) and _is_timestamp(node["return_type"]) for node in nodes(plan))


def require_local_arguments(plan: object) -> None:
    """Raise InvalidRequest if `AT TIME ZONE` can take a time in UTC for a local one."""
    for node in filter(_shifts, nodes(plan)):
        if _is_timestamp(node["arguments"][1]) and _can_be_utc(node["children"][1]):
            what = "AT TIME ZONE would take a TIMESTAMP in UTC for a local time, and shift it the wrong way"
            advice = "write `made::TIMESTAMPTZ AT TIME ZONE ...`, and convert a local time back in the same expression"
            raise InvalidRequest(what, advice=advice)


def _shifts(node: Node) -> bool:
    """Whether this is `AT TIME ZONE`, with a zone that can differ from UTC."""
    is_call = node.get("expression_class") == "BOUND_FUNCTION" and node["qname"]["path"][-1] == "timezone"
    return is_call and len(node["children"]) == 2 and node["children"][0].get("value", {}).get("value") != UTC_NAME


def _can_be_utc(expression: Node) -> bool:
    """Whether an expression uses the TIMESTAMP of a column or parameter, other than to compute its local time."""
    if _shifts(expression):
        return False
    if children := expression.get("children"):
        return any(map(_can_be_utc, children))
    return any(map(_is_timestamp, nodes(expression)))


def _is_timestamp(kind: Node) -> bool:
    return kind.get("id") in TIMESTAMPS
