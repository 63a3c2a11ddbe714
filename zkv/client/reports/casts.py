"""Refuses the casts with which DuckDB changes a value, although the query does not ask for that.

A sum or product has all 38 digits, so a value beside it is rounded to its scale. A text takes the type of the value
beside it, and loses the places or the time zone that this type lacks.
"""

import re
from collections.abc import Iterator
from decimal import Decimal
from typing import Final, NamedTuple

from zkv.client.reports.decimals import Digits
from zkv.client.reports.limits import DECIMAL_DIGITS_MAX
from zkv.client.reports.plans import Node, nodes
from zkv.errors import InvalidRequest

FRACTION: Final = re.compile(r"\s*[+-]?(?:[0-9]*\.[0-9]+(?:[Ee][+-]?[0-9]{1,3})?|[0-9]+\.?[Ee]-[0-9]{1,2})\s*")
_ZONED: Final = re.compile(r"\s*[0-9]{4}[-/ .][-0-9/ .T]+:[0-9:.]+(\s*[+-][0:]*[1-9].*|\s+(?!UTC\s*$)[A-Za-z].*)")
TIMESTAMPS: Final = ("TIMESTAMP", "TIMESTAMP_SEC", "TIMESTAMP_MS", "TIMESTAMP_NS")
_INTERPOLATING: Final = ("median", "quantile_cont", "mad")
_INTEGERS: Final = ("TINYINT", "SMALLINT", "INTEGER", "BIGINT", "HUGEINT")


class Precision(NamedTuple):
    """What a cast of a text can lose: the `places` of a number, or a zone other than UTC."""

    places: int = 0
    has_zone: bool = False


def precision_of(text: str) -> Precision:
    """Return what a cast can lose of this text."""
    if FRACTION.fullmatch(text):
        return Precision(len(format(Decimal(text), "f").partition(".")[2].rstrip("0")))
    return Precision(has_zone=bool(_ZONED.fullmatch(text)))


def require_exact(plan: object, digits: Digits) -> None:
    """Raise InvalidRequest if a bound plan would change a value. Its tables have these digits."""
    for call in [node for node in nodes(plan) if "qname" in node and "return_type" in node]:
        if (name := call["qname"]["path"][-1]) in _INTERPOLATING and any(_decimals(call["return_type"])):
            what = f"DuckDB would round the result of {name} to the places of its decimals"
            raise InvalidRequest(what, advice="cast them to DOUBLE, or use `quantile_disc`, which picks one of them")
    for cast in [node for node in nodes(plan) if node.get("type") == "OPERATOR_CAST"]:
        for old, new in zip(_decimals(cast["arguments"]), _decimals(cast["return_type"]), strict=False):
            if _is_implied(new, digits):
                _require_places(old["scale"], new["scale"])
        for text in _texts(cast["children"][0]):
            _require_held(precision_of(text), cast["return_type"], digits)


def _texts(expression: Node) -> list[str]:
    """List the texts of a constant, which can be a parameter."""
    own = nodes(expression["value"]) if expression["type"] == "VALUE_CONSTANT" else ()
    return [node["value"] for node in own if isinstance(node.get("value"), str)]


def _require_held(precision: Precision, kind: Node, digits: Digits) -> None:
    for node in nodes(kind):
        if precision.has_zone and node.get("id") in TIMESTAMPS:
            what = "DuckDB would ignore the time zone of a text that the report uses as a time"
            raise InvalidRequest(what, advice="pass a datetime, or cast the text as in `?::TIMESTAMPTZ`")
        if node.get("id") in _INTEGERS:
            _require_places(precision.places, 0)
        elif node.get("type") == "DECIMAL_TYPE_INFO" and _is_implied(node, digits):
            _require_places(precision.places, node["scale"])


def _is_implied(decimal: Node, digits: Digits) -> bool:
    """A plan does not say who has asked for a cast. DuckDB casts to the types of the columns and of their sums."""
    return decimal["width"] == DECIMAL_DIGITS_MAX or f"DECIMAL({decimal['width']},{decimal['scale']})" == digits.sql


def _require_places(old: int, new: int) -> None:
    if new < old:
        what = f"DuckDB would round a decimal of the report from {old} to {new} places"
        raise InvalidRequest(what, advice=f"use `round`, or cast the value beside it to DECIMAL(38, {old})")


def _decimals(kind: object) -> Iterator[Node]:
    return (node for node in nodes(kind) if node.get("type") == "DECIMAL_TYPE_INFO")
