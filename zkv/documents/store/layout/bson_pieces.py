"""Decodes a large BSON document piece by piece, so that other operations can run in between.

One call of the library `bson` takes seconds for millions of small values. A piece is a series of whole fields. This
module only finds the borders of the pieces and calls `tick`; `bson` checks and decodes them.
"""

from collections.abc import Iterator
from struct import Struct, error
from typing import Any, Final, NamedTuple

import bson
from bson import Code, DBRef
from bson.codec_options import CodecOptions
from bson.errors import InvalidBSON

from zkv.documents.meter import tick

WHOLE_BYTES_MAX = 256 * 1024  # a larger document is decoded in pieces
PIECE_BYTES = 16 * 1024
OBJECT_TYPE: Final = 3
ARRAY_TYPE: Final = 4
_REGEX_TYPE: Final = 11
_CODE_TYPE: Final = 13
_SCOPED_CODE_TYPE: Final = 15
_WITH_FIELDS: Final = (OBJECT_TYPE, ARRAY_TYPE, _SCOPED_CODE_TYPE)
# The size of a value by its BSON type: either fixed, or the length in its first four bytes plus a constant.
FIXED_BYTES: Final = {1: 8, 6: 0, 7: 12, 8: 1, 9: 8, 10: 0, 16: 4, 17: 8, 18: 8, 19: 16, 127: 0, 255: 0}
BESIDE_LENGTH: Final = {2: 4, OBJECT_TYPE: 0, ARRAY_TYPE: 0, 5: 5, 12: 16, 13: 4, 14: 4, 15: 0}
_LENGTH: Final = Struct("<I")
_EMPTY_BYTES: Final = 5

Options = CodecOptions[dict[str, Any]]


class _Piece(NamedTuple):
    """The fields between the offsets `start` and `end`.

    If the piece is a single large field with nested fields, `inner` is the offset of its value. Otherwise it is 0.
    """

    start: int
    end: int
    inner: int = 0


def decode_in_pieces(content: bytes, options: Options) -> dict[str, Any]:
    """Decode a document as `bson.decode` does, but let other operations run between pieces. Raises InvalidBSON."""
    try:
        return _fields(content, 0, len(content), options)
    except (error, LookupError, ValueError, RecursionError) as cause:
        raise InvalidBSON(f"a field is damaged, or nested too deeply: {cause}") from None


def survives_decoding(content: bytes, options: Options) -> bool:
    """Whether decoding and encoding surely give this valid BSON again."""
    names = _surviving_names(content, 0, len(content), options)
    return names is not None and ("_id" not in names or next(iter(names)) == "_id")  # `bson` moves it to the front


def enclosed(elements: bytes) -> bytes:
    """Turn encoded fields into a BSON document, by adding the length before them and the null byte after them."""
    return (len(elements) + _EMPTY_BYTES).to_bytes(4, "little") + elements + b"\0"


def value_end(content: bytes, kind: int, start: int) -> int:
    """Return the offset after the value that begins at `start` and has the BSON type `kind`."""
    if kind in FIXED_BYTES:
        return start + FIXED_BYTES[kind]
    if kind == _REGEX_TYPE:
        return content.index(0, content.index(0, start) + 1) + 1
    length: int = _LENGTH.unpack_from(content, start)[0]
    return start + BESIDE_LENGTH[kind] + length


def _pieces(content: bytes, start: int, end: int) -> Iterator[_Piece]:
    """Divide the object or array between the offsets `start` and `end` into pieces of about PIECE_BYTES."""
    last = end - 1
    if end - start < _EMPTY_BYTES or _LENGTH.unpack_from(content, start)[0] != end - start or content[last]:
        raise InvalidBSON("an object or array has an invalid length")
    first = position = start + _LENGTH.size
    while position < last:
        kind, inner = content[position], content.index(0, position + 1) + 1
        after = value_end(content, kind, inner)
        if after > last:
            raise InvalidBSON("a field ends after its object or array")
        if after - first > PIECE_BYTES:
            tick()
            is_divided = after - inner > PIECE_BYTES and kind in _WITH_FIELDS
            if is_divided and first < position:
                yield _Piece(first, position)
            yield _Piece(position, after, inner) if is_divided else _Piece(first, after)
            first = after
        position = after
    if first < last:
        yield _Piece(first, last)


def _fields(content: bytes, start: int, end: int, options: Options) -> dict[str, Any]:
    fields: dict[str, Any] = {}
    for piece in _pieces(content, start, end):
        if piece.inner:
            fields[_name(content, piece)] = _large_value(content, piece, options)
        else:
            fields |= bson.decode(enclosed(content[piece.start : piece.end]), options)
    return fields


def _large_value(content: bytes, field: _Piece, options: Options) -> Any:
    kind = content[field.start]
    if kind == OBJECT_TYPE:
        fields = _fields(content, field.inner, field.end, options)
        if not _is_reference(fields):
            return fields
        return DBRef(fields.pop("$ref"), fields.pop("$id"), fields.pop("$db", None), fields)
    if kind == _SCOPED_CODE_TYPE:
        text_start = field.inner + _LENGTH.size
        scope_start = value_end(content, _CODE_TYPE, text_start)
        (text,) = _items(bytes((_CODE_TYPE, 0)) + content[text_start:scope_start], options)
        return Code(text, _fields(content, scope_start, field.end, options))
    items: list[Any] = []
    for piece in _pieces(content, field.inner, field.end):
        if piece.inner:
            items.append(_large_value(content, piece, options))
        else:
            items += _items(content[piece.start : piece.end], options)
    return items


def _items(elements: bytes, options: Options) -> list[Any]:
    items: list[Any] = bson.decode(enclosed(bytes((ARRAY_TYPE, 0)) + enclosed(elements)), options)[""]
    return items


def _name(content: bytes, field: _Piece) -> str:
    return content[field.start + 1 : field.inner - 1].decode()


def _is_reference(fields: dict[str, Any]) -> bool:
    """Whether `bson` makes a DBRef of this object."""
    return isinstance(fields.get("$ref"), str) and "$id" in fields and isinstance(fields.get("$db"), str | None)


def _surviving_names(content: bytes, start: int, end: int, options: Options) -> dict[str, None] | None:
    """The field names of an object, or None if decoding and encoding can change the object.

    That can happen if a name is repeated, or if a value has a form that `bson` does not keep.
    """
    names: dict[str, None] = {}
    for piece in _pieces(content, start, end):
        if piece.inner:
            own = {_name(content, piece): None}
            is_same = _large_value_survives(content, piece, options)
        else:
            fields = bson.decode(enclosed(content[piece.start : piece.end]), options)
            own, is_same = dict.fromkeys(fields), _encoded(fields, options) == content[piece.start : piece.end]
        if not is_same or not names.keys().isdisjoint(own):
            return None
        names |= own
    return names


def _large_value_survives(content: bytes, field: _Piece, options: Options) -> bool:
    kind = content[field.start]
    if kind != ARRAY_TYPE:
        names = _surviving_names(content, field.inner, field.end, options) if kind == OBJECT_TYPE else None
        return names is not None and "$ref" not in names
    count = 0
    for piece in _pieces(content, field.inner, field.end):
        if piece.inner:
            is_numbered = content[piece.start + 1 : piece.inner - 1] == b"%d" % count
            is_same = is_numbered and _large_value_survives(content, piece, options)
            count += 1
        else:
            elements = content[piece.start : piece.end]
            numbered = {str(place): item for place, item in enumerate(_items(elements, options), count)}
            is_same = _encoded(numbered, options) == elements
            count += len(numbered)
        if not is_same:
            return False
    return True


def _encoded(fields: dict[str, Any], options: Options) -> bytes:
    """Encode the fields in their order, without the length and the final zero of a document."""
    return bson.encode({"": fields}, codec_options=options)[10:-2]
