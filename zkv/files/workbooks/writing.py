"""Writes the xlsx file of an export. Its properties have the types that no cell can show, such as uuid."""

import re
from datetime import datetime
from decimal import Decimal
from typing import IO, Any, Final

from openpyxl import Workbook
from openpyxl.cell import WriteOnlyCell
from openpyxl.packaging.custom import StringProperty
from openpyxl.utils import get_column_letter

from zkv.errors import InvalidRequest
from zkv.files.documents import TEXT, Table
from zkv.files.exported_columns import NUMBERS
from zkv.files.formula_guards import DIGITS_MAX
from zkv.files.workbooks import OF_ROWS, TYPE_OF

_ROWS_MAX: Final = 1_048_576
_COLUMNS_MAX: Final = 16_384
_CHARACTERS_MAX: Final = 32_767
_USE_JSONL: Final = "use --format jsonl"
# XML cannot hold these characters, so the format writes them as in _x000D_.
_ESCAPED: Final = re.compile("[\x00-\x08\x0b-\x1f\ufffe\uffff]|_(?=x[0-9A-Fa-f]{4})")
_PLACES_MAX: Final = 30  # of a format
_EXPONENT_MAX: Final = 300
_FIRST_DATE: Final = "1901"  # programs count the days of earlier years differently
_WIDTHS: Final = {"date": 20, "objectid": 27, "uuid": 38}


def write_workbook(target: IO[bytes], table: Table, *, has_pairs: bool = False) -> None:
    """Write the rows below their titles, or keys and values without titles. Raises InvalidRequest."""
    workbook, types = Workbook(write_only=True), dict(table.types)
    sheet, titles = workbook.create_sheet("zkv"), list(types)
    if len(titles) > _COLUMNS_MAX:
        raise InvalidRequest(f"a sheet has at most {_COLUMNS_MAX:,} columns, not {len(titles):,}", advice=_USE_JSONL)
    for place, kind in enumerate(types.values(), 1):
        sheet.column_dimensions[get_column_letter(place)].width = _WIDTHS.get(kind, 18)
    texts = [(place, title) for place, title in enumerate(titles) if types[title] == TEXT]
    try:
        if titles and not has_pairs:
            sheet.append([_cell(sheet, title, TEXT, title) for title in titles])
        for number, row in enumerate(table.rows(), 1 if has_pairs else 2):
            if number > _ROWS_MAX:
                raise InvalidRequest(f"a sheet has at most {_ROWS_MAX:,} rows", advice=_USE_JSONL)
            sheet.append([_cell(sheet, text, kind, row[0][0]) for text, kind in row])
            for title in (title for place, title in texts if row[place][1] not in ("", TEXT)):
                types.pop(title, None)  # in a column of several types, each cell has its own
    finally:
        sheet.close()
    named = {OF_ROWS: "yes"} if has_pairs else {TYPE_OF + _escaped(title): one for title, one in types.items()}
    for name, value in named.items():
        workbook.custom_doc_props.append(StringProperty(name=name, value=value))
    workbook.save(target)


def _cell(sheet: Any, text: str, kind: str, id: str) -> Any:
    """A value that a cell cannot hold exactly becomes text."""
    if not text:
        return None
    cell = WriteOnlyCell(sheet)
    if kind == "bool":
        cell.value = text == "true"
    elif kind == "date" and text >= _FIRST_DATE:
        cell.value, cell.number_format = datetime.fromisoformat(text.removesuffix("Z")), "yyyy-mm-dd hh:mm:ss"
    elif kind in NUMBERS and (form := _number_format(text, kind)):
        cell.value, cell.data_type, cell.number_format = text, "n", form  # the library would write only 16 digits
    else:
        if len((text := _escaped(text)).encode("utf-16-le")) > 2 * _CHARACTERS_MAX:
            what = f"a cell holds {_CHARACTERS_MAX:,} characters, but the row of {id[:80]!r} has a longer text"
            raise InvalidRequest(what, advice=_USE_JSONL)
        cell.value, cell.data_type, cell.number_format = text, "s", "@"
    return cell


def _escaped(text: str) -> str:
    return _ESCAPED.sub(lambda found: f"_x{ord(found[0]):04X}_", text)


def _number_format(text: str, kind: str) -> str:
    """Return the format that shows a number as it is stored, or "" if no cell can hold the number."""
    if kind == "float":
        return "" if not text[-1].isdigit() else "0.0" if text.endswith(".0") and len(text) <= DIGITS_MAX else "General"
    number = Decimal(text)
    if not number.is_finite() or (number.is_signed() and not number) or abs(number.adjusted()) > _EXPONENT_MAX:
        return ""
    digits, places = number.as_tuple().digits, len(text.partition(".")[2])
    if len("".join(map(str, digits)).rstrip("0") if places else digits) > DIGITS_MAX:
        return ""
    return "General" if "E" in text or places > _PLACES_MAX else f"0.{'0' * places}".removesuffix(".")
