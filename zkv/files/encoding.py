"""Reads a file as UTF-8, whatever its encoding."""

import codecs
import io
from typing import BinaryIO, Final

from zkv.errors import InvalidRequest

BINARY: Final = "binary"  # as an encoding: keep the bytes
HEAD_BYTES: Final = 16 * 1024  # enough to recognize the encoding, the delimiter and a header
_BUFFER_BYTES = 4 * HEAD_BYTES  # a head that is converted to UTF-8 fits into it
_MARKS = (
    (codecs.BOM_UTF32_LE, "utf-32"),  # before UTF-16, because it begins with that mark
    (codecs.BOM_UTF32_BE, "utf-32"),
    (codecs.BOM_UTF16_LE, "utf-16"),
    (codecs.BOM_UTF16_BE, "utf-16"),
)


def utf8_source(source: BinaryIO, encoding: str | None) -> io.BufferedReader:
    """Return the file as a UTF-8 stream without a byte order mark. Its `peek` returns the beginning of the file.

    Without an encoding, the byte order mark decides, and bytes that are invalid UTF-8 are kept. With BINARY, all bytes
    are kept, also a mark. Raises InvalidRequest if the encoding is unknown or does not fit.
    """
    head = _head(source)
    if encoding == BINARY:
        return io.BufferedReader(_Utf8(source, head), _BUFFER_BYTES)
    name = _marked_encoding(head) if encoding is None else _checked_name(encoding)
    return io.BufferedReader(_Utf8(source, head, name, skip=codecs.BOM_UTF8), _BUFFER_BYTES)


def _head(source: BinaryIO) -> bytes:
    """Read and return the first bytes of the source, until they contain a line end, reach HEAD_BYTES or end.

    It does not wait for more, because the source can be a slow pipe.
    """
    head = b""
    while len(head) < HEAD_BYTES and b"\n" not in head:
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
    for mark, name in _MARKS:
        if head.startswith(mark) and b"\0" in head:  # binary data can begin like a mark
            return name
    for name in ("utf-16-le", "utf-16-be"):
        if b"\0" in head and _is_text(head, name):
            raise InvalidRequest(
                "the file looks like UTF-16 without a byte order mark",
                advice=f"use --encoding {name}, or --encoding binary to keep the bytes",
            )
    return None


def _is_text(head: bytes, encoding: str) -> bool:
    """Whether the bytes are lines of printable Latin text in this encoding."""
    text = head.decode(encoding, "replace")
    return "\n" in text and max(text) <= "\xff" and text.translate(dict.fromkeys(b"\t\r\n")).isprintable()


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
            raise InvalidRequest(
                f"the file is not {self._encoding}: {error}", advice="use --encoding with the encoding of the file"
            ) from error
