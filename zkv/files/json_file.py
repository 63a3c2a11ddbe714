"""Encodes and decodes rows as JSON: an object on each line, or an array of objects.

`zkv export` writes {"key": text, "value": text}, or "key_base64" and "value_base64" for invalid UTF-8. With the name of
the key field, the objects can have any fields.
"""

import base64
import binascii
import io
import json
import re
from collections.abc import Iterable, Iterator
from itertools import chain, islice
from typing import Any

import msgspec

from zkv import limits
from zkv.errors import InvalidRequest
from zkv.files.row import ALL_FIELDS, Line, Reading, check_encoding, long_line, long_lines_of

_OBJECT_CHARACTERS_MAX = 8 * limits.VALUE_BYTES_MAX
_DOCUMENT_CHUNKS_MAX = 128 * 1024 * 1024 // limits.PIECE_BYTES  # escapes can make JSON six times as large as BSON
_CHUNK_CHARACTERS = 64 * 1024
_BEFORE_FIRST = re.compile(r"\s*\[\s*")
_BEFORE_NEXT = re.compile(r"\s*(?:,\s*(?!\])|(?=\]))")
_BEFORE_LONG_VALUE, _AFTER_LONG_VALUE = b', "value_base64": "', b'"}'
_FIX = "correct the file"


class _Object(msgspec.Struct, forbid_unknown_fields=True):
    key: str | None = None
    value: str | None = None
    key_base64: str | None = None
    value_base64: str | None = None


_decode_object = msgspec.json.Decoder(_Object).decode
_decode_fields = msgspec.json.Decoder(dict[str, msgspec.Raw]).decode
_scan_value = json.JSONDecoder().raw_decode


def json_field(name: str, data: bytes) -> dict[str, str]:
    """Return a field of a JSON object: `name` with the text, or `name`_base64 if `data` is invalid UTF-8."""
    try:
        return {name: data.decode()}
    except UnicodeDecodeError:
        return {f"{name}_base64": base64.b64encode(data).decode()}


def write_jsonl(key: bytes, value: bytes) -> bytes:
    """Encode the row as a line with a JSON object of `key` and `value`. Invalid UTF-8 is written in base64."""
    return json.dumps(json_field("key", key) | json_field("value", value), ensure_ascii=False).encode() + b"\n"


def write_long_jsonl(key: bytes, parts: Iterable[bytes]) -> Iterator[bytes]:
    """Yield, in chunks, the JSON line of a row whose large value comes in parts. The value is always in base64."""
    yield json.dumps(json_field("key", key), ensure_ascii=False).encode()[:-1] + _BEFORE_LONG_VALUE
    waiting = b""
    for part in parts:
        data = waiting + part
        end = len(data) - len(data) % 3
        waiting = data[end:]
        yield base64.b64encode(data[:end])
    yield base64.b64encode(waiting) + _AFTER_LONG_VALUE + b"\n"


def read_json(source: io.BufferedReader, reading: Reading) -> Iterator[Line]:
    """Yield a Line for each object of a JSON array, or of a file with one object on each line.

    An invalid object gives a Line with a `fault`. Raises InvalidRequest if the objects have other fields than key and
    value and `reading.key` is not set, or if the file is an invalid array or has another encoding.
    """
    is_array = source.peek().lstrip().startswith(b"[")
    objects = (
        ((at, (text, None)) for at, text in _elements(source)) if is_array else enumerate(long_lines_of(source), 1)
    )
    is_first = True
    for number, (text, rest) in objects:
        if not text.strip():
            continue
        try:
            if rest is not None and reading.key is None:
                yield _long_row(number, text, rest)
            elif rest is not None and reading.key == ALL_FIELDS:
                yield _row_of_fields(number, b"".join([text, *islice(rest, _DOCUMENT_CHUNKS_MAX)]), ALL_FIELDS)
            else:
                yield _own_row(number, text) if reading.key is None else _row_of_fields(number, text, reading.key)
        except (ValueError, RecursionError) as error:
            check_encoding(Line(number, text, b""))
            if is_first and reading.key is None:
                _check_fields(text)
            yield Line(number, b"", b"", str(error))
        is_first = False


def _own_row(number: int, text: bytes) -> Line:
    """Decode an object as `zkv export` writes it. Raises ValueError."""
    row = _decode_object(text)
    key = _text_or_base64("key", row.key, row.key_base64)
    return Line(number, key, _text_or_base64("value", row.value, row.value_base64))


def _long_row(number: int, text: bytes, rest: Iterator[bytes]) -> Line:
    """Decode a line of `write_long_jsonl` into a Line whose value comes in parts. Raises ValueError.

    `text` is the beginning of the line, and `rest` yields its further chunks.
    """
    before, found, value = text.partition(_BEFORE_LONG_VALUE)
    if not found:
        raise ValueError("the line is too long; a large value must be the last field, as `value_base64`")
    key = _own_row(number, before + found + _AFTER_LONG_VALUE).key
    return long_line(number, key, _decoded_parts(chain([value], rest)))


def _decoded_parts(chunks: Iterable[bytes]) -> Iterator[bytes]:
    """Decode the chunks of a base64 value. Raises ValueError.

    The last bytes of each chunk are held back, because they can be the end of the JSON object.
    """
    waiting = b""
    for chunk in chunks:
        text = waiting + chunk
        end = max(len(text) // 4 - 2, 0) * 4
        waiting = text[end:]
        yield base64.b64decode(text[:end], validate=True)
    if not waiting.rstrip().endswith(_AFTER_LONG_VALUE):
        raise ValueError("the object does not end after `value_base64`")
    yield base64.b64decode(waiting.rstrip().removesuffix(_AFTER_LONG_VALUE), validate=True)


def _text_or_base64(name: str, text: str | None, encoded: str | None) -> bytes:
    if text is not None and encoded is None:
        return text.encode()
    if text is None and encoded is not None:
        try:
            return base64.b64decode(encoded, validate=True)
        except binascii.Error as error:
            raise ValueError(f"`{name}_base64`: {error}") from error
    raise ValueError(f"an object needs either `{name}` or `{name}_base64`")


def _row_of_fields(number: int, text: bytes, key_field: str) -> Line:
    """Convert a JSON object into a Line whose key is the field `key_field`, and whose value has the other fields.

    With ALL_FIELDS, the value is the whole object. Raises ValueError.
    """
    fields = _decode_fields(text)
    if key_field == ALL_FIELDS:
        return Line(number, b"-", text.strip())
    if key_field not in fields:
        raise ValueError(f"the object has no field `{key_field}`: {', '.join(fields)}")
    key = _key_text(key_field, msgspec.json.decode(fields.pop(key_field)))
    rest = [b"%b: %b" % (json.dumps(name, ensure_ascii=False).encode(), bytes(raw)) for name, raw in fields.items()]
    return Line(number, key.encode(), b"{%b}" % b", ".join(rest))


def _key_text(field: str, value: Any) -> str:  # any JSON value
    """Return the JSON value of the key field as text. Raises ValueError unless it is a string or an integer.

    A wrapper of MongoDB, such as {"$oid": "..."}, is removed first.
    """
    if isinstance(value, dict) and len(value) == 1 and next(iter(value)).startswith("$"):
        (value,) = value.values()
    if isinstance(value, str) or type(value) is int:
        return str(value)
    raise ValueError(f"`{field}` is neither text nor an integer")


def _check_fields(text: bytes) -> None:
    """Raise InvalidRequest, which advises `--key`, if `text` is an object with no field that `zkv export` writes."""
    try:
        fields = _decode_fields(text)
    except (ValueError, RecursionError):
        return
    if not fields.keys() & set(_Object.__struct_fields__):
        raise InvalidRequest(
            f"the objects have the fields {', '.join(fields)}",
            advice="use --key FIELD; the other fields become a JSON object",
        )


def _elements(source: io.BufferedReader) -> Iterator[tuple[int, bytes]]:
    """Yield the line number and the JSON text of each element of an array. Raises InvalidRequest at invalid JSON."""
    array = _Array(io.TextIOWrapper(source, encoding="utf-8", errors="surrogateescape", newline=""))
    element = array.next_element(_BEFORE_FIRST)
    while element is not None:
        yield element
        element = array.next_element(_BEFORE_NEXT)
    array.check_end()


class _Array:
    """Reads a JSON array from a stream, element by element. Only one element and a chunk are in memory at a time.

    Its methods raise InvalidRequest at invalid JSON, because it is unknown where the next element begins.
    """

    def __init__(self, stream: io.TextIOWrapper) -> None:
        self._stream = stream
        self._text = ""
        self._position = 0
        self._line = 1

    def next_element(self, before: re.Pattern[str]) -> tuple[int, bytes] | None:
        """Consume the next element, and return its line number and its text, or None at the end of the array.

        `before` matches what must precede the element: the opening bracket, or a comma.
        """
        while True:
            try:
                start, end = _find_element(self._text, self._position, before)
                break
            except (ValueError, RecursionError) as error:  # perhaps only because the rest was not read yet
                self._read_more(error)
        line = self._line + self._text.count("\n", self._position, start)
        self._line = line + self._text.count("\n", start, end)
        self._position = end
        return (line, self._text[start:end].encode("utf-8", "surrogateescape")) if start < end else None

    def check_end(self) -> None:
        """Raise InvalidRequest if anything but white space follows the closing bracket of the array."""
        rest = self._text[self._position + 1 :]
        while not rest.strip() and (more := self._stream.read(_CHUNK_CHARACTERS)):
            rest = more
        if rest.strip():
            raise InvalidRequest(f"there is more text after the array, which ends in line {self._line}", advice=_FIX)

    def _read_more(self, error: Exception) -> None:
        unread = len(self._text) - self._position
        more = self._stream.read(max(unread, _CHUNK_CHARACTERS)) if unread <= _OBJECT_CHARACTERS_MAX else ""
        if not more:
            reason = error.msg if isinstance(error, json.JSONDecodeError) else str(error)
            raise InvalidRequest(f"the array has invalid JSON after line {self._line}: {reason}", advice=_FIX)
        self._text, self._position = self._text[self._position :] + more, 0


def _find_element(text: str, position: int, before: re.Pattern[str]) -> tuple[int, int]:
    """Return the start and end of the next element; they are equal at the end of the array. Raises ValueError."""
    match = before.match(text, position)
    if match is None or match.end() == len(text):
        raise ValueError("the array does not continue with `,` or `]`")
    start = match.end()
    return (start, start) if text[start] == "]" else (start, _scan_value(text, start)[1])
