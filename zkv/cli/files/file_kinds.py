"""Decides the format of the file of an import or export, from `--format` or else from its name."""

from enum import StrEnum
from pathlib import PurePath
from typing import Final

from zkv.errors import InvalidRequest
from zkv.files.formats import Format, format_of


class FileFormat(StrEnum):
    """The formats of rows, those with typed cells, and `rdb` for the databases of the Redis gateway."""

    tsv = "tsv"
    csv = "csv"
    spreadsheet = "spreadsheet"
    xlsx = "xlsx"
    parquet = "parquet"
    jsonl = "jsonl"
    rdb = "rdb"


_BINARY: Final = {".xlsx": FileFormat.xlsx, ".parquet": FileFormat.parquet, ".rdb": FileFormat.rdb}
_WRITTEN: Final = (".tsv", ".csv", ".jsonl", ".ndjson", *_BINARY)
_OTHER_WORKBOOKS: Final = (".xls", ".xlsb", ".xlsm", ".ods", ".numbers")


def format_to_read(path: str, form: FileFormat | None, *, has_documents: bool) -> FileFormat:
    """Return the format of an import. An unknown ending means tsv, or jsonl for documents. Raises InvalidRequest."""
    ending = PurePath(path).suffix.lower()
    if form is None and ending in _OTHER_WORKBOOKS:
        raise InvalidRequest(f"zkv reads no {ending} files", advice="save the sheet as an xlsx file")
    return form or _BINARY.get(ending) or FileFormat(format_of(path, Format.jsonl if has_documents else Format.tsv))


def format_to_write(path: str, form: FileFormat | None, *, has_documents: bool) -> FileFormat:
    """Return the format of an export. Raises InvalidRequest if the name promises one that zkv does not write."""
    ending = PurePath(path).suffix.lower()
    if form is None and ending and ending not in _WRITTEN:
        advice = f"end the name with one of {', '.join(_WRITTEN)}, or give --format"
        raise InvalidRequest(f"zkv writes no {ending} files", advice=advice)
    return format_to_read(path, form, has_documents=has_documents)
