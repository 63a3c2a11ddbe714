"""Preserves documents whose bytes would change by decoding and encoding.

The library `bson` turns a symbol into a string and undefined into null, drops repeated names and unknown flags of
regular expressions, and sorts the fields of a DBRef. This module decodes such a document to its exact form, in which
these parts keep their bytes.

Code that returns or stores a value of a stored document uses the exact form. Filters and indexes use the ordinary
decoded form.
"""

from collections import Counter
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import suppress
from itertools import chain
from typing import Any, Final

from zkv.documents.errors import DocumentError
from zkv.documents.meter import each, tick
from zkv.documents.store.layout.bson_codec import (
    ARRAY_TYPE,
    OBJECT_TYPE,
    Document,
    Repeated,
    decode,
    element,
    enclosed,
    encode,
    encode_exactly,
    encodes_to,
)
from zkv.documents.store.layout.bson_pieces import value_end
from zkv.documents.values.order import Verbatim

_ITEM_PREFIXES: Final = [b"%c%d\0" % (OBJECT_TYPE, place) for place in range(100)]
TOGETHER_BYTES: Final = 64 * 1024  # of documents that are decoded in one call
_FILTERS: Final = ("$match", "restrictSearchWithMatch")


class Inexact(Document):
    """A decoded statement or command that no longer encodes to the bytes that were sent. `content` has these bytes."""

    def __init__(self, decoded: Document, content: bytes) -> None:
        super().__init__(decoded)
        self.content = content


def with_bytes(decoded: Document, content: bytes) -> Document:
    """Return `decoded`, wrapped as `Inexact` if it does not encode to `content` again. Raises DocumentError."""
    return decoded if encodes_to(decoded, content) else Inexact(decoded, content)


def exact_form(decoded: Document, content: bytes) -> Document:
    """Return `decoded` if it encodes to `content` again, as is usual. Otherwise decode `content` without loss."""
    return decoded if encodes_to(decoded, content) else decode_exactly(content)


def exact_document(content: bytes) -> Document:
    """Decode a stored document without loss. Raises DocumentError."""
    return exact_form(decode(content), content)


def exact_documents(contents: Sequence[bytes]) -> Iterator[Document]:
    """Decode stored documents without loss. Small ones are decoded together, which is several times quicker."""
    for start in range(0, len(contents), len(_ITEM_PREFIXES)):
        some = contents[start : start + len(_ITEM_PREFIXES)]
        if sum(map(len, some)) > TOGETHER_BYTES:
            yield from map(exact_document, each(some))
            continue
        tick()
        together = enclosed(b"".join(chain.from_iterable(zip(_ITEM_PREFIXES, some, strict=False))))
        decoded = decode(together)
        is_exact = encode(decoded) == together and set(map(type, decoded.values())) == {dict}  # no DBRef
        yield from decoded.values() if is_exact else map(exact_document, some)


def with_exact_literals(command: Inexact) -> Document:
    """Return a decoded `aggregate` command in which the literals of expressions keep the bytes that were sent."""
    exact = decode_exactly(command.content)
    return command | {name: _literals(exact[name]) for name in ("pipeline", "let") if name in command}


def exact_result(content: bytes, compute: Callable[[], Mapping[str, Any]]) -> bytes | None:
    """Compute a result again from exact forms, and return its BSON.

    `content` is the result that was computed from the ordinary decoded values, and `compute` repeats that with results
    of `decode_exactly`. Returns None if `compute` fails, or if its result decodes to other values than `content`.
    """
    with suppress(DocumentError):
        exact = encode_exactly(compute())
        if encode(decode(exact)) == encode(decode(content)):
            return exact
    return None


def decode_exactly(content: bytes) -> Document:
    """Decode valid BSON without loss, so that `encode_exactly` gives the same bytes.

    A value that `bson` would change becomes a `Verbatim`, and a field whose name occurs again gets a `Repeated` name.
    """
    elements = list(_elements(content))
    last = {name: place for place, (_, name, _) in enumerate(elements)}
    document: Document = {}
    earlier: Counter[str] = Counter()
    for place, (kind, name, value) in enumerate(each(elements)):
        if last[name] == place:
            document[name] = _value(kind, value)
        else:
            earlier[name] += 1
            document[Repeated(name, earlier[name])] = Verbatim(without_bytes(_value(kind, value)), kind, value)
    return document


def without_bytes(value: Any) -> Any:
    """Replace the `Verbatim` values in a part of an exact form by their decoded values. The order of fields stays."""
    if isinstance(value, dict):
        return {name: without_bytes(part) for name, part in each(value.items())}
    if isinstance(value, list):
        return list(map(without_bytes, each(value)))
    return value.decoded if isinstance(value, Verbatim) else value


def as_decoded[T](value: T) -> T:
    """Convert a value that can have exact parts to what `bson` would decode it to."""
    decoded: T = decode(encode({"": value}))[""]
    return decoded


def with_id(content: bytes, identifier: object) -> bytes:
    """Add `identifier` as the first field `_id` to valid BSON that has no `_id`."""
    return enclosed(element("_id", identifier) + content[4:-1])


def with_id_first(content: bytes, decoded: Document) -> bytes:
    """Move the `_id` of valid BSON to the front, and keep the bytes of all fields."""
    if next(reversed(decoded)) == "_id" and encode({"": decoded})[6:-1] == content:  # as some drivers send each one
        own = element("_id", decoded["_id"])
        return enclosed(own + content[4 : -1 - len(own)])
    own, others = b"", []
    for kind, name, value in _elements(content):
        field = bytes([kind]) + name.encode() + b"\0" + value
        if name == "_id":
            own = field
        else:
            others.append(field)
    return enclosed(own + b"".join(others))


def only_id(content: bytes) -> bytes:
    """Return a BSON document that has only the `_id` field of `content`. Raises DocumentError if there is none."""
    for kind, name, value in _elements(content):
        if name == "_id":
            return enclosed(b"%c_id\0%b" % (kind, value))
    raise DocumentError("the document has no _id")


def single_fields(content: bytes) -> Iterator[tuple[str, bytes]]:
    """Yield the name of each field of valid BSON, and a document with only this field."""
    for kind, name, value in _elements(content):
        yield name, enclosed(b"%c%b\0%b" % (kind, name.encode(), value))


def documents_in(content: bytes, field: str) -> list[bytes] | None:
    """Return the BSON of each document in the array `field` of `content`, or None if it is no array of documents."""
    kind, array = 0, b""
    for own_kind, name, value in _elements(content):
        if name == field:
            kind, array = own_kind, value
    if kind != ARRAY_TYPE:
        return None
    documents = []
    for item_kind, _, item in _elements(array):
        if item_kind != OBJECT_TYPE:
            return None
        documents.append(item)
    return documents


def _literals(spec: Any) -> Any:
    """Convert a part of a pipeline that was decoded without loss to the form that its stages expect.

    Repeated field names are dropped, and filters get ordinary decoded values. The operand of `$literal` is unchanged.
    """
    if isinstance(spec, list):
        return list(map(_literals, each(spec)))
    if not isinstance(spec, dict):
        return spec
    return {
        name: as_decoded(part) if name in _FILTERS else part if name == "$literal" else _literals(part)
        for name, part in each(spec.items())
        if type(name) is not Repeated
    }


def _elements(content: bytes) -> Iterator[tuple[int, str, bytes]]:
    """Yield the type, the name and the value of each field."""
    position = 4
    while kind := content[position]:
        tick()
        start = content.index(0, position + 1) + 1
        end = value_end(content, kind, start)
        yield kind, content[position + 1 : start - 1].decode(errors="replace"), content[start:end]
        position = end


def _value(kind: int, content: bytes) -> Any:
    if kind == OBJECT_TYPE:
        return decode_exactly(content)
    if kind == ARRAY_TYPE:
        return [_value(inner, value) for inner, _, value in _elements(content)]
    alone = enclosed(bytes([kind, 0]) + content)
    decoded = decode(alone)
    return decoded[""] if encode(decoded) == alone else Verbatim(decoded[""], kind, content)
