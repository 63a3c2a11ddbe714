"""Converts the csv columns whose types `--type` gives.

A type can have several notations, such as the day or the month first. All cells of a column must have the same one.
"""

import math
import re
from collections.abc import Callable, Iterable
from decimal import Decimal
from typing import Final, NamedTuple
from uuid import UUID

from zkv.errors import InvalidRequest
from zkv.files.amounts import split_amount
from zkv.files.column_types import Mark, parse_number, quoted_cell
from zkv.files.written_dates import ORDERS, guesses_century, is_date_form, read_date

_TRUE: Final = ("true", "t", "yes", "y", "on", "1")
_FALSE: Final = ("false", "f", "no", "n", "off", "0")
# An export writes these two kinds of numbers, which a column without a type keeps as text.
_NOT_FINITE: Final = re.compile(r"nan|NaN|-?inf|-?Infinity")
_LONG_EXPONENT: Final = re.compile(r"-?[0-9](?:\.[0-9]+)?E[-+][0-9]{4}")
_UNREADABLE: Final = (ValueError, ArithmeticError)


class GivenType(NamedTuple):
    """One `--type COLUMN=KIND:FORM`. `form` is empty if the cells decide it."""

    column: str
    kind: str
    form: str


def given_types(options: Iterable[str], texts: Iterable[str]) -> tuple[GivenType, ...]:
    """Parse the values of `--type`. `texts` are the columns of `--text`. Raises InvalidRequest."""
    types, named = [], set(texts)
    for option in options:
        column, equals, wanted = option.rpartition("=")
        kind, _, form = wanted.partition(":")
        if not equals or kind not in _READERS:
            advice = f"use COLUMN=TYPE with one of {', '.join(_READERS)}, or --text COLUMN"
            raise InvalidRequest(f"--type {option!r} names no column and type", advice=advice)
        is_pair = len(set(form.lower().split("/")) - {""}) == 2 and form.count("/") == 1
        if form and not (is_date_form(form) if kind == "date" else kind == "bool" and is_pair):
            advice = "use a form such as date:dmy, date:mdy, date:%d.%m.%y@1950 or bool:ja/nein"
            raise InvalidRequest(f"the type {kind} has no form {form!r}", advice=advice)
        if column in named:
            raise InvalidRequest(f"column {column!r} has two types", advice="give it one --type or --text")
        named.add(column)
        types.append(GivenType(column, kind, form))
    return tuple(types)


class TypedColumn:
    """A column with a given type. It is used as `Column` is, but raises InvalidRequest for a cell that does not fit."""

    def __init__(self, given: GivenType, mark: Mark | None, nulls: tuple[str, ...]) -> None:
        self.name, self._kind = given.column, given.kind
        self._read = _READERS[given.kind]
        self._nulls = {"", *map(str.strip, nulls)}
        self._notations: list[str] = [given.form]  # those that all cells so far can have
        self.has_numbers = self._read is _number
        if self.has_numbers:
            self._notations = [one for one in Mark if mark in (None, one)]
        elif given.kind == "date" and not given.form:
            self._notations = list(ORDERS)
        self._deciding = ""  # the cell that has only one of the notations
        self._ambiguous = ""  # the first cell whose value depends on the notation
        self._unfit: dict[str, str] = {}  # by notation: the first number that the type cannot hold
        self._has_commas = False
        self._currency = self._with_currency = ""  # the currency of the column, and the first cell that names it
        self._not_finite = ""  # the first cell with NaN or infinity
        self._first = ("", "")  # the text of the first cell, and its name in a message

    def add(self, line: int, text: str) -> None:
        """Check the next cell, and drop the notations that it does not have."""
        if (text := text.strip()) in self._nulls:
            return
        cell, values = quoted_cell(text, line), {}
        for notation in self._notations:
            try:
                values[notation] = self._read(text, notation)
                _stored(self._kind, values[notation])
            except _UNREADABLE:
                self._unfit.setdefault(notation, cell)
        if not values:
            like = f" in the form of {self._deciding}" if self._deciding else ""
            advice = _ADVICE.get(self._kind, "") + "correct the cell, or name the text of missing values with --null"
            raise InvalidRequest(f"column {self.name!r}: {cell} is no {self._kind}{like}", advice=advice)
        if len(values) < len(self._notations):
            self._notations, self._deciding = list(values), cell
        if len(values) > 1 and len(set(map(repr, values.values()))) > 1:
            self._ambiguous = self._ambiguous or cell
        self._has_commas |= "," in text
        if not self._first[0]:
            self._first = text, cell
        if self.has_numbers and _NOT_FINITE.fullmatch(text):
            self._not_finite = self._not_finite or cell
        elif self.has_numbers:
            self._check_currency(split_amount(text).currency, cell)

    def _check_currency(self, currency: str, cell: str) -> None:
        """A cell without a currency fits any, because some tables name it only in their first row."""
        if not self._currency:
            self._currency, self._with_currency = currency, cell
        elif currency not in ("", self._currency):
            what = f"column {self.name!r} mixes currencies: {self._with_currency} and {cell}"
            raise InvalidRequest(what, advice="put the currency in a column of its own, or keep the cells with --text")

    @property
    def has_decimal_commas(self) -> bool:
        """Whether the cells are numbers with a decimal comma, and cannot have a decimal point."""
        return self._notations == [Mark.comma] and self._has_commas

    def decide(self, *, expects_points: bool, has_lists: bool = False) -> str:
        """Choose the notation, and return a note on it for the user, or "". Raises InvalidRequest."""
        notation, ambiguous = self._notations[0], f"column {self.name!r} is ambiguous: {self._ambiguous}"
        if self._ambiguous and len(self._notations) > 1:
            if self._kind == "date":
                advice = "use the type date:dmy or date:mdy"
                raise InvalidRequest(f"{ambiguous} can begin with the day or the month", advice=advice)
            if self._has_commas or not expects_points or self._currency or self._kind in ("int", "long"):
                advice = "use --decimal comma or --decimal point"
                raise InvalidRequest(f"{ambiguous} can have decimals or thousands", advice=advice)
        if notation in self._unfit:
            what = f"column {self.name!r}: the type {self._kind} cannot hold {self._unfit[notation]}"
            raise InvalidRequest(what, advice="correct the cell, or choose another type")
        notes = [f"is read with {_NOTATIONS[notation]}"] if self._ambiguous or self._deciding else []
        if self._currency:
            notes.append(f"has amounts in {self._currency}, which are stored without the currency")
        if self._not_finite:
            notes.append(f"has {self._not_finite}, which is stored as such a number unless --null names it")
        text, cell = self._first
        if self._kind == "date" and text and guesses_century(notation):
            notes.append(
                f"has years of two digits, which are read as 1969 to 2068, so {cell} is in"
                f" {read_date(text, notation).year}; the type date:{notation}@1930 reads them as 1930 to 2029"
            )
        return f"column {self.name!r} {' and '.join(notes)}" if notes else ""

    def convert(self, text: str) -> object:
        """Return the value of a cell. An empty one is None."""
        text = text.strip()
        return None if text in self._nulls else _stored(self._kind, self._read(text, self._notations[0]))


def _number(text: str, mark: str) -> Decimal:
    if _NOT_FINITE.fullmatch(text) or (mark == Mark.point and _LONG_EXPONENT.fullmatch(text)):
        return Decimal(text)
    number = parse_number(split_amount(text).number, Mark(mark))
    if number is None:
        raise ValueError(text)
    return Decimal(number.text)


def _boolean(text: str, pair: str) -> bool:
    true, _, false = pair.lower().partition("/")
    if text.lower() in ((true,) if pair else _TRUE):
        return True
    if text.lower() in ((false,) if pair else _FALSE):
        return False
    raise ValueError(text)


def _uuid(text: str, form: str) -> object:
    from bson import Binary

    value = _json(text, form) if text.startswith('{"') else Binary.from_uuid(UUID(text))  # as in Extended JSON
    if not isinstance(value, Binary):
        raise ValueError(text)
    return Binary.from_uuid(value.as_uuid())


def _object_id(text: str, _: str) -> object:
    from bson import ObjectId

    if not ObjectId.is_valid(text):
        raise ValueError(text)
    return ObjectId(text)


def _json(text: str, _: str) -> object:
    from zkv.files.extended_json import parse_json

    return parse_json(text, keeps_digits=True)


def _stored(kind: str, value: object) -> object:
    """Return the BSON value. Raises one of _UNREADABLE for a number that the type cannot hold."""
    from bson import Decimal128, Int64

    if not isinstance(value, Decimal):
        return value
    if kind == "decimal":
        return Decimal128(value)
    if kind == "float" and (math.isfinite(value) or not value.is_finite()):
        return float(value)
    if kind in ("int", "long") and -(2**63) <= value < 2**63 and value == int(value):
        return int(value) if kind == "int" else Int64(value)
    raise ValueError(value)


_READERS: Final[dict[str, Callable[[str, str], object]]] = {
    "int": _number,
    "long": _number,
    "float": _number,
    "decimal": _number,
    "bool": _boolean,
    "date": read_date,
    "uuid": _uuid,
    "objectid": _object_id,
    "json": _json,
}
_ADVICE: Final = {
    "date": "give its format as in date:%d.%m.%y@1950 for the years 1950 to 2049, ",
    "bool": "give its words as in bool:ja/nein, ",
}
_NOTATIONS: Final = {
    "dmy": "the day first",
    "mdy": "the month first",
    "point": "a decimal point",
    "comma": "a decimal comma",
}
