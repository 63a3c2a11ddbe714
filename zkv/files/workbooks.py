"""Writes and reads xlsx files. Their cells have types, so a spreadsheet neither converts a text nor runs it.

An import turns the sheet into csv. The properties of an export have the types that no cell can show, such as uuid.
"""

import csv
import io
import re
import shutil
import warnings
from collections.abc import Iterable, Iterator, Mapping, Sequence
from contextlib import closing, contextmanager
from datetime import datetime
from tempfile import TemporaryFile
from typing import IO, Any, BinaryIO, Final, NamedTuple, cast
from xml.etree.ElementTree import ParseError
from zipfile import BadZipFile

from openpyxl import Workbook, load_workbook
from openpyxl.cell import WriteOnlyCell
from openpyxl.packaging.custom import StringProperty
from openpyxl.utils import get_column_letter

from zkv.errors import InvalidRequest
from zkv.files.column_types import Mark
from zkv.files.csv_file import write_csv
from zkv.files.documents import TEXT, Typing
from zkv.files.formula_guards import DIGITS_MAX, escaped
from zkv.files.row import Reading

_ROWS_MAX: Final = 1_048_576
_COLUMNS_MAX: Final = 16_384
_CHARACTERS_MAX: Final = 32_767
_TYPE_OF: Final = "zkv type of "  # before a title, in the name of a property
_OF_ROWS: Final = "zkv keys and values"
_USE_JSONL: Final = "use --format jsonl"
# XML cannot hold these characters, so the format writes them as in _x000D_.
_ESCAPED: Final = re.compile("[\x00-\x08\x0b-\x1f\ufffe\uffff]|_(?=x[0-9A-Fa-f]{4})")
_ESCAPE: Final = re.compile("_x(00[01][0-9A-F]|005F|FFF[EF])_")
_PLAIN_NUMBER: Final = re.compile(r"(?!-0[.0]*$)-?([0-9]+)(?:\.([0-9]+))?")
_FIXED_DECIMALS: Final = re.compile(r"0\.(0+)")
_LEADING_ZEROS: Final = re.compile("00+")  # the format of a postal code
_FIRST_DATE: Final = "1901"  # programs count the days of earlier years differently
_WIDTHS: Final = {"date": 20, "objectid": 27, "uuid": 38}


class Sheet(NamedTuple):
    """The cells of a workbook as a csv file, with the options for that file."""

    source: BinaryIO
    reading: Reading
    typing: Typing


def write_workbook(target: IO[bytes], types: Mapping[str, str] | None, rows: Iterable[Sequence[str]]) -> None:
    """Write cells below the titles of `types`, or without that keys and values. Raises InvalidRequest."""
    workbook = Workbook(write_only=True)
    sheet, kinds = workbook.create_sheet("zkv"), [TEXT, TEXT] if types is None else list(types.values())
    if len(kinds) > _COLUMNS_MAX:
        raise InvalidRequest(f"a sheet has at most {_COLUMNS_MAX:,} columns, not {len(kinds):,}", advice=_USE_JSONL)
    for place, kind in enumerate(kinds, 1):
        sheet.column_dimensions[get_column_letter(place)].width = _WIDTHS.get(kind, 18)
    named = {_OF_ROWS: "yes"} if types is None else {_TYPE_OF + _escaped(title): one for title, one in types.items()}
    for name, value in named.items():
        workbook.custom_doc_props.append(StringProperty(name=name, value=value))
    try:
        if types:
            sheet.append([_cell(sheet, title, TEXT, title) for title in types])
        for number, row in enumerate(rows, 1 + bool(types)):
            if number > _ROWS_MAX:
                raise InvalidRequest(f"a sheet has at most {_ROWS_MAX:,} rows", advice=_USE_JSONL)
            sheet.append([_cell(sheet, text, kind, row[0]) for text, kind in zip(row, kinds, strict=True)])
    finally:
        sheet.close()
    workbook.save(target)


def _cell(sheet: Any, text: str, kind: str, id: str) -> Any:
    """A value that a cell cannot hold exactly becomes text."""
    if not text:
        return None
    cell = WriteOnlyCell(sheet)
    plain = _PLAIN_NUMBER.fullmatch(text) if kind in ("int", "long", "decimal") else None
    if kind == "bool":
        cell.value = text == "true"
    elif kind == "date" and text >= _FIRST_DATE:
        cell.value, cell.number_format = datetime.fromisoformat(text.removesuffix("Z")), "yyyy-mm-dd hh:mm:ss"
    elif plain and len("".join(plain.groups(""))) <= DIGITS_MAX:
        cell.value, cell.data_type, cell.number_format = text, "n", "0." + "0" * len(plain[2]) if plain[2] else "0"
    elif kind == "float" and text[-1].isdigit():
        cell.value, cell.data_type = text, "n"  # the library would write a float with only 16 digits
    else:
        if len((text := _escaped(text)).encode("utf-16-le")) > 2 * _CHARACTERS_MAX:
            what = f"a cell holds {_CHARACTERS_MAX:,} characters, but the row of {id[:80]!r} has a longer text"
            raise InvalidRequest(what, advice=_USE_JSONL)
        cell.value, cell.data_type, cell.number_format = text, "s", "@"
    return cell


def _escaped(text: str) -> str:
    return _ESCAPED.sub(lambda found: f"_x{ord(found[0]):04X}_", text)


def _unescaped(text: str) -> str:
    return _ESCAPE.sub(lambda found: chr(int(found[1], 16)), text)


def text_cells(key: bytes, value: object) -> list[str]:
    """Return the cells of a key and its value. Raises InvalidRequest unless both are text."""
    try:
        if isinstance(value, bytes):
            return [key.decode(), value.decode()]
    except UnicodeDecodeError:
        pass
    raise InvalidRequest(f"the row {key[:80]!r} is no text that fits into a cell", advice=_USE_JSONL)


@contextmanager
def read_workbook(source: BinaryIO, reading: Reading, typing: Typing) -> Iterator[Sheet]:
    """Provide the only sheet that has cells. Raises InvalidRequest."""
    with TemporaryFile() as copy, TemporaryFile() as table:
        shutil.copyfileobj(source, copy)  # the source can be a pipe
        try:
            with warnings.catch_warnings():
                warnings.simplefilter("ignore")  # about styles and other parts that the library leaves out
                found = _convert(copy, table, reading, typing)
        except (BadZipFile, KeyError, ParseError, ValueError) as error:
            advice = "save it as an Excel workbook without a password, or name its format with --format"
            raise InvalidRequest(f"the file is no valid xlsx file: {error}", advice=advice) from error
        table.seek(0)
        reading = reading._replace(delimiter="comma", header=found.header if reading.header is None else reading.header)
        typing = typing._replace(mark=typing.mark or Mark.point, known={**found.types, **typing.known})
        yield Sheet(cast(BinaryIO, table), reading, typing)


class _Found(NamedTuple):
    header: bool | None
    types: dict[str, str]


def _convert(file: IO[bytes], table: IO[bytes], reading: Reading, typing: Typing) -> _Found:
    with (
        closing(load_workbook(file, read_only=True, data_only=True)) as results,
        closing(load_workbook(file, read_only=True)) as formulas,
    ):
        properties = {one.name: one.value for one in results.custom_doc_props}
        titles: list[str] = []
        seen: dict[int, set[str]] = {}  # the types of each column's cells
        for number, cells in enumerate(_cells(results, formulas), 1):
            texts = [_text(cell, "," if typing.mark == "comma" else ".") for cell in cells]
            texts += [""] * (2 - len(texts))
            is_pair = _OF_ROWS in properties and not any(texts[2:])
            table.write(write_csv(texts[0].encode(), texts[1].encode()) if is_pair else _csv_line(texts))
            if number <= reading.skipped_lines or not any(texts):
                continue
            is_header = not titles and (reading.header or (reading.header is None and reading.fields is None))
            titles = titles or list(
                reading.fields or (texts if is_header else map("field{}".format, range(len(texts))))
            )
            filled = [
                at for at, text in enumerate(texts) if text and not is_header and text.strip() not in typing.nulls
            ]
            for place in filled:
                seen.setdefault(place, set()).add(_type_of(cells[place]))
    types = {title.strip(): _common(seen.get(place, {""})) for place, title in enumerate(titles)}
    own = {
        _unescaped(name.removeprefix(_TYPE_OF)): kind for name, kind in properties.items() if name.startswith(_TYPE_OF)
    }
    header = False if _OF_ROWS in properties else True if own else None
    return _Found(header, {title: kind for title, kind in (types | own).items() if kind})


def _type_of(cell: Any) -> str:
    return "date" if isinstance(cell.value, datetime) else {"n": "", "b": "bool"}.get(cell.data_type, TEXT)


def _common(kinds: set[str]) -> str:
    """The type of a column with these cells. That of numbers is "", because their digits decide."""
    return next(iter(kinds)) if len(kinds) == 1 else TEXT


def _cells(results: Any, formulas: Any) -> Iterator[Sequence[Any]]:
    """Yield the rows of the only sheet with cells, which is loaded twice. Raises InvalidRequest."""
    for sheet in (*results.worksheets, *formulas.worksheets):
        sheet.reset_dimensions()  # some programs store wrong ones
    used = [one.title for one in formulas.worksheets if any(cell is not None for row in one.values for cell in row)]
    if used[1:]:
        raise InvalidRequest(f"the file has several sheets: {', '.join(used)}", advice="save each as a file of its own")
    for row, written in zip(results[used[0]].rows, formulas[used[0]].rows, strict=True) if used else ():
        for cell, source in zip(row, written, strict=True):
            if source.data_type == "f" and cell.value is None and cell.data_type == "n":
                what = f"the file lacks the result of the formula in {source.coordinate}"
                raise InvalidRequest(what, advice="open it in a spreadsheet program, and save it")
        yield row


def _text(cell: Any, mark: str) -> str:
    value = cell.value
    if value is None or isinstance(value, str):
        return _unescaped(value or "")
    if isinstance(value, bool):
        return str(value).lower()
    if isinstance(value, datetime):
        return value.isoformat(timespec="milliseconds") + "Z"
    if not isinstance(value, int | float):
        return str(value)
    if isinstance(value, int) and value >= 0 and _LEADING_ZEROS.fullmatch(cell.number_format):
        return str(value).zfill(len(cell.number_format))
    decimals = _FIXED_DECIMALS.fullmatch(cell.number_format)
    shown = f"{value:.{len(decimals[1])}f}" if decimals else repr(value)
    return (shown if float(shown) == value else repr(value)).replace(".", mark)


def _csv_line(texts: list[str]) -> bytes:
    out = io.StringIO()
    csv.writer(out, quoting=csv.QUOTE_ALL).writerow(map(escaped, texts))
    return out.getvalue().encode()
