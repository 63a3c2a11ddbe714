"""Reads the rows of a csv or JSON file as documents."""

import json
import re
from collections.abc import Iterator
from typing import Any, BinaryIO, Final, NamedTuple

from zkv.errors import InvalidRequest
from zkv.files.formats import Format, Reading, read_lines
from zkv.files.row import ALL_FIELDS, Line

_NUMBER: Final = re.compile(r"-?(?:0|[1-9]\d*)(\.\d+)?([eE][-+]?\d+)?")  # "007" and "+34" are text
_INT64_MAX: Final = 2**63 - 1


class DocumentLine(NamedTuple):
    """A document of a file, or the reason why the line has none."""

    number: int
    document: dict[str, Any]
    fault: str = ""


def read_documents(source: BinaryIO, form: Format, reading: Reading) -> Iterator[DocumentLine]:
    """Yield the documents. The column or field `reading.key` becomes the `_id`. Numbers of csv files become numbers.

    Raises InvalidRequest if the file as a whole cannot be read.
    """
    if form is Format.tsv:
        raise InvalidRequest("documents need named fields", advice="use a csv file with a header, or --format jsonl")
    if reading.header is False:
        raise InvalidRequest("documents need a header for the names of their fields", advice="omit --no-header")
    for line in read_lines(source, form, reading._replace(key=ALL_FIELDS)):
        yield _document(line, form, reading.key)


def _document(line: Line, form: Format, key: str | None) -> DocumentLine:
    from bson import json_util

    if line.fault:
        return DocumentLine(line.number, {}, line.fault)
    try:
        document = json.loads(line.value) if form is Format.csv else json_util.loads(line.value.decode())
    except (ValueError, TypeError, RecursionError) as error:
        return DocumentLine(line.number, {}, f"no valid document: {error}")
    if not isinstance(document, dict):
        return DocumentLine(line.number, {}, "the line is no JSON object")
    if form is Format.csv:
        document = {name: _typed(text) for name, text in document.items()}
    if key is None:
        return DocumentLine(line.number, document)
    if key not in document:
        return DocumentLine(line.number, {}, f"the document has no field `{key}`: {', '.join(document)}")
    return DocumentLine(line.number, {"_id": document.pop(key), **document})


def _typed(text: str) -> str | int | float:
    """A number if the text is one as programs write it."""
    match = _NUMBER.fullmatch(text)
    if match is None:
        return text
    if match[1] or match[2]:
        return float(text)
    return int(text) if abs(int(text)) <= _INT64_MAX else text
