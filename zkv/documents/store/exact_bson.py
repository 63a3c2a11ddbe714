"""Updates and projections of documents whose bytes change by decoding and encoding.

`bson` turns a symbol into a string and undefined into null, drops repeated names and unknown flags of regular
expressions, and sorts the fields of a DBRef. This module decodes such a document with these parts as bytes.
"""

from collections.abc import Callable, Iterator, Mapping
from contextlib import suppress
from typing import Any, Final

from bson.errors import InvalidDocument

from zkv.documents.errors import DocumentError
from zkv.documents.meter import each, tick
from zkv.documents.store.bson_codec import Document, decode, encode
from zkv.documents.values.order import Verbatim

_OBJECT: Final = 3
_ARRAY: Final = 4
_REGEX: Final = 11
# The bytes of a value by its type: always so many, or so many more than its first four say.
_FIXED: Final = {1: 8, 6: 0, 7: 12, 8: 1, 9: 8, 10: 0, 16: 4, 17: 8, 18: 8, 19: 16, 127: 0, 255: 0}
_BESIDE_LENGTH: Final = {2: 4, _OBJECT: 0, _ARRAY: 0, 5: 5, 12: 16, 13: 4, 14: 4, 15: 0}


class _Repeated(str):
    """A name that occurs again later in its object. It equals no other, so paths find the last field, as in queries."""

    __slots__ = ()
    __hash__ = object.__hash__

    def __eq__(self, other: object) -> bool:
        return self is other


class Inexact(Document):
    """A statement or command that has lost something by decoding. `content` has its bytes."""

    def __init__(self, decoded: Document, content: bytes) -> None:
        super().__init__(decoded)
        self.content = content


def with_bytes(decoded: Document, content: bytes) -> Document:
    """Return the decoded document; as `Inexact` if it does not give these bytes again. Raises DocumentError."""
    return decoded if encode(decoded) == content else Inexact(decoded, content)


def exact_result(content: bytes, compute: Callable[[], Mapping[str, Any]]) -> bytes | None:
    """Compute a document again, from results of `decode_exactly`. None: that fails, or gives other values.

    `content` is the result for the decoded values.
    """
    with suppress(DocumentError, InvalidDocument):
        exact = encode_exactly(compute())
        if encode(decode(exact)) == encode(decode(content)):
            return exact
    return None


def decode_exactly(content: bytes) -> Document:
    """Decode valid BSON, so that `encode_exactly` gives the same bytes."""
    elements = list(_elements(content))
    last = {name: place for place, (_, name, _) in enumerate(elements)}
    return {
        name if last[name] == place else _Repeated(name): _value(kind, value)
        for place, (kind, name, value) in enumerate(each(elements))
    }


def encode_exactly(document: Mapping[str, Any]) -> bytes:
    """Encode a document that can have parts from `decode_exactly`. Raises DocumentError."""
    return _document(b"".join([_element(name, value) for name, value in each(document.items())]))


def without_bytes(value: Any) -> Any:
    """Return a part of a result of `decode_exactly` with decoded values. The order of its fields stays."""
    if isinstance(value, dict):
        return {name: without_bytes(part) for name, part in each(value.items())}
    if isinstance(value, list):
        return list(map(without_bytes, each(value)))
    return value.decoded if isinstance(value, Verbatim) else value


def with_id(content: bytes, identifier: object) -> bytes:
    """Return valid BSON without an `_id` with this one as its first field."""
    return _document(_element("_id", identifier) + content[4:-1])


def with_id_first(content: bytes, decoded: Document) -> bytes:
    """Return valid BSON with its `_id` as the first field."""
    if next(reversed(decoded)) == "_id" and encode({"": decoded})[6:-1] == content:  # as some drivers send each one
        own = _element("_id", decoded["_id"])
        return _document(own + content[4 : -1 - len(own)])
    own, others = b"", []
    for kind, name, value in _elements(content):
        element = bytes([kind]) + name.encode() + b"\0" + value
        if name == "_id":
            own = element
        else:
            others.append(element)
    return _document(own + b"".join(others))


def _elements(content: bytes) -> Iterator[tuple[int, str, bytes]]:
    """Yield the type, the name and the value of each field."""
    position = 4
    while kind := content[position]:
        tick()
        start = content.index(0, position + 1) + 1
        if kind == _REGEX:
            end = content.index(0, content.index(0, start) + 1) + 1
        elif kind in _FIXED:
            end = start + _FIXED[kind]
        else:
            end = start + _BESIDE_LENGTH[kind] + int.from_bytes(content[start : start + 4], "little")
        yield kind, content[position + 1 : start - 1].decode(errors="replace"), content[start:end]
        position = end


def _value(kind: int, content: bytes) -> Any:
    if kind == _OBJECT:
        return decode_exactly(content)
    if kind == _ARRAY:
        return [_value(inner, value) for inner, _, value in _elements(content)]
    alone = _document(bytes([kind, 0]) + content)
    decoded = decode(alone)
    return decoded[""] if encode(decoded) == alone else Verbatim(decoded[""], kind, content)


def _element(name: str, value: Any) -> bytes:
    if isinstance(value, Verbatim):
        kind, content = value.kind, value.content
    elif isinstance(value, dict):
        kind, content = _OBJECT, encode_exactly(value)
    elif isinstance(value, list):
        kind, content = _ARRAY, _document(b"".join([_element(str(at), item) for at, item in enumerate(each(value))]))
    else:
        return encode({name[:]: value})[4:-1]
    return bytes([kind]) + name.encode() + b"\0" + content


def _document(elements: bytes) -> bytes:
    return (len(elements) + 5).to_bytes(4, "little") + elements + b"\0"
