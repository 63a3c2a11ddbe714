"""Reads a file as UTF-8, or in the encoding that its byte order mark or an option names."""

import codecs
import io
import re
from typing import BinaryIO, Final

from zkv.errors import InvalidRequest

BINARY: Final = "binary"  # as an encoding: keep the bytes
HEAD_BYTES: Final = 16 * 1024  # enough to recognize the delimiter and a header
_BUFFER_BYTES = 4 * HEAD_BYTES  # a head that is converted to UTF-8 fits into it
_MARKS = (
    (codecs.BOM_UTF32_LE, "utf-32"),  # before UTF-16, because it begins with that mark
    (codecs.BOM_UTF32_BE, "utf-32"),
    (codecs.BOM_UTF16_LE, "utf-16"),
    (codecs.BOM_UTF16_BE, "utf-16"),
)
_EXPORTED_BYTES = re.compile(rb"\"?\x10[b']")  # the mark of an exported row that is not text
_ADVICE: Final = (
    "use --encoding with the encoding of the file, such as cp1252 for Western text from Windows, utf-16-le or "
    "utf-16-be; or --encoding binary to keep the bytes, as of an export"
)


def utf8_source(source: BinaryIO, encoding: str | None, skipped_lines: int = 0) -> io.BufferedReader:
    """Return the file as a UTF-8 stream without a byte order mark. Its `peek` returns the beginning of the file.

    Without an encoding, the byte order mark decides. UTF-8 is passed on unchecked, because an export can have marked
    rows of any bytes; the readers call `require_utf8` for the other rows. With BINARY, all bytes are kept, also a byte
    order mark. Raises InvalidRequest if the encoding is unknown or does not fit.
    """
    head = _head(source, skipped_lines + 1)
    if encoding == BINARY:
        return io.BufferedReader(_Utf8(source, head), _BUFFER_BYTES)
    name = _marked_encoding(head) if encoding is None else _checked_name(encoding)
    return io.BufferedReader(_Utf8(source, head, name, skip=codecs.BOM_UTF8), _BUFFER_BYTES)


def require_utf8(number: int, row: bytes) -> None:
    """Raise InvalidRequest, which names `--encoding`, unless the row in line `number` is UTF-8."""
    try:
        row.decode()
    except UnicodeDecodeError as error:
        raise InvalidRequest(f"line {number} is not UTF-8 (byte 0x{row[error.start]:02x})", advice=_ADVICE) from error


def is_text(data: bytes) -> bool:
    """Whether the bytes are UTF-8 without NUL. An export marks each row that has other bytes."""
    try:
        return "\0" not in data.decode()
    except UnicodeDecodeError:
        return False


def _head(source: BinaryIO, lines: int) -> bytes:
    """Read and return the first bytes of the source, until they have so many lines, reach HEAD_BYTES or end.

    It does not wait for more, because the source can be a slow pipe.
    """
    head = b""
    while len(head) < HEAD_BYTES and head.count(b"\n") < lines:
        chunk = source.read1(HEAD_BYTES - len(head))  # type: ignore[attr-defined]  # every buffered stream has it
        if not chunk:
            break
        head += chunk
    return head


def _checked_name(encoding: str) -> str:
    try:
        " ".encode(encoding)
    except LookupError as error:
        raise InvalidRequest(
            f"there is no encoding {encoding!r}", advice="use one such as utf-8, utf-16, cp1252 or binary"
        ) from error
    return encoding


def _marked_encoding(head: bytes) -> str | None:
    """Return the encoding that the byte order mark names, or None for UTF-8.

    Raises InvalidRequest if the first line has a NUL: UTF-16 without a mark would often pass as valid UTF-8.
    """
    for mark, name in _MARKS:
        if head.startswith(mark):
            return name
    first = head.removeprefix(codecs.BOM_UTF8).partition(b"\n")[0]
    if b"\0" in first and not _EXPORTED_BYTES.match(first):
        raise InvalidRequest("line 1 is not UTF-8 text (byte 0x00)", advice=_ADVICE)
    return None


class _Utf8(io.RawIOBase):
    """Converts a source to UTF-8 while it is read.

    `head` has the bytes that were already read from the source. With `encoding` None, the bytes are kept. The prefix
    `skip` is omitted.
    """

    def __init__(self, source: BinaryIO, head: bytes, encoding: str | None = None, skip: bytes = b"") -> None:
        self._source = source
        self._encoding = encoding
        self._decoder = None if encoding is None else codecs.getincrementaldecoder(encoding)()
        self._is_finished = False
        self._converted = memoryview(self._convert(head).removeprefix(skip))

    def readable(self) -> bool:
        return True

    def readinto(self, buffer: memoryview) -> int:  # type: ignore[override]  # the caller is a BufferedReader
        while not self._converted and not self._is_finished:
            chunk = self._source.read1(HEAD_BYTES)  # type: ignore[attr-defined]  # as above
            self._is_finished = not chunk
            self._converted = memoryview(self._convert(chunk))
        count = min(len(buffer), len(self._converted))
        buffer[:count] = self._converted[:count]
        self._converted = self._converted[count:]
        return count

    def _convert(self, chunk: bytes) -> bytes:
        if self._decoder is None:
            return chunk
        try:
            return self._decoder.decode(chunk, final=self._is_finished).encode()
        except UnicodeError as error:
            raise InvalidRequest(f"the file is not {self._encoding}: {error}", advice=_ADVICE) from error
