"""Finds a DECIMAL type that has all digits of some values. DuckDB rounds a value that has more than its type."""

from collections.abc import Iterable
from decimal import Decimal
from typing import Final

from zkv.client.reports.limits import DECIMAL_DIGITS_MAX

# A type has room for each BIGINT. Its products then do not overflow early, and can still be joined with it exactly.
_WHOLE_MIN: Final = 20
_USUAL_SCALE: Final = 9  # up to here, trailing zeros count, so that 1.50 stays 1.50


class Digits:
    """The most digits that some decimals have before the point (`whole`), and after it (`scale`)."""

    __slots__ = ("has_refused", "scale", "whole")

    def __init__(self, whole: int = 1, scale: int = 0) -> None:
        self.whole, self.scale = whole, scale
        self.has_refused = False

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
            self.has_refused = True
            return None
        self.whole, self.scale = whole, scale
        return f"{before}.{after}" if after else before

    @property
    def fits(self) -> bool:
        """Whether a type has room for these digits."""
        return self.whole + self.scale <= DECIMAL_DIGITS_MAX

    @property
    def is_unusual(self) -> bool:
        """Whether these digits can make a query fail that works for usual amounts."""
        return self.has_refused or self.scale > _USUAL_SCALE or self.whole > _WHOLE_MIN

    @property
    def sql(self) -> str:
        """The type."""
        return f"DECIMAL({min(max(self.whole, _WHOLE_MIN) + self.scale, DECIMAL_DIGITS_MAX)},{self.scale})"


class ColumnDigits(tuple[tuple[str, str, int, int], ...]):
    """The table, name, `whole` and `scale` of each column with decimals that a report reads."""

    __slots__ = ()

    def of(self, table: str, column: str) -> Digits:
        """Return the digits of a column. One that the report does not read has the fewest."""
        return next((Digits(*one[2:]) for one in self if one[:2] == (table, column)), Digits())


def widest(some: Iterable[Digits]) -> Digits:
    """Return the digits that cover all of these. They may not fit."""
    found = Digits()
    for one in some:
        found.whole, found.scale = max(found.whole, one.whole), max(found.scale, one.scale)
    return found
