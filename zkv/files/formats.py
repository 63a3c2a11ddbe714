"""Reads and writes files of rows: tsv, csv and jsonl. All formats preserve arbitrary bytes."""

from collections.abc import Callable, Iterable, Iterator
from enum import StrEnum
from functools import partial
from io import BufferedReader
from pathlib import PurePath
from typing import BinaryIO

from zkv import limits
from zkv.files.csv_file import read_csv, refuse_long_row, write_csv, write_long_csv, write_spreadsheet
from zkv.files.encoding import utf8_source
from zkv.files.json_field import json_field
from zkv.files.json_file import read_json, write_jsonl, write_long_jsonl
from zkv.files.row import Line, Reading
from zkv.files.tsv import read_tsv, write_exact_tsv, write_long_tsv, write_tsv

__all__ = [
    "CSV_FORMATS",
    "Format",
    "Line",
    "Reading",
    "json_field",
    "read_lines",
    "write_long_row",
    "write_row",
    "write_tsv",
]


class Format(StrEnum):
    """Formats of `zkv import` and `zkv export`."""

    tsv = "tsv"
    csv = "csv"
    spreadsheet = "spreadsheet"
    jsonl = "jsonl"


CSV_FORMATS = (Format.csv, Format.spreadsheet)  # an import reads both alike
_BY_CONTENT = Reading()  # no option is given


def format_of(path: str, other: Format = Format.tsv) -> Format:
    """Return the format that the suffix of the path stands for, such as ".csv", or `other` for an unknown suffix."""
    return _SUFFIXES.get(PurePath(path).suffix.lower(), other)


def read_lines(source: BinaryIO, form: Format, reading: Reading = _BY_CONTENT) -> Iterator[Line]:
    """Yield a Line for each row of a file. An invalid row, or one beyond the size limits, has a `fault`.

    Raises InvalidRequest if the file as a whole is ambiguous. The advice has the option that settles it.
    """
    value_bytes_max = limits.VALUE_BYTES_MAX if form in CSV_FORMATS else limits.LARGE_VALUE_BYTES_MAX
    yield from map(
        partial(within_limits, value_bytes_max=value_bytes_max),
        _READERS[form](utf8_source(source, reading.encoding, reading.skipped_lines), reading),
    )


def write_row(form: Format) -> Callable[[bytes, bytes], bytes]:
    """Return the function that encodes (key, value) as a line, with its line end. An import restores the same bytes."""
    return _WRITERS[form]


def write_long_row(form: Format, key: bytes, parts: Iterable[bytes]) -> Iterator[bytes]:
    """Yield, in chunks, the line of a row whose large value comes in parts.

    Raises InvalidRequest for the format `spreadsheet`, which has no large values.
    """
    return _LONG_WRITERS[form](key, parts)


def within_limits(line: Line, value_bytes_max: int = limits.LARGE_VALUE_BYTES_MAX) -> Line:
    """Return the line, with a fault if its key is empty, or if its key or value is too long."""
    key, value = line.key, line.value
    if line.fault:
        return line
    if not key:
        return line._replace(fault="the key is empty")
    if len(key) > limits.KEY_BYTES_MAX:
        return line._replace(fault=f"the key has {len(key):,} bytes; the maximum is {limits.KEY_BYTES_MAX:,}")
    if len(value) > value_bytes_max:
        return line._replace(fault=f"the value has {len(value):,} bytes; the maximum is {value_bytes_max:,}")
    return line


_SUFFIXES = {
    ".tsv": Format.tsv,
    ".csv": Format.csv,
    ".geojson": Format.jsonl,
    ".json": Format.jsonl,
    ".jsonl": Format.jsonl,
    ".ndjson": Format.jsonl,
}
_READERS: dict[Format, Callable[[BufferedReader, Reading], Iterable[Line]]] = {
    Format.tsv: read_tsv,
    Format.csv: read_csv,
    Format.spreadsheet: read_csv,
    Format.jsonl: read_json,
}
_WRITERS: dict[Format, Callable[[bytes, bytes], bytes]] = {
    Format.tsv: write_exact_tsv,
    Format.csv: write_csv,
    Format.spreadsheet: write_spreadsheet,
    Format.jsonl: write_jsonl,
}
_LONG_WRITERS: dict[Format, Callable[[bytes, Iterable[bytes]], Iterator[bytes]]] = {
    Format.tsv: write_long_tsv,
    Format.csv: write_long_csv,
    Format.spreadsheet: refuse_long_row,
    Format.jsonl: write_long_jsonl,
}
