"""Decides from all cells of a csv column whether it has integers, decimal numbers or text, and converts the cells.

A column has numbers only if each of its cells is one, with the same decimal mark, and loses no digit as a number.
"""

import re
from decimal import Decimal
from enum import StrEnum
from typing import Final, NamedTuple

from zkv.errors import InvalidRequest

EXACT_FLOATS: Final = range(-(2**53), 2**53 + 1)  # the integers that a float keeps
_INT64_MAX: Final = 2**63 - 1
_CHARACTERS_MAX: Final = 64  # a longer cell is never a number
_SHOWN_CHARACTERS_MAX: Final = 40
_USUAL_NULLS: Final = frozenset({"na", "n/a", "#n/a", "nan", "null", "none", "\\n"})
_SPACES: Final = " \u00a0\u202f\u2009'\u2019"  # between thousands; apostrophes in Switzerland
_AROUND: Final = r"[-+\u2212()$€£¥%\s]*"
_LIKE_A_NUMBER: Final = re.compile(rf"{_AROUND}[\d.,{_SPACES}]*\d(?:[eE][-+]?\d+)?{_AROUND}")


class Mark(StrEnum):
    """The decimal mark of a number."""

    point = "point"
    comma = "comma"


def _grammar(mark: str, other: str) -> re.Pattern[str]:
    """Return the pattern of numbers with this decimal mark.

    A cell with a leading zero or plus sign does not match, because it may be a postal code or a phone number.
    """
    grouped = rf"[1-9][0-9]{{0,2}}(?P<group>[{other}{_SPACES}])[0-9]{{3}}(?:(?P=group)[0-9]{{3}})*"
    whole = rf"0|[1-9][0-9]*|{grouped}|(?=[{mark}][0-9])"
    return re.compile(rf"[-\u2212]?(?:{whole})(?P<decimals>(?:[{mark}][0-9]+)?(?:[eE][-+]?[0-9]{{1,3}})?)")


_GRAMMARS: Final = {Mark.point: _grammar(".", ","), Mark.comma: _grammar(",", ".")}


class _Number(NamedTuple):
    """A parsed cell. `text` is the number in Python's syntax, and `group` is its thousands separator, or ""."""

    text: str
    has_decimals: bool
    group: str

    @property
    def fits_a_float(self) -> bool:
        """Whether a float keeps all digits of the number.

        Programs print floats in the shortest form or with 17 digits.
        """
        value = float(self.text)
        is_short = len(self.text) <= 15 and "e" not in self.text
        return is_short or Decimal(self.text) in (
            Decimal(repr(value)),
            Decimal(f"{value:.17g}" if self.has_decimals else value),
        )


def quoted_cell(text: str, line: int) -> str:
    """Name a cell for a message."""
    return f"{text[:_SHOWN_CHARACTERS_MAX]!r} in line {line}"


def parse_number(text: str, mark: Mark) -> _Number | None:
    """Parse a cell with this decimal mark, or return None if it is no plain number."""
    found = _GRAMMARS[mark].fullmatch(text) if len(text) <= _CHARACTERS_MAX else None
    if found is None:
        return None
    group = found["group"] or ""
    plain = (text.replace(group, "") if group else text).replace(",", ".").replace("\u2212", "-").lower()
    return _Number(plain, bool(found["decimals"]), group)


class _Interpretation:
    """What the cells of a column have shown so far, when they are read with one decimal mark.

    Each text field quotes the first cell of its kind for a message, or is "". `no_number` is a cell that does not
    parse. `no_integer` exceeds 64 bits, and `no_float` would lose digits as a float. `grouped` has spaces or points
    between its thousands.
    """

    def __init__(self) -> None:
        self.no_number = self.no_integer = self.no_float = self.grouped = ""
        self.has_decimals = self.has_groups = False

    def add(self, number: _Number | None, cell: str) -> None:
        if number is None:
            self.no_number = cell
            return
        self.has_decimals |= number.has_decimals
        self.has_groups |= bool(number.group)
        if not self.no_integer and not number.has_decimals and abs(int(number.text)) > _INT64_MAX:
            self.no_integer = cell
        if not self.no_float and not number.fits_a_float:
            self.no_float = cell
        if not self.grouped and number.group in (" ", "."):
            self.grouped = cell


class Column:
    """Infers the type of one column, and converts its cells.

    Call `add` for every cell, then `decide` once, and then `convert` for each cell. If `mark` is None, the decimal mark
    is inferred too. A cell with a text of `nulls` says nothing about the type, and becomes None.
    """

    def __init__(self, name: str, mark: Mark | None, nulls: tuple[str, ...] = ()) -> None:
        self.name = name
        self._nulls = frozenset(map(str.strip, nulls))
        self._usual_null = ""  # a cell that is no number, and that other programs write for a missing value
        self._is_mark_given = mark is not None
        self._readings = {one: _Interpretation() for one in Mark if mark in (None, one)}
        self._has_numbers = False  # a cell looks like one
        self._with_mark = ""  # the first cell with a point or a comma
        self._has_commas = False
        self._mark: Mark | None = None  # None: the column has text

    def add(self, line: int, text: str) -> None:
        """Record which kinds of number the next cell of the column can be. Empty cells are ignored.

        `line` is the number of the cell's line in the file, for messages.
        """
        text, possible = text.strip(), self._possible()
        if not text or text in self._nulls or (self._has_numbers and not possible):
            return
        if text.lower() in _USUAL_NULLS:
            self._usual_null = text
        cell = quoted_cell(text, line)
        self._has_numbers = self._has_numbers or _LIKE_A_NUMBER.fullmatch(text[:_CHARACTERS_MAX]) is not None
        self._has_commas |= "," in text
        if not self._with_mark and ("," in text or "." in text):
            self._with_mark = cell
        for mark in possible:
            self._readings[mark].add(parse_number(text, mark), cell)

    @property
    def has_decimal_commas(self) -> bool:
        """Whether the cells so far have decimals, and parse as numbers with a decimal comma but not with a point."""
        return self._possible() == [Mark.comma] and self._readings[Mark.comma].has_decimals

    def decide(self, *, expects_points: bool, has_lists: bool = False) -> str:
        """Choose the type, and return a note on it for the user, or "". Raises InvalidRequest if it is ambiguous.

        `expects_points` says that nothing in the file hints at decimal commas. A cell such as 1.300 is then read as
        1.3. `has_lists` says that commas separate values in this file, so that 2,2 can be two numbers.
        """
        possible, remark = self._possible(), ""
        if not self._has_numbers:
            return ""
        if not possible:
            cells = dict.fromkeys(one.no_number for one in self._readings.values())
            why = " and ".join(cells) + (" is no plain number" if len(cells) == 1 else " have no common form")
            if self._usual_null:
                why += f"; --null '{self._usual_null}' reads that text as null"
            return self._as_text(why)
        if len(possible) > 1 and self._with_mark:
            doubt = f"{self._with_mark} can have decimals or thousands"
            advice = "use --decimal comma or --decimal point"
            if self._has_commas:  # text keeps the cell as it is, and the note names the option
                return self._as_text(f"{doubt}; {advice}")
            if not expects_points:
                what = f"column {self.name!r} is ambiguous: {doubt}"
                raise InvalidRequest(what, advice=f"{advice}, or --text {self.name!r}")
            remark = f"; {self._with_mark} is read with a decimal point, --decimal comma reads thousands"
        reading = self._readings[possible[0]]
        if has_lists and self.has_decimal_commas and not reading.has_groups and not self._is_mark_given:
            return self._as_text(f"{self._with_mark} can be a list; --decimal comma reads numbers")
        if too_long := reading.no_float if reading.has_decimals else reading.no_integer:
            return self._as_text(f"{too_long} would lose digits")
        if reading.grouped and not reading.has_decimals and not self._is_mark_given:  # as phone numbers and addresses
            return self._as_text(f"{reading.grouped} can be an id; --decimal {possible[0]} reads thousands")
        self._mark = possible[0]
        kind = f"numbers with a decimal {self._mark}" if reading.has_decimals else "integers"
        return f"column {self.name!r} has {kind}{remark}"

    def convert(self, text: str) -> str | int | float | None:
        """Convert a cell to the type that `decide` has chosen. In a column of numbers, an empty cell becomes None."""
        if text.strip() in self._nulls:
            return None
        if self._mark is None:
            return text
        number = parse_number(text.strip(), self._mark) if text.strip() else None
        if number is None:
            return None
        return float(number.text) if self._readings[self._mark].has_decimals else int(number.text)

    def _possible(self) -> list[Mark]:
        return [mark for mark, reading in self._readings.items() if not reading.no_number]

    def _as_text(self, why: str) -> str:
        return f"column {self.name!r} stays text: {why}"
