"""Codecs: convert the values of tables and queues to bytes and back.

The built-in codecs refuse a value that they would not return as it was given.
"""

import dataclasses
from collections.abc import Callable
from math import isnan
from typing import Any, Final, Generic, Literal, Protocol, TypeAlias, TypeVar, get_origin, runtime_checkable

import msgspec

from zkv.errors import CodecError, InvalidRequest

T = TypeVar("T")


@runtime_checkable
class Codec(Protocol[T]):
    """Converts values to bytes and back. An exception of either method reaches the caller as a CodecError."""

    def encode(self, value: T, /) -> bytes:
        """Return the bytes to store."""

    def decode(self, data: bytes, /) -> T:
        """Return the value of stored bytes."""


AnyCodec: TypeAlias = Literal["bytes", "text", "json", "msgpack"] | type[Any] | Codec[Any]


class ValueCodec(Generic[T]):
    """The codec of the values in one table. Its errors name the table and the key."""

    def __init__(self, table: str, codec: AnyCodec) -> None:
        if not isinstance(table, str):
            raise InvalidRequest(f"the table name must be a str, not {table!r}")
        self._table = table
        self._encode, self._decode = _functions(codec)
        self._reads_counters = codec in ("bytes", "text", "json", int)

    def encode(self, key: bytes | str, value: T) -> bytes:
        """The bytes of the value for this key. Raises CodecError."""
        try:
            return _bytes(self._encode(value))
        except Exception as error:
            raise self._error(key, "encoded", error, "convert the value, or use another codec") from error

    def decode(self, key: bytes | str, data: bytes) -> T:
        """The value of the bytes under this key. Raises CodecError."""
        try:
            value: T = self._decode(data)
        except Exception as error:
            raise self._error(key, "decoded", error, 'read it with the codec that wrote it, or "bytes"') from error
        return value

    def require_counters(self) -> None:
        """Raise InvalidRequest unless the codec reads a decimal integer as that number or as its digits."""
        if not self._reads_counters:
            what = f"increment stores a decimal integer, which this codec of table {self._table} does not read"
            raise InvalidRequest(what, advice='use the codec int, "json", "text" or "bytes"')

    def _error(self, key: bytes | str, verb: str, cause: Exception, advice: str) -> CodecError:
        what = f"the value of key {key!r} in table {self._table} cannot be {verb}: {cause}"
        return CodecError(what, table=self._table, key=key, advice=advice)


_Functions: TypeAlias = tuple[Callable[[Any], bytes], Callable[[bytes], Any]]


def _functions(codec: AnyCodec) -> _Functions:
    if isinstance(codec, str):
        if codec in _NAMED:
            return _NAMED[codec]
    elif isinstance(codec, type) or get_origin(codec) is not None:
        try:
            return _checked("JSON", msgspec.json.encode, msgspec.json.Decoder(codec).decode)
        except (TypeError, NameError) as error:
            raise InvalidRequest(f"{codec!r} cannot be a codec: {error}") from error
    elif isinstance(codec, Codec):
        return codec.encode, codec.decode
    kinds = '"bytes", "text", "json", "msgpack", a type, or an object with `encode` and `decode`'
    raise InvalidRequest(f"a codec is {kinds}, not {codec!r}")


def _checked(name: str, encode: Callable[[Any], bytes], decode: Callable[[bytes], Any]) -> _Functions:
    def encode_exactly(value: object) -> bytes:
        data = encode(value)
        if not _is_same(value, decode(data)):
            examples = "as NaN in JSON, a tuple, a set, or a dict with keys that are no str"
            raise ValueError(f"{name} would return another value for this {type(value).__name__} ({examples})")
        return data

    return encode_exactly, decode


def _is_same(given: Any, decoded: Any) -> bool:
    """Whether the values are equal. NaN equals NaN, and classes without `__eq__` are compared by their fields."""
    if given == decoded:
        return True
    if type(given) is not type(decoded):
        return False
    if isinstance(given, float):
        return isnan(given) and isnan(decoded)
    if isinstance(given, list | tuple):
        return len(given) == len(decoded) and all(map(_is_same, given, decoded))
    if isinstance(given, dict):
        return given.keys() == decoded.keys() and all(_is_same(value, decoded[key]) for key, value in given.items())
    if isinstance(given, msgspec.Struct):
        return _is_same(msgspec.structs.astuple(given), msgspec.structs.astuple(decoded))
    return dataclasses.is_dataclass(given) and all(
        _is_same(getattr(given, field.name), getattr(decoded, field.name)) for field in dataclasses.fields(given)
    )


def _bytes(value: object) -> bytes:
    if not isinstance(value, bytes | bytearray | memoryview):
        raise TypeError(f"expected bytes, got {type(value).__name__}")
    return bytes(value)


def _text(value: object) -> bytes:
    if not isinstance(value, str):
        raise TypeError(f"expected a str, got {type(value).__name__}")
    return value.encode()


_NAMED: Final[dict[str, _Functions]] = {
    "bytes": (_bytes, bytes),
    "text": (_text, bytes.decode),
    "json": _checked("JSON", msgspec.json.encode, msgspec.json.decode),
    "msgpack": _checked("MessagePack", msgspec.msgpack.encode, msgspec.msgpack.decode),
}
