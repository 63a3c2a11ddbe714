"""Encodes and decodes rows as csv (RFC 4180).

`zkv export` writes two columns without a header, and leaves invalid UTF-8 unchanged. It marks each row that is not
UTF-8 text, or that an import could mistake for text with formula guards (see `formula_guards`). The mark is `DLE b`
before the key, where DLE is the byte 0x10; the import then keeps the row's bytes exactly. In a file for spreadsheets,
the mark is DLE and a guard: the import removes the guards, and keeps all other bytes.
"""

import csv
import io
import json
import re
from collections import deque
from collections.abc import Callable, Iterable, Iterator
from contextlib import suppress
from itertools import chain, repeat
from typing import Literal, NamedTuple, cast

from zkv import limits
from zkv.errors import InvalidRequest
from zkv.files.csv_columns import column_names
from zkv.files.csv_layout import Layout, has_content, has_titles, layout_of
from zkv.files.encoding import BINARY, HEAD_BYTES, require_utf8
from zkv.files.formula_guards import BYTE_ORDER_MARK, GUARD, guarded_value, unguarded
from zkv.files.row import (
    EXACT,
    Line,
    Reading,
    check_title,
    first_chunk,
    further_chunks,
    long_line,
    needs_mark,
)

FIELD_CHARACTERS_MAX = 2 * limits.VALUE_BYTES_MAX
_EXACT_TEXT = EXACT.decode()
_EXACT_GUARDED = _EXACT_TEXT[0] + GUARD
_CHARACTER_BYTES_MAX = 4
_IN_QUOTES = re.compile(r'(?:[^"]++|"")*+')
_LONG_START = f'"{_EXACT_TEXT}'
_LONG_KEY = re.compile(f'{_LONG_START}({_IN_QUOTES.pattern})","')


class _Record(NamedTuple):
    """The fields of one csv row, or in `fault` the reason why it cannot be parsed.

    For a row with a large value, `fields` has only the key, and `parts` yields the value.
    """

    number: int
    fields: list[str]
    fault: str = ""
    parts: Iterator[bytes] | None = None
    has_line_end: bool = True


def write_csv(key: bytes, value: bytes) -> bytes:
    """Return the row as a line from which an import restores exactly these bytes."""
    name, text = _text(key), _text(value)
    is_marked = needs_mark(key, value) or key.startswith(EXACT) or GUARD in name or GUARD in text
    return _line(_EXACT_TEXT + name if is_marked else name, text)


def write_spreadsheet(key: bytes, value: bytes) -> bytes:
    """Return the row as `write_csv` does, but with guards so that a spreadsheet runs and converts no text."""
    is_marked = needs_mark(key, value) or key.startswith(EXACT[:1])
    return _line(_EXACT_GUARDED * is_marked + guarded_value(_text(key)), guarded_value(_text(value)))


def refuse_long_row(key: bytes, parts: Iterable[bytes]) -> Iterator[bytes]:
    """Raise InvalidRequest, because a spreadsheet would cut a large value and read its rest as unguarded cells."""
    what = (
        f"the value of {_text(key)!r} is too large for a spreadsheet: it has more than {limits.VALUE_BYTES_MAX:,} bytes"
    )
    raise InvalidRequest(what, advice="use --format csv")


def _line(name: str, text: str) -> bytes:
    out = io.StringIO()
    # Quotes show that another delimiter is part of the text, and that titles are a row.
    has_delimiter = any(one in name or one in text for one in ";\t|") or text.startswith(" ")
    needs_quotes = has_delimiter or has_titles(name, text) or name == "sep="
    quoting: Literal[0, 1] = csv.QUOTE_ALL if needs_quotes else csv.QUOTE_MINIMAL
    csv.writer(out, lineterminator="\r\n", quoting=quoting).writerow((name, text))
    return _bytes(out.getvalue())


def write_long_csv(key: bytes, parts: Iterable[bytes]) -> Iterator[bytes]:
    """Yield, in chunks, the csv line of a row whose large value comes in parts. An import restores its exact bytes."""
    yield b'"%b%b","' % (EXACT, key.replace(b'"', b'""'))
    yield from (part.replace(b'"', b'""') for part in parts)
    yield b'"\r\n'


def csv_layout(source: io.BufferedReader, reading: Reading) -> Layout:
    """Infer the delimiter and the header from the beginning of the file, without consuming it.

    Raises InvalidRequest if the file is ambiguous and no option of `reading` settles it.
    """
    head = source.peek()
    return layout_of(_text(head), reading, is_whole=len(head) < HEAD_BYTES)


def read_csv(source: io.BufferedReader, reading: Reading) -> Iterator[Line]:
    """Yield a Line for each row of a csv file that is not empty. An invalid row gives a Line with a `fault`.

    A row has a key and a value. With `reading.key`, that column is the key, and the others become a JSON object. Raises
    InvalidRequest if the file as a whole is ambiguous.
    """
    csv.field_size_limit(FIELD_CHARACTERS_MAX)
    is_binary = reading.encoding == BINARY
    is_for_spreadsheets = is_binary and source.peek().startswith(BYTE_ORDER_MARK)
    if is_for_spreadsheets:  # the byte order mark and the guards of such an export are no bytes of its rows
        source.read(len(BYTE_ORDER_MARK))
    head, layout = source.peek(), csv_layout(source, reading)
    if reading.key is None and reading.header is None and not reading.skipped_lines:
        check_title(head, b",;\t", "use --skip-lines 2 to skip it, or use --no-header to import it")
    text = io.TextIOWrapper(source, encoding="utf-8", errors="surrogateescape", newline="")
    for _ in range(layout.skipped):
        text.readline()
    records = _records(text, layout, has_long_rows=reading.key is None and layout.delimiter == ",")
    if not is_binary or is_for_spreadsheets:
        records = map(_without_guards if reading.key is None else _fields_without_guards, records)
    if not is_binary:
        records = map(_checked_text, records)
    to_line = _row_reader(records, layout, reading)
    for record in records:
        if record.fault:
            yield Line(record.number, b"", b"", record.fault)
        elif record.parts is not None:
            yield long_line(record.number, _bytes(record.fields[0]), record.parts)
        elif has_content(record.fields):
            yield to_line(record)


def _checked_text(record: _Record) -> _Record:
    """Return the record. Raises InvalidRequest if it is not UTF-8 and has no mark."""
    if record.fields and record.parts is None and not record.fields[0].startswith(_EXACT_TEXT):
        require_utf8(record.number, _bytes(" ".join(record.fields)))
    return record


def _fields_without_guards(record: _Record) -> _Record:
    """Remove the formula guards from all fields. This is for files with named columns, whose rows have no marks."""
    return record._replace(fields=list(map(unguarded, record.fields)))


def _without_guards(record: _Record) -> _Record:
    fields = record.fields
    if not any(GUARD in field for field in fields) or fields[0].startswith(_EXACT_TEXT):
        return record
    mark = _EXACT_TEXT if fields[0].startswith(_EXACT_GUARDED) else ""
    first = mark + unguarded(fields[0].removeprefix(_EXACT_GUARDED))
    return record._replace(fields=[first, *map(unguarded, fields[1:])])


def _pair(record: _Record) -> Line:
    """Convert a record of two columns into a Line with key and value, or any other record into one with a `fault`.

    Empty columns after the second are ignored.
    """
    number, fields = record.number, record.fields
    if len(fields) < 2 or any(fields[2:]):
        return Line(number, b"", b"", f"{len(fields)} columns; expected 2")
    return Line(number, _bytes(fields[0].removeprefix(_EXACT_TEXT)), _bytes(fields[1]))


def _row_reader(records: Iterator[_Record], layout: Layout, reading: Reading) -> Callable[[_Record], Line]:
    """Consume any header from `records`, and return the function that converts each later record into a Line.

    With `reading.key`, that column becomes the key and the others a JSON object. Missing last cells are empty. Raises
    InvalidRequest if the names of the columns are unusable.
    """
    first = None
    if layout.has_header:
        first = next((record for record in records if has_content(record.fields) or record.fault), None)
    if reading.key is None or (layout.has_header and first is None):
        return _pair
    if first is not None and first.fault:
        raise InvalidRequest(f"the header is not valid csv: {first.fault}", advice=f"correct line {first.number}")
    columns = column_names(None if first is None else first.fields, layout.width, reading)
    advice = f"name all with {'--header --fields' if layout.has_header else '--fields'}"
    fewest = len(columns)  # cells in a row so far

    def to_line(record: _Record) -> Line:
        nonlocal fewest
        number, fields = record.number, record.fields
        if any(fields[len(columns) :]):
            what = f"{len(fields)} columns, but names for {len(columns)}"
            return Line(number, b"", b"", f"{what}; quote a cell that has the delimiter, or {advice}")
        if len(fields) < fewest and not record.has_line_end:
            what = f"the file seems cut off after {len(fields)} of {len(columns)} columns"
            return Line(number, b"", b"", f"{what}; if it is whole, add a line end")
        fewest = min(fewest, len(fields))
        row = dict(zip(columns, chain(fields, repeat("")), strict=False))
        key = row.pop(reading.key) if reading.key else "-"
        try:
            return Line(number, _bytes(key), json.dumps(row, ensure_ascii=False).encode())
        except UnicodeEncodeError:
            return Line(number, b"", b"", "a JSON object cannot have invalid UTF-8")

    return to_line


class _LongRow(Exception):
    """Raised when the reader finds a row of `write_long_csv`. `begun` is the text of its value that was read so far."""

    def __init__(self, key: str, begun: str) -> None:
        super().__init__(key)
        self.key = key
        self.begun = begun


class _Lines:
    """Feeds lines to a csv reader, and counts the lines and the quotes of the current row.

    With `has_long_rows`, a row with a large value raises _LongRow, and `value_parts` then streams that value.
    """

    def __init__(self, text: io.TextIOWrapper, number: int, *, has_long_rows: bool) -> None:
        self.number = number  # of the last line
        self.quotes = 0
        self.has_line_end = True  # of the last line
        self._text = text
        self._has_long_rows = has_long_rows
        self._kept: list[str] | None = None  # the lines of a row that can be a long one
        self._kept_size = 0
        self._is_first = True

    def begin_row(self) -> None:
        """Reset the count of quotes and the kept lines, because the next line is the first of a new row."""
        self.quotes, self._kept, self._kept_size, self._is_first = 0, None, 0, True

    def __iter__(self) -> "_Lines":
        return self

    def __next__(self) -> str:
        line = first_chunk(self._text)
        if not line:
            raise StopIteration
        self.number += 1
        self.has_line_end = line[-1] in "\r\n"
        if self._is_first and self._has_long_rows and line.startswith(_LONG_START):
            self._kept = []
        self._is_first = False
        if self._kept is not None:
            self._keep(self._kept, line)
        self.quotes += line.count('"') + sum([chunk.count('"') for chunk in further_chunks(self._text, line)])
        return line

    def _keep(self, kept: list[str], line: str) -> None:
        kept.append(line)
        self._kept_size += len(line)
        if self._kept_size <= limits.VALUE_BYTES_MAX // _CHARACTER_BYTES_MAX:
            return
        self._kept, row = None, "".join(kept)
        if start := _LONG_KEY.match(row):
            self.number -= line[-1] not in "\r\n"  # `value_parts` counts its end
            raise _LongRow(start[1].replace('""', '"'), row[start.end() :])

    def value_parts(self, begun: str) -> Iterator[bytes]:
        """Yield a large quoted value in parts, beginning with the text `begun`, and consume the end of its line.

        Raises ValueError if the value does not end with a quote at the end of a line.
        """
        part, text = bytearray(), begun
        while True:
            end = cast(re.Match[str], _IN_QUOTES.match(text)).end()
            part += _bytes(text[:end].replace('""', '"'))
            text = text[end:]
            chunk = self._next_chunk() if text in ("", '"') else ""
            if len(part) >= limits.PIECE_BYTES or not chunk:
                yield bytes(part)
                part.clear()
            if not chunk:
                break
            text += chunk
        if text.rstrip("\r\n") != '"':
            while text and text[-1] not in "\r\n":
                text = self._next_chunk()
            raise ValueError("the value does not end with a quote at the end of a line")

    def _next_chunk(self) -> str:
        chunk = self._text.readline(limits.PIECE_BYTES)
        self.number += chunk.endswith(("\n", "\r"))
        return chunk


def _records(text: io.TextIOWrapper, layout: Layout, *, has_long_rows: bool) -> Iterator[_Record]:
    """Parse the text, and yield a _Record for each row. A row that is not valid csv gives one with a `fault`.

    With `has_long_rows`, a row of `write_long_csv` comes with its value in parts.
    """
    source = _Lines(text, layout.skipped, has_long_rows=has_long_rows)
    rows = csv.reader(source, strict=True, delimiter=layout.delimiter, skipinitialspace=layout.skips_spaces)
    while True:
        number = source.number + 1
        source.begin_row()
        try:
            row = next(rows)
        except StopIteration:
            return
        except _LongRow as long:
            parts = source.value_parts(long.begun)
            yield _Record(number, [long.key], parts=parts)
            with suppress(ValueError):
                deque(parts, maxlen=0)  # what the caller has not read
            continue
        except csv.Error as error:
            yield _Record(number, [], str(error))
            # The reader would parse the rest of the oversized field as rows: skip it.
            while "field larger" in str(error) and source.quotes % 2 and next(source, None) is not None:
                continue
            continue
        yield _Record(number, row, has_line_end=source.has_line_end)


def _text(data: bytes) -> str:
    return data.decode("utf-8", "surrogateescape")


def _bytes(text: str) -> bytes:
    return text.encode("utf-8", "surrogateescape")
