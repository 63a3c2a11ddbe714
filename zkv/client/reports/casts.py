"""Finds where DuckDB would change a value, although the query does not ask for that.

A sum or product has all 38 digits, so a value beside it is rounded to its scale. A text takes the type of the value
beside it, and loses the places or the time zone that this type lacks.
"""

import re
from collections.abc import Iterator, Sequence
from decimal import Decimal
from math import inf, isnan, nan
from typing import Final, NamedTuple

from zkv.client.reports.expressions import Expressions, constants, is_cast, name_of, scalars, selects, type_of, uncast
from zkv.client.reports.plans import Node, nodes
from zkv.errors import InvalidRequest

FRACTION: Final = re.compile(r"\s*[+-]?(?:[0-9]*\.[0-9]+(?:[Ee][+-]?[0-9]{1,3})?|[0-9]+\.?[Ee]-[0-9]{1,2})\s*")
_ZONED: Final = re.compile(r"\s*[0-9]{4}[-/ .][-0-9/ .T]+:[0-9:.]+\s*([-+A-Za-z].*)")
_UTC: Final = re.compile(r"(Z|UTC|[+-][0:]+)\s*")
_POWERS_OF_TEN: Final = frozenset(10**power for power in range(1, 19))
TIMESTAMPS: Final = ("TIMESTAMP", "TIMESTAMP_S", "TIMESTAMP_MS", "TIMESTAMP_NS")
INTEGERS: Final = [
    sign + size for sign in ("", "U") for size in ("TINYINT", "SMALLINT", "INTEGER", "BIGINT", "HUGEINT")
]
FLOATS: Final = ("FLOAT", "DOUBLE")
_ROUNDING: Final = ("round", "round_even", "roundbankers")
_DIVIDING: Final = ("/", "//", "divide")
_KEEPING_A_HALF: Final = ("+", "-", "*", "abs", "sum", "min", "max", "first", "CASE_EXPR", "OPERATOR_COALESCE")
_DECIMALS: Final = ("DECIMAL", "NUMERIC", "DEC")
_DEFAULT_DIGITS: Final = (18, 3)


class Precision(NamedTuple):
    """What a cast of a text can lose: the `places` of a number, or a zone."""

    places: int = 0
    has_zone: bool = False
    is_utc: bool = False


def precision_of(text: str) -> Precision:
    """Return what a cast can lose of this text."""
    if FRACTION.fullmatch(text):
        return Precision(len(format(Decimal(text), "f").partition(".")[2].rstrip("0")))
    zone = _ZONED.fullmatch(text)
    return Precision(0, True, bool(_UTC.fullmatch(zone[1]))) if zone else Precision()


def scales_of_literals(parsed: Sequence[Node]) -> set[int]:
    """Return the places of the numbers that a query spells, also between quotes."""
    texts = [one["text"] for one in parsed if one.get("kind") in ("NUMERIC", "STRING")]
    return {len(one.partition(".")[2]) for one in texts if FRACTION.fullmatch(one)}


def is_power_of_ten(number: float | Decimal) -> bool:
    """Whether a number is 10, 100 and so on."""
    return abs(number) in _POWERS_OF_TEN


def is_bare_decimal(written: Node) -> bool:
    """Whether a parsed type is NUMERIC without digits."""
    return written.get("type_name", "").upper() in _DECIMALS and not written["children"]


class Casts:
    """The casts of a plan. One that the query has written has the location and type of a cast in the `parsed` text."""

    def __init__(self, parsed: Sequence[Node], plan: Expressions) -> None:
        written = [one for one in parsed if one.get("class") == "CAST" and one["query_location_length"]]
        self._written = {one["query_location"]: one["type_expr"] for one in written}
        self._plan, self._casts = plan, list(filter(is_cast, plan.calls))

    def is_implied(self, node: Node) -> bool:
        """Whether this is a cast that DuckDB has added. It then has the location of its operand."""
        if not is_cast(node):
            return False
        if (written := self._written.get(node["query_location"])) is None:
            return True
        if scales := _scales(node["return_type"]):
            return sorted(scales) != sorted(_written_scales(written))
        return [written["type_name"].upper()] == scalars(node["arguments"][0])

    def as_written(self, expression: Node) -> Node:
        """Return an expression without the casts that DuckDB has put around it."""
        while self.is_implied(expression):
            expression = expression["children"][0]
        return expression

    def rounding(self) -> InvalidRequest | None:
        """Return the refusal of a plan in which DuckDB would round a decimal to fit it to another value."""
        for old, new in (pair for cast in self._casts if self.is_implied(cast) for pair in _places(cast)):
            if new < old:
                what = f"DuckDB would round a decimal of the report from {old} to {new} places"
                what += f", because the value beside it has {new} places and no room for more"
                return InvalidRequest(what, advice=f"use `round`, or cast the value beside it to DECIMAL(38, {old})")
        for call in [one for one in self._plan.calls if name_of(one) in ("%", "mod") and type_of(one)["id"] in FLOATS]:
            if all(type_of(self.as_written(one))["id"] in ("DECIMAL", *INTEGERS) for one in call["children"]):
                what = "DuckDB would round a decimal of the report to a float, to compute a remainder"
                return InvalidRequest(what, advice="cast both operands to the same DECIMAL")
        return None

    def require_kept_zones(self) -> None:
        """Raise InvalidRequest if a text with another zone than UTC becomes a TIMESTAMP."""
        for cast in self._casts:
            has_other_zone = any(one.has_zone and not one.is_utc for one in precisions(cast["children"][0]))
            if has_other_zone and any(one in TIMESTAMPS for one in scalars(cast["return_type"])):
                what = "DuckDB would ignore the time zone of a text that the report uses as a time"
                raise InvalidRequest(what, advice="pass a datetime, or cast the text as in `?::TIMESTAMPTZ`")

    def require_kept_places(self) -> None:
        """Raise InvalidRequest if NUMERIC without digits can still round a value, as it can in the type of a list."""
        for cast in [one for one in self._casts if not self.is_implied(one)]:
            if any(map(is_bare_decimal, nodes(self._written[cast["query_location"]]))):
                open_kinds = (*FLOATS, "JSON") if precisions(cast["children"][0]) else (*FLOATS, "JSON", "VARCHAR")
                is_open = any(one in open_kinds for one in scalars(cast["arguments"][0]))
                if is_open or any(new < old for old, new in _places(cast)):
                    what = "DuckDB would round a value, because NUMERIC without digits keeps 3 places here"
                    raise InvalidRequest(what, advice="leave the cast out, or write its digits, as in DECIMAL(38, 9)")

    def require_exact_halves(self) -> None:
        """Raise InvalidRequest if the query rounds a decimal that it has divided by a power of ten.

        Such a quotient often ends in a half, and its float is a little below or above that.
        """
        for call in self._plan.calls:
            scales = _scales(call["return_type"]) if is_cast(call) else []
            if not scales and name_of(call) not in _ROUNDING:
                continue
            for node, _ in self._plan.trace(call["children"][0], _keeps_a_half):
                places = self._places_of_quotient(node)
                if places and not (scales and node is call["children"][0] and places <= scales[0]):
                    what = "`/` gives a float, so DuckDB would round a quotient such as 100.50 / 100 to 1.00"
                    raise InvalidRequest(what, advice="multiply instead, as in `* 0.01` for `/ 100`, which is exact")
            if self._rounds_a_float_of_decimals(call, scales):
                what = "`/` and a float among the values give floats, so DuckDB would round 1.005 to 1.00"
                advice = "write `* 0.01` for `/ 100`, pass a Decimal, or cast first, as in `round((...)::NUMERIC, 2)`"
                raise InvalidRequest(what, advice=advice)

    def _rounds_a_float_of_decimals(self, call: Node, scales: list[int]) -> bool:
        """Whether a call cuts places of a float that is computed from exact numbers and given floats alone."""
        value, *digits = call["children"]
        traced = [node for node, _ in self._plan.trace(value, _keeps_a_half)]
        has_decimal = any(type_of(self.as_written(one))["id"] == "DECIMAL" for one in traced)
        if type_of(value)["id"] not in FLOATS or self._plan.is_value(value):
            return False
        found: dict[int, float] = {}

        def places(node: Node) -> float:
            """NaN stands for a number that is not exact in any case, such as a stored float."""
            if id(node) not in found:
                found[id(node)] = 0  # a recursive query refers to itself
                if _keeps_a_half(node):
                    parts = [places(one) for one, _ in self._plan.inputs(node)] or [nan]
                    found[id(node)] = sum(parts) if name_of(node) == "*" or isnan(sum(parts)) else max(parts)
                else:
                    found[id(node)] = self._places_of_operand(node, inf if has_decimal else nan)
            return found[id(node)]

        kept = [*scales, *(one for digit in digits for one in constants(uncast(digit)) if isinstance(one, int)), 0][0]
        is_whole_quotient = kept <= 0 and name_of(value) in _DIVIDING  # its half is exact as a float
        return places(value) > kept and not is_whole_quotient

    def _places_of_operand(self, node: Node, of_given_float: float) -> float:
        is_quotient = name_of(node) in _DIVIDING
        written = self.as_written(node["children"][0] if is_quotient else node)
        if type_of(written)["id"] not in ("DECIMAL", "NULL", *INTEGERS):
            return of_given_float if not is_quotient and constants(written) else nan
        return sum(_scales(type_of(written))) + ((_zeros_of(node["children"][1]) or nan) if is_quotient else 0)

    def _places_of_quotient(self, node: Node) -> int:
        """Return the places of a decimal that is divided by a power of ten, or 0 for any other node."""
        if name_of(node) not in _DIVIDING:
            return 0
        scales, zeros = _scales(type_of(self.as_written(node["children"][0]))), _zeros_of(node["children"][1])
        return scales[0] + zeros if scales and zeros else 0


def _zeros_of(divisor: Node) -> int:
    """Return the exponent of a constant power of ten, or 0 for any other expression."""
    numbers = [one for one in constants(uncast(divisor)) if not isinstance(one, str)]
    number = numbers[0] / 10 ** sum(_scales(type_of(uncast(divisor)))) if numbers else 0
    return Decimal(number).adjusted() if is_power_of_ten(number) else 0


def precisions(expression: Node) -> list[Precision]:
    """List what a cast can lose of the texts in a constant."""
    return [precision_of(one) for one in constants(expression) if isinstance(one, str)]


def _keeps_a_half(node: Node) -> bool:
    return type_of(node)["id"] in FLOATS and (selects(node) or name_of(node) in _KEEPING_A_HALF)


def _places(cast: Node) -> Iterator[tuple[int, int]]:
    """Yield the places of each decimal before and after a cast."""
    yield from _paired(cast["arguments"][0], cast["return_type"])
    kept = _scales(cast["return_type"]) + [0 for one in scalars(cast["return_type"]) if one in INTEGERS]
    yield from ((one.places, places) for one in precisions(cast["children"][0]) for places in kept)


def _paired(old: Node, new: Node) -> Iterator[tuple[int, int]]:
    """Yield the scales of the decimals at the same place of two types. DuckDB matches named fields by their names."""
    before, after = old.get("type_info") or {}, new.get("type_info") or {}
    if "scale" in before and new["id"] in ("DECIMAL", *INTEGERS):
        yield before["scale"], after.get("scale", 0)
    elif "child_type" in before and "child_type" in after:
        yield from _paired(before["child_type"], after["child_type"])
    fields = after.get("child_types", [])
    by_name = {one["first"].lower(): one for one in fields if one["first"]}
    for at, field in enumerate(before.get("child_types", [])):
        for other in [by_name[field["first"].lower()]] if field["first"].lower() in by_name else fields[at : at + 1]:
            yield from _paired(field["second"], other["second"])


def _scales(kind: Node) -> list[int]:
    return [node["scale"] for node in nodes(kind) if node.get("type") == "DECIMAL_TYPE_INFO"]


def _written_scales(written: Node) -> Iterator[int]:
    for node in nodes(written):
        if node.get("type_name", "").upper() in _DECIMALS:
            digits = [int(one["literal"]["text"]) for one in node.get("children", [])] or _DEFAULT_DIGITS
            yield digits[1] if len(digits) > 1 else 0
