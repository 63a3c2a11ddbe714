"""Turns the rows of a sheet into the rows of a table, or into documents. The number of a line is that of its row."""

import csv
import io
import json
import re
from collections import defaultdict
from collections.abc import Callable, Iterable, Iterator
from decimal import Decimal
from itertools import chain, islice, repeat
from typing import Final

from zkv.errors import InvalidRequest
from zkv.files.column_types import EXACT_FLOATS, Mark, quoted_cell
from zkv.files.csv_columns import column_names
from zkv.files.csv_layout import Layout, layout_of
from zkv.files.documents import DocumentLine, Typing, check_titles, given_columns, whole_documents
from zkv.files.formats import within_limits
from zkv.files.given_types import TypedColumn
from zkv.files.nested_fields import field_paths
from zkv.files.row import ALL_FIELDS, Line, Reading, check_title
from zkv.files.workbooks.cells import Cell, Row, Sheet, text_of

_HEAD_ROWS: Final = 1_000
_KINDS: Final = {"str": "text", "bool": "booleans", "datetime": "dates"}  # all others are numbers
_ONE_COMMA: Final = re.compile(r"[^0-9]*[0-9]+,[0-9]+[^0-9]*")  # no number of a sheet shows the decimal mark


def sheet_lines(sheet: Sheet, reading: Reading) -> Iterator[Line]:
    """Yield a Line for each row, as `read_csv` does. Raises InvalidRequest if the sheet as a whole is ambiguous."""
    table = _Table(sheet, reading, reading.key)
    for number, cells, fault, _ in table.rows():
        texts = list(map(text_of, cells))
        if fault:
            yield Line(number, b"", b"", fault)
        elif reading.key is None:
            yield within_limits(Line(number, texts[0].encode(), texts[1].encode()))
        else:
            row = dict(zip(table.names, texts, strict=True))
            key = row.pop(reading.key)
            yield within_limits(Line(number, key.encode(), json.dumps(row, ensure_ascii=False).encode()))


def sheet_documents(
    sheet: Sheet, reading: Reading, typing: Typing, tell: Callable[[str], None]
) -> Iterator[DocumentLine]:
    """Return the documents, as `read_documents` does. A cell keeps its type unless its column has a given one."""
    table = _Table(sheet, reading, reading.key or ALL_FIELDS)
    if not (names := table.names):
        return (DocumentLine(row.number, {}, row.fault) for row in table.rows())
    check_titles(table.layout.unsure_titles, typing)
    known = {**sheet.types, **typing.known}
    typed, texts = given_columns(names, typing._replace(known=known, mark=typing.mark or Mark.point))
    columns = [_Column(name, typed.get(name), typing, is_text=name in texts) for name in names]
    for row in table.rows():
        for column, cell in () if row.fault else zip(columns, row.cells, strict=True):
            column.add(row.number, cell)
    paths = field_paths(["_id" if name == reading.key else name for name in names], tell)
    for decision in filter(None, [column.decide() for column in columns]):
        tell(decision)

    def line_of(row: Row) -> DocumentLine:
        pairs = () if row.fault else zip(columns, row.cells, strict=True)
        return DocumentLine(row.number, {column.name: column.convert(cell) for column, cell in pairs}, row.fault)

    return whole_documents(map(line_of, table.rows()), reading.key, paths)


class _Table:
    """The header of a sheet, and the rows below it. Without a `key`, they have a key and a value."""

    def __init__(self, sheet: Sheet, reading: Reading, key: str | None) -> None:
        if reading.header is None and (sheet.types or sheet.has_pairs):
            reading = reading._replace(header=not sheet.has_pairs)
        self._sheet, self._skipped = sheet, reading.skipped_lines
        head = list(islice(self._below_skipped(), _HEAD_ROWS))
        text = _as_csv(head)
        reading = reading._replace(key=key, delimiter="comma")
        self.layout = layout_of(text, reading, is_whole=True) if head else Layout(",", False, False, 0, 0, [])
        if not head and self._skipped:
            raise InvalidRequest(f"--skip-lines {self._skipped} leaves no row", advice="give a lower number")
        if key is None and reading.header is None and not self._skipped:
            check_title(text.encode(), b",", "use --skip-lines 2 to skip it, or use --no-header to import it")
        header = head[0] if self.layout.has_header else None
        if header is not None:
            self._skipped = header.number
            if header.fault and reading.fields is None:
                raise InvalidRequest(f"the header cannot be read: {header.fault}", advice="or use --header --fields")
        titles = None if header is None else list(map(text_of, header.cells))
        self.names = (
            ["key", "value"] if key is None else column_names(titles, self.layout.width, reading) if head else []
        )

    def rows(self) -> Iterator[Row]:
        """Yield rows that have a cell for each name, or a fault."""
        width = len(self.names)
        for row in self._below_skipped():
            if not row.fault and any(map(text_of, row.cells[width:])):
                yield row._replace(fault=f"a cell stands beyond the {width} named columns; name all with --fields")
            elif len(row.cells) == width:
                yield row
            else:
                yield row._replace(cells=list(islice(chain(row.cells, repeat(None)), width)))

    def _below_skipped(self) -> Iterator[Row]:
        return (row for row in self._sheet.rows() if row.number > self._skipped)


def _as_csv(rows: Iterable[Row]) -> str:
    """Return the text by which `layout_of` finds the header. Each row has the line of its number."""
    out, last = io.StringIO(), 0
    for row in rows:
        texts = [" ".join(text_of(cell)[:200].splitlines()) for cell in row.cells]
        if row.is_one_cell:  # a title above several columns
            texts = [text if texts.index(text) == at else "" for at, text in enumerate(texts)]
        out.write("\r\n" * (row.number - last - 1))
        csv.writer(out).writerow([*texts, *[""] * (2 - len(texts))])
        last = row.number
    return out.getvalue()


class _Column:
    """Converts the cells of one column, and is used as `column_types.Column` is."""

    def __init__(self, name: str, typed: TypedColumn | None, typing: Typing, *, is_text: bool) -> None:
        self.name = name
        self._typed, self._is_text, self._nulls = typed, is_text, frozenset(map(str.strip, typing.nulls))
        self._mark = "," if typing.mark is Mark.comma else "."
        self._lacks_mark = typing.mark is None and typed is not None and typed.has_numbers
        self._first: dict[type, str] = {}  # a cell of each class, for a message

    def add(self, line: int, cell: Cell) -> None:
        if self._lacks_mark and isinstance(cell, str) and _ONE_COMMA.fullmatch(cell):
            what = f"column {self.name!r}: the text {quoted_cell(cell, line)} can have a decimal comma"
            raise InvalidRequest(what, advice="use --decimal comma or --decimal point")
        if self._typed is not None:
            self._typed.add(line, text_of(cell, self._mark))
        elif type(cell) not in self._first and text_of(cell).strip() and not self._is_null(cell):
            self._first[type(cell)] = quoted_cell(text_of(cell), line)

    def decide(self) -> str:
        if self._typed is not None:
            return self._typed.decide(expects_points=True)
        kinds = defaultdict(list)
        for kind, cell in self._first.items():
            kinds[_KINDS.get(kind.__name__, "numbers")].append(cell)
        if self._is_text or len(kinds) < 2:
            return ""
        found = " and ".join(f"{kind} such as {cells[0]}" for kind, cells in kinds.items())
        return f"column {self.name!r} has {found}; each cell keeps its type, unless you give --text, --type or --null"

    def convert(self, cell: Cell) -> object:
        if self._typed is not None:
            return self._typed.convert(text_of(cell, self._mark))
        if self._is_text:
            return text_of(cell, self._mark)
        if self._nulls and self._is_null(cell):
            return None
        if cell is None or (isinstance(cell, str) and not cell.strip()):
            return (cell or "") if self._first.keys() <= {str} else None
        if isinstance(cell, Decimal) or (type(cell) is int and float in self._first and cell in EXACT_FLOATS):
            return float(cell)
        return cell

    def _is_null(self, cell: Cell) -> bool:
        return text_of(cell).strip() in self._nulls
