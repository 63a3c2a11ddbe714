"""Encodes and decodes rows as tsv: key, TAB, value on each line.

The value is everything after the first TAB, so further TABs, quotes and backslashes need no escape. The escape
character is DLE (0x10), a rare control character: `DLE n` is a newline, `DLE t` a TAB in a key, `DLE DLE` is DLE.
`DLE b` before a key states that the row has exactly these bytes. Rows without it can come from a spreadsheet.
"""

import codecs
import re
from collections.abc import Iterable, Iterator
from io import BufferedReader
from itertools import chain

from zkv import limits
from zkv.errors import InvalidRequest
from zkv.files.csv_layout import has_titles
from zkv.files.encoding import BINARY, require_utf8
from zkv.files.row import (
    EXACT,
    Line,
    Reading,
    check_title,
    long_line,
    long_lines_of,
    needs_mark,
)

_DLE, _NEWLINE, _TAB = b"\x10", b"\n", b"\t"
_ESCAPED = re.compile(rb"\x10(.?)", re.DOTALL)
_UNESCAPED = {b"n": _NEWLINE, b"t": _TAB, _DLE: _DLE}
_INVALID_ESCAPE = "invalid escape: DLE (0x10) needs `n`, `t` or DLE after it"
_QUOTED = re.compile(rb'"(?:[^"]++|"")*+"')


def write_tsv(key: bytes, value: bytes) -> bytes:
    """Encode the row as a tsv line, with newlines, DLE and the key's TABs escaped, but never with the mark `DLE b`."""
    return b"%b\t%b\n" % (_escape(key).replace(_TAB, b"\x10t"), _escape(value))


def write_exact_tsv(key: bytes, value: bytes) -> bytes:
    """Encode the row as a tsv line from which an import restores exactly these bytes.

    The line begins with `DLE b` if it is not UTF-8 text, or if an import could mistake it for spreadsheet output.
    """
    line = write_tsv(key, value)
    is_like_spreadsheet = value.endswith(b"\r") or _has_quotes(key, value, is_windows=False)
    return EXACT + line if is_like_spreadsheet or needs_mark(key, value) else line


def write_long_tsv(key: bytes, parts: Iterable[bytes]) -> Iterator[bytes]:
    """Yield, in chunks, the tsv line of a row whose large value comes in parts. An import restores its exact bytes."""
    yield EXACT + write_tsv(key, b"").removesuffix(_NEWLINE)
    yield from map(_escape, parts)
    yield _NEWLINE


def read_tsv(source: BufferedReader, reading: Reading) -> Iterator[Line]:
    """Yield a Line for each line of a tsv file that is not empty. An invalid line comes with a `fault`.

    Raises InvalidRequest if the file as a whole is ambiguous.
    """
    head, is_exact = source.peek(), reading.encoding == BINARY
    is_windows = not is_exact and _DLE not in head and 0 < head.count(_NEWLINE) == head.count(b"\r\n")
    if not is_exact:
        _check_line_ends(head)
        check_title(head, _TAB, "delete it, or use --encoding binary to import it")
    if is_windows:
        _check_header(head)
    for number, (text, rest) in enumerate(long_lines_of(source), 1):
        is_checked = not is_exact and not text.startswith(EXACT)
        if rest is not None:
            yield _long_row(number, text, _checked_rest(text, rest) if is_checked else rest, is_windows=is_windows)
            continue
        if is_checked:
            require_utf8(number, text)
        line = _row(number, text.removesuffix(_NEWLINE), is_windows=is_windows, is_exact=is_exact)
        if line is not None:
            yield line


def _checked_rest(start: bytes, rest: Iterator[bytes]) -> Iterator[bytes]:
    """Yield the chunks that follow the start of a very long line. Raises ValueError if the line is not UTF-8."""
    decode = codecs.getincrementaldecoder("utf-8")().decode
    try:
        decode(start)
        for chunk in rest:
            decode(chunk)
            yield chunk
        decode(b"", True)
    except UnicodeDecodeError:
        raise ValueError("the line is not UTF-8; use --encoding with the encoding of the file, or binary") from None


def _row(number: int, text: bytes, *, is_windows: bool, is_exact: bool) -> Line | None:
    """Decode one line into key and value, or into a `fault`. Returns None for a blank line, or one of TABs alone.

    With `is_windows`, a final carriage return is removed. Raises InvalidRequest if a field looks quoted by a
    spreadsheet, unless `is_exact` or the line's mark says to keep the bytes.
    """
    is_marked = text.startswith(EXACT)
    text = text.removeprefix(EXACT) if is_marked else text.removesuffix(b"\r") if is_windows else text
    key, tab, value = text.partition(_TAB)
    if not text.strip(_TAB) or (not tab and text.isspace()):
        return None
    is_readable = bool(tab) or len(text) <= limits.KEY_BYTES_MAX
    if is_readable and not is_marked and not is_exact and _has_quotes(key, value, is_windows=is_windows):
        raise InvalidRequest(
            f"line {number} has a field in quotes, as spreadsheets write it",
            advice="use --format csv --delimiter tab to remove the quotes, or --encoding binary to keep them",
        )
    if not tab:
        return Line(number, b"", b"", "no TAB between key and value")
    try:
        return Line(number, _unescape(key), _unescape(value))
    except KeyError:
        return Line(number, b"", b"", _INVALID_ESCAPE)


def _long_row(number: int, text: bytes, rest: Iterator[bytes], *, is_windows: bool) -> Line:
    key, tab, value = text.partition(_TAB)
    line = _row(number, key + tab + b"-", is_windows=False, is_exact=True)
    assert line is not None
    end = b"\r" if is_windows and not key.startswith(EXACT) else b""
    return line if line.fault else long_line(number, line.key, _unescaped_parts(chain([value], rest), end))


def _unescaped_parts(chunks: Iterable[bytes], before_newline: bytes) -> Iterator[bytes]:
    """Unescape the chunks of a large value. Raises ValueError.

    The last two bytes of a chunk are held back, because they can be the line end. So is a DLE whose escape continues in
    the next chunk.
    """
    waiting = b""
    try:
        for chunk in chunks:
            text = waiting + chunk
            ready = text[:-2]
            end = len(ready) - (len(ready) - len(ready.rstrip(_DLE))) % 2
            waiting = text[end:]
            yield _unescape(text[:end])
        yield _unescape(waiting.removesuffix(_NEWLINE).removesuffix(before_newline))
    except KeyError:
        raise ValueError(_INVALID_ESCAPE) from None


def _check_header(head: bytes) -> None:
    """Raises InvalidRequest if the first row has titles of columns."""
    key, _, value = head.partition(b"\r\n")[0].decode(errors="replace").partition("\t")
    if has_titles(key, value):
        raise InvalidRequest(
            f"the first row looks like a header: {key}, {value}",
            advice="use --format csv --delimiter tab --header to skip it, or --no-header to import it",
        )


def _check_line_ends(head: bytes) -> None:
    """Raises InvalidRequest if a carriage return alone ends the lines, as in old files of the Macintosh."""
    rows = head.removesuffix(b"\r").split(b"\r")
    if _NEWLINE not in head and len(rows) > 1 and all(_TAB in row for row in rows):
        raise InvalidRequest(
            "the lines end in a carriage return alone",
            advice="save the file with Windows or Unix line ends, or use --encoding binary to keep the bytes",
        )


def _has_quotes(key: bytes, value: bytes, *, is_windows: bool) -> bool:
    """Whether a field looks as if a spreadsheet had quoted it.

    A quoted value can also be a JSON string. So outside files from Windows, a value with paired quotes counts only if
    it contains a TAB or a doubled quote.
    """
    if not key.startswith(b'"') and not value.startswith(b'"'):
        return False
    if is_windows or _QUOTED.fullmatch(key):
        return True
    if any(field.startswith(b'"') and field.count(b'"') % 2 for field in (key, value)):
        return True  # the field continues in the next line
    return (_TAB in value or b'""' in value[1:-1]) and _QUOTED.fullmatch(value) is not None


def _escape(text: bytes) -> bytes:
    if _DLE in text:
        text = text.replace(_DLE, b"\x10\x10")
    return text.replace(_NEWLINE, b"\x10n") if _NEWLINE in text else text


def _unescape(text: bytes) -> bytes:
    """Replace each DLE escape by the byte that it stands for. Raises KeyError for an invalid escape."""
    return _ESCAPED.sub(lambda match: _UNESCAPED[match[1]], text) if _DLE in text else text
