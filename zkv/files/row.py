"""One row of a file, and the options that settle how a file is read."""

import re
from codecs import BOM_UTF8
from collections.abc import Iterator
from typing import IO, Final, NamedTuple

from zkv import limits
from zkv.errors import InvalidRequest
from zkv.files.encoding import is_text

_LINE_MAX = 8 * limits.VALUE_BYTES_MAX  # at most this many bytes or characters of one line are read at once
ALL_FIELDS: Final = ""  # as `Reading.key`: no field is the key
EXACT: Final = b"\x10b"  # before a key: the row has exactly these bytes


class Line(NamedTuple):
    """One row of a file. `fault` is the reason why the line is not a valid row, or an empty string.

    For a very long line, `parts` yields the value and `value` is only a placeholder. Read the parts before the next
    line; that can raise ValueError.
    """

    number: int
    key: bytes
    value: bytes
    fault: str = ""
    parts: Iterator[bytes] | None = None
    expires_ms: int | None = None  # since the epoch


class Reading(NamedTuple):
    """The options that say how to read a file. An option that is None is inferred from the file.

    `encoding` is the name of a codec, or BINARY. `key` names the column or field with the key, and the others become
    the value. If `key` is ALL_FIELDS, all fields become the value, and the row's key has no meaning. `records` names
    the field of a JSON object that has the rows as an array. `fields` names the columns of a csv file.
    """

    encoding: str | None = None
    delimiter: str | None = None
    header: bool | None = None
    key: str | None = None
    records: str | None = None
    fields: tuple[str, ...] | None = None
    skipped_lines: int = 0  # at the beginning of a csv file


def first_chunk(source: IO[str]) -> str:
    """Read the next line, or only its first _LINE_MAX characters, because a line can be larger than memory.

    Returns "" at the end of the file. `further_chunks` reads the rest of a cut line.
    """
    return source.readline(_LINE_MAX)


def further_chunks(source: IO[str], chunk: str) -> Iterator[str]:
    """Yield the remaining chunks of a line. `chunk` is its beginning, as `first_chunk` has returned it."""
    while len(chunk) == _LINE_MAX and chunk[-1] not in "\r\n":
        chunk = first_chunk(source)
        yield chunk


def long_lines_of(source: IO[bytes]) -> Iterator[tuple[bytes, Iterator[bytes] | None]]:
    """Yield each line with None, or for a very long line its first _LINE_MAX bytes with an iterator over the rest.

    What the caller has not read of that rest is skipped before the next line.
    """

    def rest() -> Iterator[bytes]:
        while chunk := source.readline(limits.PIECE_BYTES):
            yield chunk
            if chunk.endswith(b"\n"):
                return

    while line := source.readline(_LINE_MAX):
        further = rest() if len(line) == _LINE_MAX and not line.endswith(b"\n") else None
        yield line, further
        for _ in further or ():
            pass


def long_line(number: int, key: bytes, parts: Iterator[bytes]) -> Line:
    """Return the Line for a row with a large value, which `parts` yields. Its `value` is only a placeholder."""
    return Line(number, key, b"(a large value)", parts=parts)


def check_title(head: bytes, delimiters: bytes, advice: str) -> None:
    """Raise InvalidRequest if the file begins with a title: one field and empty columns, and then an empty row."""
    title = re.match(rb'"?([^%b"\n]+)"?[%b]+\r?\n[%b]*\r?\n' % (delimiters, delimiters, delimiters), head)
    if title is not None:
        text = title[1].decode(errors="backslashreplace")
        raise InvalidRequest(f"the first row looks like a title: {text}", advice=advice)


def needs_mark(key: bytes, value: bytes) -> bool:
    """Whether an import would refuse the row as no text, or take the start of its key for a byte order mark."""
    return key.startswith(BOM_UTF8) or not is_text(key) or not is_text(value)
