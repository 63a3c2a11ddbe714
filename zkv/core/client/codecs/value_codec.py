"""Codecs: convert the values of tables and queues to bytes and back.

The built-in codecs return a value as it was given, if necessary by its `notes`, or else refuse it.
"""

from collections.abc import Callable
from functools import cache, lru_cache, partial
from inspect import Parameter
from math import isfinite
from types import UnionType
from typing import Any, Final, Literal, Protocol, TypeAlias, runtime_checkable

import msgspec

from zkv.core.client.codecs.diagnosis import ENCODING_ERRORS, changed_part, kind_of, refused_part
from zkv.core.client.codecs.hooks import as_extension, from_extension
from zkv.core.client.codecs.noted_values import END, Noted, joined, split
from zkv.core.client.codecs.notes import Losses, admits_any, restored
from zkv.core.client.codecs.object_state import parts_of
from zkv.core.client.codecs.shortcuts import Comparison
from zkv.core.client.codecs.types import is_type, json_functions
from zkv.core.client.codecs.validation import reachable
from zkv.errors import CodecError, InvalidRequest


@runtime_checkable
class Codec[T](Protocol):
    """Converts values to bytes and back. An exception of either method reaches the caller as a CodecError."""

    def encode(self, value: T, /) -> bytes:
        """Return the bytes to store."""

    def decode(self, data: bytes, /) -> T:
        """Return the value of stored bytes."""


AnyCodec: TypeAlias = Literal["bytes", "text", "json", "msgpack"] | type[Any] | UnionType | Codec[Any]
_Functions: TypeAlias = tuple[Callable[[Any, bool], bytes], Callable[[bytes], Any]]  # see `ValueCodec`
_IS_EXACT: Final = {one: Comparison(is_exact=True, keeps_unset=one).is_surely_equal for one in (False, True)}


class _Refused(ValueError):
    """A built-in codec refuses a value. The message names the type."""


class ValueCodec[T]:
    """The codec of the values in one table. Its errors name the table and the key."""

    def __init__(self, table: str, codec: AnyCodec) -> None:
        if not isinstance(table, str):
            raise InvalidRequest(f"the table name must be a str, not {table!r}")
        self._table = table
        self.given = codec
        self._encode, self._decode = _functions(codec)
        self._other_codec = 'give codec="json"' if codec in ("bytes", "text") else "use another codec"
        self._reads_counters = codec in ("bytes", "text", "json", int)

    def encode(self, key: bytes | str, value: T, *, keeps_unset: bool = False) -> bytes:
        """Encode `value` as bytes. A failure raises CodecError; `key` only serves to name the row in that error.

        The result can be `Noted`. With `keeps_unset`, a pydantic model remembers which fields were set.
        """
        try:
            data = self._encode(value, keeps_unset)
            if type(data) is not Noted:
                return data if type(data) is bytes else _bytes(data)
        except Exception as error:
            cause = (
                str(error) if isinstance(error, _Refused) else f"{error} (the type of the value is {kind_of(value)})"
            )
            raise self._error(key, "encoded", cause, f"convert the value, or {self._other_codec}") from error
        if isinstance(data.old, CodecError):
            data.old.table, data.old.key = self._table, key
        return data

    def decode(self, key: bytes | str, data: bytes) -> T:
        """Decode the stored `data`. A failure raises CodecError; `key` only serves to name the row in that error."""
        try:
            value: T = self._decode(data)
        except Exception as error:
            raise self._error(key, "decoded", str(error), 'read it with the codec that wrote it, or "bytes"') from error
        return value

    def require_counters(self) -> None:
        """Raise InvalidRequest unless the codec reads a decimal integer as that number or as its digits."""
        if not self._reads_counters:
            what = f"increment stores a decimal integer, which this codec of table {self._table} does not read"
            raise InvalidRequest(what, advice='use the codec int, "json", "text" or "bytes"')

    def _error(self, key: bytes | str, verb: str, cause: str, advice: str) -> CodecError:
        what = f"the value of key {key!r} in table {self._table} cannot be {verb}: {cause}"
        return CodecError(what, table=self._table, key=key, advice=advice)


def codec_for(annotation: Any) -> AnyCodec:
    """Return the codec for the values of an annotated parameter or result. One that names no type gives "json"."""
    if annotation in (Parameter.empty, Any, object):
        return "json"
    codec: AnyCodec = "bytes" if annotation is bytes else annotation
    return codec


def _functions(codec: AnyCodec) -> _Functions:
    if isinstance(codec, str):
        if codec in _NAMED:
            return _NAMED[codec]
    elif is_type(codec):
        try:
            return _of_class(codec) if isinstance(codec, type) else _of_type(codec)
        except (TypeError, NameError) as error:
            advice = "use a dataclass, a pydantic model, or an object (not a class) with `encode` and `decode`"
            raise InvalidRequest(f"{codec!r} cannot be a codec: {error}", advice=advice) from error
    elif isinstance(codec, Codec) and all(map(callable, (codec.encode, codec.decode))):
        return lambda value, _keeps_unset: codec.encode(value), codec.decode
    kinds = '"bytes", "text", "json", "msgpack", a type, or an object with `encode` and `decode`'
    raise InvalidRequest(f"a codec is {kinds}, not {codec!r}")


def _of_type(kind: object) -> _Functions:
    is_open = admits_any(kind)

    @cache
    def with_names() -> _Functions:
        return _checked("JSON", *json_functions(kind, names_floats=True), is_open=is_open)

    def encode_with_names(value: object, keeps_unset: bool) -> bytes:
        plain, notes = split(with_names()[0](value, keeps_unset))
        old = CodecError(f"JSON cannot hold the infinity or NaN in this {kind_of(value)}")
        return Noted.of(joined(plain, notes or b"{}"), old)

    return _checked("JSON", *json_functions(kind), is_open=is_open, if_not_finite=encode_with_names)


def _is_finite(value: object) -> bool:
    parts = reachable(value, lambda one: [part for _, part in parts_of(one)])
    return all(isfinite(one) for one in parts if isinstance(one, float))


_of_class: Final[Callable[[Any], _Functions]] = lru_cache(256)(_of_type)  # some programs make a handle for each call


def _checked(
    name: str,
    encode: Callable[[Any], bytes],
    decode: Callable[[bytes], Any],
    *,
    is_open: bool,
    if_not_finite: Callable[[Any, bool], bytes] | None = None,
) -> _Functions:
    def encode_exactly(value: object, keeps_unset: bool) -> bytes:
        try:
            data = encode(value)
        except RecursionError as error:
            raise _Refused(
                f"{name} cannot hold value ({kind_of(value)}): it is too deep, or contains itself"
            ) from error
        except ENCODING_ERRORS as error:
            raise _Refused(f"{name} cannot hold {refused_part(value, encode)}: {error}") from error
        try:
            decoded = decode(data)
            if _IS_EXACT[keeps_unset](value, decoded):
                return data
            return with_notes(value, data, decoded, keeps_unset)
        except (msgspec.ValidationError, _Refused) as error:
            if if_not_finite is not None and not _is_finite(value):
                return if_not_finite(value, keeps_unset)
            if isinstance(error, _Refused):
                raise
            raise _Refused(f"this {kind_of(value)} could not be read back: {error}") from error

    def with_notes(value: object, data: bytes, decoded: object, keeps_unset: bool) -> bytes:
        lost = Losses(value, decoded, keeps_unset=keeps_unset)
        refusal = changed_part(value, decoded) if lost.needs_notes else ""
        decoded = restored(decoded, lost.notes, is_open)
        if change := changed_part(value, decoded) or next(iter(lost.others), ""):
            raise _Refused(f"{name} would return {change}")
        if lost.attributes:  # one that differs between two reads belongs to its instance, such as a trace id
            again = restored(decode(data), lost.notes, is_open)
            changed, varying = (Losses(one, decoded, keeps_unset=False).attributes for one in (value, again))
            if place := next((one for one in changed if one not in varying), ""):
                advice = "make it a field or a `cached_property`, or reset it"
                raise _Refused(f"{name} does not hold the attribute {place}, which would return changed ({advice})")
        if not lost.notes:
            return data
        old = CodecError(f"{name} would return {refusal}") if refusal else data
        return Noted.of(joined(data, msgspec.json.encode(lost.notes)), old)

    def decode_exactly(data: bytes) -> Any:
        if not data.endswith(END):
            return decode(data)
        plain, notes = split(data)
        try:
            value = decode(plain)
        except msgspec.DecodeError as error:
            if isinstance(error, msgspec.ValidationError):
                raise
            return decode(data)  # the last bytes within a value of MessagePack only look like notes
        return restored(value, msgspec.json.decode(notes), is_open)

    return encode_exactly, decode_exactly


def _bytes(value: object, _keeps_unset: bool = False) -> bytes:
    if not isinstance(value, bytes | bytearray | memoryview):
        raise _Refused(f"expected bytes, got {type(value).__name__}")
    return bytes(value)


def _text(value: object, _keeps_unset: bool) -> bytes:
    if not isinstance(value, str):
        raise _Refused(f"expected a str, got {type(value).__name__}")
    return str.encode(value)


_NAMED: Final[dict[str, _Functions]] = {
    "bytes": (_bytes, bytes),
    "text": (_text, bytes.decode),
    "json": _of_type(Any),
    "msgpack": _checked(
        "MessagePack",
        partial(msgspec.msgpack.encode, enc_hook=as_extension),
        msgspec.msgpack.Decoder(ext_hook=from_extension).decode,
        is_open=True,
    ),
}
