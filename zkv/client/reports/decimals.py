"""Finds a DECIMAL type that has all digits of some values. DuckDB rounds a value that has more than its type."""

from collections import defaultdict
from decimal import Decimal
from typing import Final, NamedTuple

from zkv.client.reports.json_forms import JsonForms
from zkv.client.reports.limits import DECIMAL_DIGITS_MAX

# A type has room for each BIGINT. Its products then do not overflow early, and can still be joined with it exactly.
_WHOLE_MIN: Final = 20
_USUAL_SCALE: Final = 9  # up to here, trailing zeros count, so that 1.50 stays 1.50


class Digits:
    """The most digits that some decimals have before the point (`whole`), and after it (`scale`).

    Floats record only `has_nan`, and JSON its `forms`. Each of the `fields` of a struct has digits of its own.
    """

    __slots__ = ("fields", "forms", "has_nan", "scale", "whole")

    def __init__(self) -> None:
        self.whole, self.scale, self.has_nan = 1, 0, False
        self.fields: dict[str, Digits] = defaultdict(Digits)
        self.forms = JsonForms()

    def at(self, path: tuple[str, ...]) -> "Digits":
        """Return the digits of a field."""
        return self.fields[path[0]].at(path[1:]) if path else self

    def add(self, value: Decimal) -> str | None:
        """Widen to the value, and return its text. Return None, and keep the digits, if no type has room for it."""
        if not value.is_finite() or abs(value.adjusted() if value else 0) > DECIMAL_DIGITS_MAX:
            return None
        text = format(value, "f") if value or value.adjusted() >= -_USUAL_SCALE else "0"
        before, _, after = text.partition(".")
        if len(after) <= self.scale and len(before) <= self.whole:
            return text
        if len(after) > _USUAL_SCALE:
            after = after.rstrip("0")
        whole, scale = max(self.whole, len(before.lstrip("-"))), max(self.scale, len(after))
        if whole + scale > DECIMAL_DIGITS_MAX:
            return None
        self.whole, self.scale = whole, scale
        return f"{before}.{after}" if after else before

    @property
    def sql(self) -> str:
        """The type."""
        return f"DECIMAL({min(max(self.whole, _WHOLE_MIN) + self.scale, DECIMAL_DIGITS_MAX)},{self.scale})"


def places_of(text: str) -> int:
    """Return the scale that a text of `Digits.add` needs."""
    after = text.partition(".")[2]
    return len(after.rstrip("0") if len(after) > _USUAL_SCALE else after)


class FieldDigits(NamedTuple):
    """The digits that a column, or the field of a struct at `path` within it, had at one moment."""

    table: str
    column: str
    path: tuple[str, ...]
    whole: int
    scale: int
    has_nan: bool

    @property
    def name(self) -> str:
        """Its name in a query."""
        return ".".join([self.column, *self.path])

    @property
    def is_unusual(self) -> bool:
        """Whether these digits can make a query fail that works for usual amounts."""
        return self.scale > _USUAL_SCALE or self.whole > _WHOLE_MIN


class ColumnDigits(tuple[FieldDigits, ...]):
    """The digits of the decimals that a report reads, and of its floats that have a NaN."""

    __slots__ = ()

    def within(self, table: str, column: str, path: tuple[str, ...] = ()) -> list[FieldDigits]:
        """List those at or below a path."""
        return [one for one in self if (one.table, one.column, one.path[: len(path)]) == (table, column, path)]

    def of(self, table: str, column: str) -> Digits:
        """Return the digits of a column. One that the report does not read has the fewest."""
        found = Digits()
        for one in self.within(table, column):
            found.at(one.path).whole, found.at(one.path).scale = one.whole, one.scale
        return found

    def with_scale(self, scale: int) -> "ColumnDigits":
        """Give these places to each field that has fewer, and has room for them."""
        return ColumnDigits(
            one._replace(scale=scale) if one.scale < scale <= DECIMAL_DIGITS_MAX - one.whole else one for one in self
        )
