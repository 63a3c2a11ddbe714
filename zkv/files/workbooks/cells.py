"""Reads what the cells of one sheet mean. calamine parses the file."""

import re
from collections import defaultdict
from collections.abc import Collection, Iterator
from contextlib import contextmanager
from datetime import UTC, datetime, time, timedelta
from decimal import ROUND_HALF_UP, Context, Decimal
from io import BytesIO
from typing import Any, Final, NamedTuple
from xml.etree.ElementTree import ParseError
from xml.parsers.expat import ExpatError
from zipfile import BadZipFile, ZipFile
from zlib import error as ZlibError

from python_calamine import CalamineError, CalamineSheet, CalamineWorkbook, CellError, SheetTypeEnum, SheetVisibleEnum

from zkv.errors import InvalidRequest
from zkv.files.formula_guards import DIGITS_MAX
from zkv.files.workbooks import OF_ROWS, TYPE_OF
from zkv.files.workbooks.codes import code_of, has_codes
from zkv.files.workbooks.details import Place, cell_name, read_details

Cell = str | bool | int | float | Decimal | datetime | None  # only an export of zkv has a Decimal
_INVALID: Final = (CalamineError, BadZipFile, ZlibError, ParseError, ExpatError, KeyError, ValueError, OverflowError)
_ESCAPE: Final = re.compile("_x(00[01][0-9A-F]|005F|FFF[EF])_")
_FIXED_DECIMALS: Final = re.compile(r"0\.(0+)")
_rounded: Final = Context(DIGITS_MAX, ROUND_HALF_UP).create_decimal  # as a spreadsheet does
_DAY_ZERO: Final = datetime(1899, 12, 30, tzinfo=UTC)
_RECOMPUTE: Final = "open the file in a spreadsheet program, recalculate all cells, and save it"


class Row(NamedTuple):
    """A row that has a value or a `fault`. `is_one_cell` says that its only value is that of a merged range."""

    number: int
    cells: list[Cell]
    fault: str = ""
    is_one_cell: bool = False


class _Unreadable(Exception):
    """Says why a cell has no value."""


class Sheet:
    """The sheet of this name, or else the only one that has cells. Raises InvalidRequest.

    A cell with one of the errors in `nulls`, such as #N/A, is empty. `types` has those of an export's columns, and
    `has_pairs` says that the file is an export of keys and values.
    """

    def __init__(self, content: bytes, name: str | None, nulls: Collection[str] = ()) -> None:
        with _parsing(), ZipFile(BytesIO(content)) as archive, CalamineWorkbook.from_filelike(BytesIO(content)) as book:
            own = book.workbook_properties.custom_properties
            self.has_pairs = OF_ROWS in own
            self.types = {_title(key): kind for key, kind in own.items() if key.startswith(TYPE_OF)}
            self._sheet = _chosen(book, name)
            self._details = read_details(archive, self._sheet.name, self._is_wanted)
        self._nulls = nulls

    def rows(self) -> Iterator[Row]:
        """Yield the rows, whose cells begin at the first column that has any. Raises InvalidRequest."""
        left = (self._sheet.start or (0, 0))[1]
        uncomputed = dict(sorted(self._details.uncomputed, reverse=True))  # the first column of each row
        merged = _Merged(self._sheet.merged_cell_ranges, left)
        with _parsing():
            values = self._sheet.iter_rows(preserve_errors=True, empty_as_none=True) if self._sheet.start else ()
            for at, row in enumerate(values):
                cells: list[Any] = [
                    one if one is None or type(one) is str else self._cell(one, (at, column))
                    for column, one in enumerate(row, left)
                ]
                count = len(cells) - cells.count(None) - cells.count("")
                is_merged = merged.fill(at, cells)
                if at in uncomputed:
                    yield _uncomputed((at, uncomputed.pop(at)), cells)
                elif count:
                    yield _checked(Row(at + 1, cells, "", is_merged and count == 1))
        yield from (_uncomputed(place, []) for place in sorted(uncomputed.items()))

    def _is_wanted(self, form: str) -> bool:
        return has_codes(form) or bool(self.types and _FIXED_DECIMALS.fullmatch(form))

    def _cell(self, value: Any, place: Place) -> Cell | _Unreadable:
        if type(value) in (float, int):
            return self._number(value, place)
        if isinstance(value, CellError):
            if value.value in self._nulls:
                return None
            return _Unreadable(f"{cell_name(place)} has the error {value.value}; correct it, or name it with --null")
        if isinstance(value, bool):
            return value
        if isinstance(value, timedelta):
            return _duration(value)
        if place in self._details.numbers:
            days = float(self._details.numbers[place])
            if days > -1 or self._details.counts_from_1904:
                return _Unreadable(f"{cell_name(place)} has a negative time, which programs show differently")
            return _DAY_ZERO + timedelta(milliseconds=round(days * 86_400_000))
        if isinstance(value, time):
            return str(value)
        moment = value if isinstance(value, datetime) else datetime.combine(value, time())
        return moment.replace(tzinfo=moment.tzinfo or UTC)

    def _number(self, value: float, place: Place) -> Cell:
        """Round away the noise of a binary fraction. An integer that the file spells out keeps all its digits."""
        written, form = self._details.numbers.get(place, ""), self._details.formats.get(place, "")
        number: int | float = value if self.types else float(_rounded(repr(value)))
        if written.removeprefix("-").isdigit():
            number = int(written)
        elif number.is_integer() and abs(number) < 2**63 and (number or not written):  # -0.0 is no integer
            number = int(Decimal(repr(number)))
        if places := form and _FIXED_DECIMALS.fullmatch(form):  # a decimal of an export keeps its trailing zeros
            exact = _rounded(repr(value))
            shown = Decimal(f"{exact:.{len(places[1])}f}")
            return shown if shown == exact else exact
        if isinstance(number, int) and form and (code := code_of(number, form)) is not None:
            return code
        return str(number) if isinstance(number, int) and not -(2**63) <= number < 2**63 else number


def text_of(cell: Cell, mark: str = ".") -> str:
    """Return a cell as a csv file would have it, with this decimal mark."""
    if cell is None or isinstance(cell, str):
        return cell or ""
    if isinstance(cell, bool):
        return str(cell).lower()
    if isinstance(cell, datetime):
        return cell.isoformat(timespec="milliseconds").replace("+00:00", "Z")
    return str(cell).replace(".", mark)


class _Merged:
    """Copies the first cell of each merged range to its other cells, row by row."""

    def __init__(self, ranges: list[tuple[Place, Place]], left: int) -> None:
        self._waiting = defaultdict[int, list[tuple[int, int, int]]](list)  # by their first rows
        for (top, first), (bottom, last) in ranges:
            self._waiting[top].append((bottom, first - left, last - left))
        self._begun: list[tuple[int, range, object]] = []

    def fill(self, at: int, cells: list[Any]) -> bool:
        """Change the cells of the next row. Return whether a range has a part in it."""
        self._begun = [one for one in self._begun if one[0] >= at]
        for bottom, first, last in self._waiting.pop(at, ()):
            columns = range(max(first, 0), min(last + 1, len(cells)))
            self._begun.append((bottom, columns, cells[first] if first in columns else None))
        for _, columns, value in self._begun:
            cells[columns.start : columns.stop] = [value] * len(columns)
        return bool(self._begun)


@contextmanager
def _parsing() -> Iterator[None]:
    try:
        yield
    except _INVALID as error:
        advice = "save it as an Excel workbook without a password, or name its format with --format"
        raise InvalidRequest(f"the file is no valid xlsx file: {error}", advice=advice) from error


def _chosen(book: CalamineWorkbook, name: str | None) -> CalamineSheet:
    labels = {
        one.name: repr(one.name) + " (hidden)" * (one.visible != SheetVisibleEnum.Visible)
        for one in book.sheets_metadata
        if one.typ == SheetTypeEnum.WorkSheet
    }
    if not labels:
        raise ValueError("it has no sheet")
    if name is not None and name not in labels:
        advice = f"use --sheet with one of {', '.join(labels.values())}"
        raise InvalidRequest(f"the file has no sheet {name!r}", advice=advice)
    names = list(labels) if name is None else [name]
    sheets = [book.get_sheet_by_name(one, load_merged_cells=True) for one in names]
    used = [one for one in sheets if one.start is not None]
    if used[1:]:
        what = f"the file has several sheets: {', '.join(labels[one.name] for one in used)}"
        raise InvalidRequest(what, advice="choose one with --sheet NAME")
    return (used or sheets)[0]


def _title(property_name: str) -> str:
    return _ESCAPE.sub(lambda found: chr(int(found[1], 16)), property_name.removeprefix(TYPE_OF))


def _checked(row: Row) -> Row:
    if _Unreadable not in map(type, row.cells):
        return row
    faults: list[object] = [one for one in row.cells if isinstance(one, _Unreadable)]
    return Row(row.number, [None if one in faults else one for one in row.cells], str(faults[0]))


def _uncomputed(place: Place, cells: list[Cell]) -> Row:
    fault = f"the formula in {cell_name(place)} has no computed result; {_RECOMPUTE}"
    return _checked(Row(place[0] + 1, cells))._replace(fault=fault)


def _duration(value: timedelta) -> str:
    hours, rest = divmod(abs(value), timedelta(hours=1))
    return f"{'-' * (value.days < 0)}{hours}{str(rest)[1:]}"
