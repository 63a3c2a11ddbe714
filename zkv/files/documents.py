"""Reads and writes documents: as Extended JSON, which keeps their types, or as csv."""

import csv
import io
import json
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from contextlib import contextmanager
from tempfile import SpooledTemporaryFile
from typing import IO, Any, BinaryIO, Final, NamedTuple

from zkv.errors import InvalidRequest
from zkv.files.column_types import Column, Mark
from zkv.files.csv_file import csv_layout, read_csv
from zkv.files.encoding import utf8_source
from zkv.files.formats import Format, Reading, read_lines
from zkv.files.formula_guards import BYTE_ORDER_MARK, escaped, guarded, guarded_text, guarded_value
from zkv.files.given_types import GivenType, TypedColumn
from zkv.files.json_wrappers import wrapper_advice
from zkv.files.nested_fields import field_paths, nested
from zkv.files.row import ALL_FIELDS, Line

_MEMORY_BYTES_MAX: Final = 1024 * 1024  # of the rows that wait for a second pass; further ones go to a temporary file
TEXT: Final = "text"  # as the type of a column
Document = dict[str, Any]
_Columns = list[Column | TypedColumn]
_GUARDS: Final = {  # by the type of a column, in a file for spreadsheets
    **dict.fromkeys((TEXT, "objectid", "uuid"), guarded_text),
    **dict.fromkeys(("int", "long"), guarded_value),
}


class DocumentLine(NamedTuple):
    """A document of a file, or the reason why the line has none.

    `has_paths` says that columns with titles such as `address.city` were turned into nested objects.
    """

    number: int
    document: Document
    fault: str = ""
    has_paths: bool = False


class Typing(NamedTuple):
    """The options that decide the types of csv columns.

    `mark` is the decimal mark, or None to infer it for each column. The columns in `texts` stay text. In the other
    columns, a cell with a text of `nulls` becomes null. The columns in `types` have given types. `known` has the types
    that a model or a workbook gives to titles, which count unless an option names the column. With `keeps_digits`, a
    JSON file is read as by that option of `parse_json`.
    """

    mark: Mark | None = None
    texts: tuple[str, ...] = ()
    nulls: tuple[str, ...] = ()
    types: tuple[GivenType, ...] = ()
    known: Mapping[str, str] = {}
    keeps_digits: bool = False


class Table(NamedTuple):
    """Documents as rows of cells, with the type of each title, and the options by which an import reads them as csv.

    A cell has its text and its own type, which is "" for null. Each call of `rows` begins at the first row.
    """

    types: dict[str, str]
    rows: Callable[[], Iterator[Sequence[tuple[str, str]]]]
    import_options: str = ""


@contextmanager
def read_documents(
    source: BinaryIO,
    form: Format,
    reading: Reading,
    typing: Typing,
    tell: Callable[[str], None],
) -> Iterator[Iterator[DocumentLine]]:
    """Provide an iterator over the documents of a file. An invalid line comes with a `fault`.

    The column or field `reading.key` becomes the `_id`. A csv file is first read to its end, and `tell` gets the
    decision on each column that has numbers. Raises InvalidRequest if the file as a whole cannot be read.
    """
    assumes_tabs = form is Format.tsv and reading.delimiter is None
    if assumes_tabs:
        reading = reading._replace(delimiter="tab")
    key, reading = reading.key, reading._replace(key=ALL_FIELDS)
    if form is Format.jsonl:
        lines = read_lines(source, form, reading)
        if reading.records is None:
            lines = _naming_a_wrapper(lines, tell)
        yield (_with_id(_of_json(line, typing), key) for line in lines)
        return
    text = utf8_source(source, reading.encoding, reading.skipped_lines)
    layout = csv_layout(text, reading._replace(key=key or ALL_FIELDS))  # a row that has the key's title is a header
    if assumes_tabs and not layout.has_header and layout.width == 1:
        raise InvalidRequest("the first rows have no tab", advice="name the delimiter with --delimiter")
    delimiter = layout.delimiter
    with SpooledTemporaryFile(_MEMORY_BYTES_MAX) as spool:
        lines = read_csv(text, reading._replace(header=layout.has_header))
        names, columns = _columns_of(map(_checked_tsv_row, lines) if assumes_tabs else lines, typing, spool)
        check_titles(layout.unsure_titles, typing)
        paths = field_paths(["_id" if name == key else name for name in names], tell)
        expects_points = delimiter != ";" and not any(column.has_decimal_commas for column in columns)
        decisions = [column.decide(expects_points=expects_points, has_lists=delimiter == ",") for column in columns]
        for decision in filter(None, decisions):
            tell(decision)
        yield whole_documents((_of_cells(DocumentLine(*row), columns) for row in _spooled(spool)), key, paths)


def whole_documents(
    rows: Iterable[DocumentLine], key: str | None, paths: dict[str, list[str]]
) -> Iterator[DocumentLine]:
    """Make the column `key` of each row its `_id`, and nest the columns of `field_paths`."""
    flat = (_with_id(row, key) for row in rows)
    return (line._replace(document=nested(line.document, paths), has_paths=True) for line in flat) if paths else flat


def with_all_digits(lines: Iterable[DocumentLine]) -> Iterator[DocumentLine]:
    """Give a fault to each line that would lose digits of a number of JSON. A model first takes its decimals."""
    from zkv.files.extended_json import lost_digits

    for line in lines:
        if not line.fault and (text := lost_digits(line.document)):
            advice = f'write {{"$numberDecimal": "{text}"}} to keep its digits, or "$numberDouble" to round it'
            yield DocumentLine(line.number, {}, f"a float cannot hold {text}; {advice}")
        else:
            yield line


def write_documents(documents: Iterable[Document], form: Format, tell: Callable[[str], None]) -> Iterator[bytes]:
    """Encode the documents as jsonl or csv, and yield the lines. Raises InvalidRequest for tsv.

    At the end, `tell` gets what an import would not restore, and the options that it needs for a csv file.
    """
    from zkv.files.extended_json import extended_json

    if form is Format.tsv:
        raise InvalidRequest("documents need named fields", advice="use a csv file with a header, or --format jsonl")
    if form is not Format.jsonl:
        yield from _csv_lines(documents, form, tell)
        return
    remarks = _Remarks()
    yield from (extended_json(one, remarks.add).encode() + b"\n" for one in remarks.following(documents))
    remarks.report(tell)


@contextmanager
def document_table(
    documents: Iterable[Document], tell: Callable[[str], None], *, is_exact: bool = False
) -> Iterator[Table]:
    """Provide the documents as cells. At the end, `tell` gets what an import with their types would not restore.

    There is a column for each field of any document, so all documents are read first. `is_exact` says that the file
    tells null from an empty text, and keeps each name.
    """
    from zkv.files.exported_columns import ExportedColumns, readable

    remarks = _Remarks()
    columns = ExportedColumns(remarks.add)
    with SpooledTemporaryFile(_MEMORY_BYTES_MAX) as spool:
        for document in remarks.following(documents):
            spool.write(json.dumps(columns.cells(document)).encode() + b"\n")
        types = columns.types()
        yield Table(
            types,
            lambda: ([readable(row.get(name), kind) for name, kind in types.items()] for row in _spooled(spool)),
            columns.import_options(),
        )
    for loss in columns.losses(is_exact=is_exact):
        tell(f"{loss}; --format jsonl keeps it")
    remarks.report(tell)


class _Remarks:
    """Keeps each remark on the exported documents once, with the `_id` of the first one that it applies to."""

    def __init__(self) -> None:
        self.first_ids: dict[str, object] = {}
        self._current: Document = {}

    def following(self, documents: Iterable[Document]) -> Iterator[Document]:
        for document in documents:
            self._current = document
            yield document

    def add(self, text: str) -> None:
        self.first_ids.setdefault(text, self._current.get("_id"))

    def report(self, tell: Callable[[str], None]) -> None:
        from zkv.files.extended_json import extended_json

        for text, identifier in self.first_ids.items():
            tell(f"{text}; the first such document has the _id {extended_json(identifier)}")


def _csv_lines(documents: Iterable[Document], form: Format, tell: Callable[[str], None]) -> Iterator[bytes]:
    with document_table(documents, tell) as (types, rows, options):
        if not types:
            return
        yield from table_lines(types, ([text for text, _ in row] for row in rows()), form)
        tell(f"to restore the types, import the file with: {options}")


def table_lines(types: Mapping[str, str], rows: Iterable[Iterable[str]], form: Format) -> Iterator[bytes]:
    """Yield the header and the rows as csv. For a spreadsheet, the type of a column chooses the guards of its cells."""
    is_guarded = form is Format.spreadsheet
    yield BYTE_ORDER_MARK * is_guarded + _csv_line(list(map(guarded_text if is_guarded else escaped, types)))
    guards = [_GUARDS.get(kind, guarded) if is_guarded else escaped for kind in types.values()]
    yield from (_csv_line([guard(cell) for guard, cell in zip(guards, row, strict=True)]) for row in rows)


def _naming_a_wrapper(lines: Iterator[Line], tell: Callable[[str], None]) -> Iterator[Line]:
    """Yield the lines. If there is only one, and it has an array of objects, say how to import those instead."""
    advice = ""
    for place, line in enumerate(lines):
        advice = "" if place else wrapper_advice(line.value)
        yield line
    if advice:
        tell(f"the file has one object, which is read as one document; {advice}")


def check_titles(unsure: list[str], typing: Typing) -> None:
    """Raise InvalidRequest if the header can be a record, unless an option or a model names one of its cells."""
    known = {*typing.texts, *(one.column for one in typing.types), *typing.known}
    if unsure and known.isdisjoint(map(str.strip, unsure)):
        what = f"the first row can be a header or a record: {', '.join(unsure)}"
        raise InvalidRequest(what, advice="use --header, or --no-header with --fields NAME,NAME,... for the columns")


def _checked_tsv_row(line: Line) -> Line:
    """Return a row of a tsv file. Raises InvalidRequest if one of its cells seems to hold several columns or rows."""
    cells = {} if line.fault else json.loads(line.value)
    if len(cells) == 1 and set(header := next(iter(cells))) & set(",;|"):
        raise InvalidRequest(f"the header has no tab: {header}", advice="name the delimiter with --delimiter")
    if any("\t" in cell and ("\n" in cell or "\r" in cell) for cell in cells.values()):
        what = f"a quote in line {line.number} begins a cell with tabs and further lines, which can be rows"
        raise InvalidRequest(what, advice="remove the quote, or use --delimiter tab to read them as one cell")
    return line


def _spooled(spool: IO[bytes]) -> Iterator[Any]:
    spool.seek(0)
    return map(json.loads, spool)


def _columns_of(lines: Iterable[Line], typing: Typing, spool: IO[bytes]) -> tuple[list[str], _Columns]:
    """Read all lines into `spool` for a second pass. Return all names, and Columns that have seen their cells."""
    names: list[str] = []
    columns: _Columns = []
    for line in lines:
        cells = {} if line.fault else json.loads(line.value)
        if cells and not names:
            names = list(cells)
            columns = _new_columns(names, typing)
        for column in columns if cells else ():
            column.add(line.number, cells[column.name])
        spool.write(json.dumps([line.number, cells, line.fault]).encode() + b"\n")
    return names, columns


def _new_columns(names: list[str], typing: Typing) -> _Columns:
    """Return the columns that do not stay text."""
    typed, texts = given_columns(names, typing)
    return [typed.get(name) or Column(name, typing.mark, typing.nulls) for name in names if name not in texts]


def given_columns(names: list[str], typing: Typing) -> tuple[dict[str, TypedColumn], set[str]]:
    """Return the columns with given types, and the names of those that stay text.

    Raises InvalidRequest if an option names an unknown column.
    """
    typed = {given.column: TypedColumn(given, typing.mark, typing.nulls) for given in typing.types}
    for name in (*typing.texts, *typed):
        if name not in names:
            advice = f"use {'--type' if name in typed else '--text'} with one of them"
            raise InvalidRequest(f"the first row has no column {name!r}: {', '.join(names)}", advice=advice)
    known = {name: typing.known[name] for name in names if name in typing.known and name not in typed}
    texts = {*typing.texts, *(name for name, kind in known.items() if kind == TEXT)}
    for name in known.keys() - texts:
        typed[name] = TypedColumn(GivenType(name, known[name], ""), typing.mark, typing.nulls)
    return typed, texts


def _of_cells(line: DocumentLine, columns: _Columns) -> DocumentLine:
    for column in () if line.fault else columns:
        line.document[column.name] = column.convert(line.document[column.name])
    return line


def _of_json(line: Line, typing: Typing) -> DocumentLine:
    from zkv.files.extended_json import parse_json

    if line.fault:
        return DocumentLine(line.number, {}, line.fault)
    try:
        document = parse_json(line.value.decode(), keeps_digits=typing.keeps_digits)
    except ValueError as error:
        return DocumentLine(line.number, {}, f"no valid document: {error}")
    if not isinstance(document, dict):
        return DocumentLine(line.number, {}, "the line is no JSON object")
    return DocumentLine(line.number, document)


def _with_id(line: DocumentLine, key: str | None) -> DocumentLine:
    """Rename the field `key` to `_id`. If `key` is None or the line has a fault, return the line unchanged.

    If the document lacks the field, or has an `_id` besides it, the returned line has a fault instead of the document.
    """
    number, document, fault, _ = line
    if key is None or fault:
        return line
    if key not in document:
        return DocumentLine(number, {}, f"the document has no field `{key}`: {', '.join(document)}")
    if key != "_id" and "_id" in document:
        return DocumentLine(number, {}, f"the document has an `_id` already, which `{key}` would replace: omit --key")
    return DocumentLine(number, {"_id": document.pop(key), **document})


def _csv_line(cells: list[str]) -> bytes:
    """Encode one csv line. All cells are quoted if one contains what an import could mistake for the delimiter."""
    has_delimiter = any(cell.startswith(" ") or ";" in cell or "\t" in cell or "|" in cell for cell in cells)
    out = io.StringIO()
    csv.writer(out, quoting=csv.QUOTE_ALL if has_delimiter else csv.QUOTE_MINIMAL).writerow(cells)
    return out.getvalue().encode()
