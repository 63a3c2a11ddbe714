"""Encodes BSON values as bytes that sort as the values do, for the row keys of documents and index entries."""

import hashlib
import math
import struct
from collections.abc import Callable, Iterable
from contextlib import suppress
from datetime import UTC, datetime, timedelta
from decimal import Decimal
from fractions import Fraction
from itertools import repeat
from typing import Any, Final

from bson import Binary, ObjectId

from zkv.documents.meter import each
from zkv.documents.values import order
from zkv.documents.values.order import SortKey, sort_key

ENCODED_BYTES_MAX = 2_000  # an index entry has a value and an `_id`, and a key has at most 4 KiB
_HASH_BYTES = 16
# An encoded `_id` has at most this size; a longer one is refused. An index stores this much of a value, and a hash in
# place of the rest.
EXACT_BYTES_MAX = ENCODED_BYTES_MAX - _HASH_BYTES

_END = b"\0"  # of an array or object; less than the rank of every type
_RANKS = [bytes([rank]) for rank in range(256)]
_FLIPPED = bytes(255 - byte for byte in range(256))
_DOUBLE = struct.Struct(">d")
_LONG = struct.Struct(">Q")
_EXACT_NUMBER = struct.Struct(">Bdx")  # a rank, a double, and no remainder
_EXACT_INT_MAX = 2**53  # of a double
_SIGN = 1 << 63
_NORMAL_MIN = 2.2250738585072014e-308
_DOUBLE_MAX = 1.7976931348623157e308
_DECIMAL_DIGITS = 34
_DECIMAL_EXPONENT_MIN = -6_176
_FIXED_BYTES = dict.fromkeys((order.MIN_KEY, order.ABSENT, order.NULL, order.MAX_KEY), 0)
_FIXED_BYTES |= {order.OBJECT_ID: 12, order.BOOLEAN: 1, order.DATE: 8, order.TIMESTAMP: 8}


def encode_key(value: object, *, descending: bool = False) -> bytes:
    """Return bytes that compare as `sort_key(value)` does, or the other way round if `descending`.

    No encoded value is the beginning of another, so a sequence of them compares value by value. If a value needs more
    than 1,984 bytes, a hash takes the place of the rest: see `is_exact`.
    """
    if type(value) is int and 0 <= value <= _EXACT_INT_MAX and not descending:  # the usual number, in one step
        return _EXACT_NUMBER.pack(order.NUMBER, -float(value))  # the minus sets the bit that `_sortable` sets
    rank, part = sort_key(value)
    encoded = _RANKS[rank] + _PARTS[rank](part)
    if len(encoded) > EXACT_BYTES_MAX:
        digest = hashlib.blake2b(encoded, digest_size=_HASH_BYTES).digest()
        encoded = encoded[:EXACT_BYTES_MAX] + digest
    return encoded.translate(_FLIPPED) if descending else encoded


def is_exact(encoded: bytes) -> bool:
    """Return whether the encoded value is complete.

    If it is not, it sorts correctly by its first 1,984 bytes only, and its order among equal beginnings is arbitrary.
    """
    return len(encoded) <= EXACT_BYTES_MAX


def encoded_size(key: bytes, *, descending: bool = False) -> int:
    """Return the length of the encoded value with which the key begins, or that of the key if the value is cut off."""
    try:
        return _after_value(key.translate(_FLIPPED) if descending else key, 0)
    except LookupError, ValueError, struct.error:
        return len(key)


def decoded_key(encoded: bytes) -> object:
    """Decode a string, ObjectId, binary value, date or number of up to 15 digits. Other values can give None."""
    rank, content = encoded[0], encoded[1:]
    if rank == order.STRING:
        return content[:-2].replace(b"\0\xff", b"\0").decode(errors="backslashreplace")
    if rank == order.OBJECT_ID:
        return ObjectId(content)
    if rank == order.BINARY:
        return Binary(content[5:], content[4])
    if rank == order.DATE:
        with suppress(OverflowError):
            return datetime(1970, 1, 1, tzinfo=UTC) + timedelta(milliseconds=_LONG.unpack(content)[0] - _SIGN)
    if rank == order.NUMBER:
        below = _double_at(content, 0)
        for double in (below, math.nextafter(below, math.inf)):
            number = Decimal(repr(double).removesuffix(".0"))
            if not content[8] or _number(order.decimal_key(number)[1]) == content:
                return number
    return None


def decoded_double(encoded: bytes, *, descending: bool = False) -> float:
    """Decode the key of a float."""
    return _double_at(encoded.translate(_FLIPPED) if descending else encoded, 1)


def leading_texts(keys: Iterable[bytes], *, descending: bool = False) -> list[str]:
    """Decode the string with which each key begins. A shortened string gives another text."""
    if descending:
        keys = map(bytes.translate, keys, repeat(_FLIPPED))
    return [key[1 : key.find(b"\0\0")].replace(b"\0\xff", b"\0").decode("utf-8", "replace") for key in keys]


def _after_value(key: bytes, at: int) -> int:
    return _after_part(key, key[at], at + 1)


def _after_part(key: bytes, rank: int, at: int) -> int:
    """Return the offset after the encoded value of type `rank` whose content begins at the offset `at`."""
    if rank == order.NUMBER:
        return at + 9 + (_rest_size(key, at) if key[at + 8] else 0)
    if rank in (order.STRING, order.CODE):
        return key.index(b"\0\0", at) + 2
    if rank in (order.REGEX, order.CODE_WITH_SCOPE):
        second = order.STRING if rank == order.REGEX else order.OBJECT
        return _after_part(key, second, _after_part(key, order.STRING, at))
    if rank in (order.OBJECT, order.ARRAY):
        while key[at]:
            at = _after_part(key, key[at], _after_part(key, order.STRING, at + 1) if rank == order.OBJECT else at + 1)
        return at + 1
    return at + (5 + int.from_bytes(key[at : at + 4], "big") if rank == order.BINARY else _FIXED_BYTES[rank])


def _rest_size(key: bytes, at: int) -> int:
    return 9 if _NORMAL_MIN <= abs(_double_at(key, at)) < _DOUBLE_MAX else 17


def _double_at(key: bytes, at: int) -> float:
    """The inverse of `_sortable`."""
    (bits,) = _LONG.unpack_from(key, at)
    return float(_DOUBLE.unpack(_LONG.pack(bits ^ _SIGN if bits & _SIGN else bits ^ (2 * _SIGN - 1)))[0])


def _encode(key: SortKey) -> bytes:
    rank, value = key
    return _RANKS[rank] + _PARTS[rank](value)


def _nothing(_: object) -> bytes:
    return b""


def _string(value: str) -> bytes:
    return value.encode().replace(b"\0", b"\0\xff") + b"\0\0"


def _number(value: Any) -> bytes:
    """Encode a number as the greatest double that is not above it, followed by the remainder if there is one."""
    if value is order.NAN:
        return bytes(9)
    nearest = _nearest_double(value)
    if nearest == value:
        return _sortable(nearest) + b"\0"
    below = nearest if nearest < value else math.nextafter(nearest, -math.inf)
    return _sortable(below) + b"\1" + _rest(value, below)


def _nearest_double(value: int | float | Decimal) -> float:
    try:
        return float(value)
    except OverflowError:
        return math.inf if value > 0 else -math.inf


def _sortable(value: float) -> bytes:
    (bits,) = _LONG.unpack(_DOUBLE.pack(value + 0.0))  # -0.0 becomes 0.0
    return _LONG.pack(_SIGN | bits if not bits & _SIGN else bits ^ (2 * _SIGN - 1))


def _rest(value: int | Decimal, below: float) -> bytes:
    """Return where the number lies between `below` and the next double.

    Two numbers of 34 digits between these doubles are more than 2**-72 of the distance apart. Only Decimal128 has
    numbers next to the doubles of reduced precision and beyond the greatest double.
    """
    if _NORMAL_MIN <= abs(below) < _DOUBLE_MAX:
        start, end = Fraction(below), Fraction(math.nextafter(below, math.inf))
        return int((Fraction(value) - start) / (end - start) * 2**72).to_bytes(9, "big")
    number = Decimal(value)
    _, digits, _ = number.as_tuple()
    coefficient = int("".join(map(str, digits)).lstrip("0").ljust(_DECIMAL_DIGITS, "0"))
    exponent = number.adjusted() - _DECIMAL_EXPONENT_MIN
    encoded = exponent.to_bytes(2, "big") + coefficient.to_bytes(15, "big")
    return encoded if number > 0 else encoded.translate(_FLIPPED)


def _object(fields: tuple[tuple[int, str, Any], ...]) -> bytes:
    parts = [_RANKS[rank] + _string(name) + _PARTS[rank](value) for rank, name, value in each(fields)]
    return b"".join(parts) + _END


def _array(values: tuple[SortKey, ...]) -> bytes:
    return b"".join(map(_encode, each(values))) + _END


def _binary(value: tuple[int, int, bytes]) -> bytes:
    size, subtype, content = value
    return size.to_bytes(4, "big") + subtype.to_bytes(1, "big") + content


def _date(value: int) -> bytes:
    return _LONG.pack(value + _SIGN)


_PARTS: Final[dict[int, Callable[[Any], bytes]]] = {
    order.MIN_KEY: _nothing,
    order.ABSENT: _nothing,
    order.NULL: _nothing,
    order.NUMBER: _number,
    order.STRING: _string,
    order.OBJECT: _object,
    order.ARRAY: _array,
    order.BINARY: _binary,
    order.OBJECT_ID: bytes,
    order.BOOLEAN: lambda value: b"\1" if value else b"\0",
    order.DATE: _date,
    order.TIMESTAMP: lambda value: struct.pack(">II", *value),
    order.REGEX: lambda value: _string(value[0]) + _string(value[1]),
    order.CODE: _string,
    order.CODE_WITH_SCOPE: lambda value: _string(value[0]) + _object(value[1]),
    order.MAX_KEY: _nothing,
}
