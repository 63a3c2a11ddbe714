"""Encodes and decodes rows as JSON: an object on each line, or an array of objects.

`zkv export` writes {"key": text, "value": text}, or "key_base64" and "value_base64" for invalid UTF-8. A row with a TTL
also has "expires", a time. With the name of the key field, the objects can have any fields.
"""

import base64
import binascii
import io
import json
import re
from collections.abc import Iterable, Iterator
from datetime import UTC, datetime, timedelta
from itertools import chain, islice
from typing import Annotated, Any

import msgspec

from zkv import limits
from zkv.errors import InvalidRequest
from zkv.files.encoding import BINARY, require_utf8
from zkv.files.json_arrays import elements
from zkv.files.json_field import json_field as json_field
from zkv.files.json_wrappers import NumberedLine, separate_lines, wrapper_advice
from zkv.files.row import ALL_FIELDS, Line, Reading, long_line, long_lines_of

_DOCUMENT_CHUNKS_MAX = 128 * 1024 * 1024 // limits.PIECE_BYTES  # escapes can make JSON six times as large as BSON
_BEFORE_LONG_VALUE, _AFTER_LONG_VALUE = b', "value_base64": "', b'"}'
_LONE_RETURN = re.compile(rb"\}[ \t]*\r\s*\{")  # between two objects of one line
_CONSTANT = re.compile(rb'(?:"(?:[^"\\]++|\\.)*+"|[^"NI]++)*+(NaN|Infinity)')  # outside strings
_EPOCH, _MS = datetime.fromtimestamp(0, UTC), timedelta(milliseconds=1)


class _Object(msgspec.Struct, forbid_unknown_fields=True):
    key: str | None = None
    value: str | None = None
    key_base64: str | None = None
    value_base64: str | None = None
    expires: Annotated[datetime, msgspec.Meta(tz=True)] | None = None


_decode_object = msgspec.json.Decoder(_Object).decode
_decode_fields = msgspec.json.Decoder(dict[str, msgspec.Raw]).decode


def _head(key: bytes, expires_ms: int | None) -> dict[str, str]:
    expires = {} if expires_ms is None else {"expires": (_EPOCH + expires_ms * _MS).isoformat(timespec="milliseconds")}
    return json_field("key", key) | expires


def write_jsonl(key: bytes, value: bytes, expires_ms: int | None = None) -> bytes:
    """Encode the row as a line with a JSON object of `key` and `value`. Invalid UTF-8 is written in base64."""
    return json.dumps(_head(key, expires_ms) | json_field("value", value), ensure_ascii=False).encode() + b"\n"


def write_long_jsonl(key: bytes, parts: Iterable[bytes], expires_ms: int | None = None) -> Iterator[bytes]:
    """Yield, in chunks, the JSON line of a row whose large value comes in parts. The value is always in base64."""
    yield json.dumps(_head(key, expires_ms), ensure_ascii=False).encode()[:-1] + _BEFORE_LONG_VALUE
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
    value and `reading.key` is not set, or if the file is an invalid array or is not UTF-8.
    """
    objects: Iterator[NumberedLine]
    if reading.records is not None or source.peek().lstrip().startswith(b"["):
        objects = ((number, (text, None)) for number, text in elements(source, reading.records))
    else:
        objects = separate_lines(enumerate(long_lines_of(source), 1))
    is_first = True
    for number, (start, further) in objects:
        text, rest = start, further
        if rest is not None and reading.key == ALL_FIELDS:
            text, rest = b"".join([text, *islice(rest, _DOCUMENT_CHUNKS_MAX)]), None
        if rest is None and reading.encoding != BINARY:
            require_utf8(number, text)
        try:
            if rest is not None and reading.key is None:
                yield _long_row(number, text, rest)
            else:
                yield _own_row(number, text) if reading.key is None else _row_of_fields(number, text, reading.key)
        except (ValueError, RecursionError) as error:
            if is_first and reading.key is None:
                _check_fields(text)
            yield Line(number, b"", b"", _fault(text, error, may_wrap=number == 1 and reading.records is None))
        is_first = False


def _fault(text: bytes, error: Exception, *, may_wrap: bool) -> str:
    if _LONE_RETURN.search(text):
        return "the lines end in a carriage return alone; save the file with Windows or Unix line ends"
    if constant := _CONSTANT.match(text):
        name = constant[1].decode()
        return f'{name} is no JSON value: write null, or in a document {{"$numberDouble": "{name}"}}'
    if may_wrap and (advice := wrapper_advice(text)):
        return f"{error}; {advice}"
    return str(error)


def _own_row(number: int, text: bytes) -> Line:
    """Decode an object as `zkv export` writes it. Raises ValueError."""
    row = _decode_object(text)
    key = _text_or_base64("key", row.key, row.key_base64)
    expires_ms = None if row.expires is None else (row.expires - _EPOCH) // _MS
    return Line(number, key, _text_or_base64("value", row.value, row.value_base64), expires_ms=expires_ms)


def _long_row(number: int, text: bytes, rest: Iterator[bytes]) -> Line:
    """Decode a line of `write_long_jsonl` into a Line whose value comes in parts. Raises ValueError.

    `text` is the beginning of the line, and `rest` yields its further chunks.
    """
    before, found, value = text.partition(_BEFORE_LONG_VALUE)
    if not found:
        raise ValueError("the line is too long; a large value must be the last field, as `value_base64`")
    head = _own_row(number, before + found + _AFTER_LONG_VALUE)
    return long_line(number, head.key, _decoded_parts(chain([value], rest)))._replace(expires_ms=head.expires_ms)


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
    except ValueError, RecursionError:
        return
    if not fields.keys() & set(_Object.__struct_fields__) - {"expires"}:
        advice = ["use --key FIELD; the other fields become a JSON object", wrapper_advice(text)]
        raise InvalidRequest(f"the objects have the fields {', '.join(fields)}", advice="; ".join(filter(None, advice)))
