"""The `cjson` table."""

from json import loads
from json.encoder import encode_basestring
from math import isfinite
from typing import Any, Final

from zkv.gateway.redis.replies import RedisError
from zkv.gateway.redis.scripts.libraries.state import LuaState, array_length

_SPARSE_MAX: Final = 10  # a longer array must be half full


class JsonLibrary:
    """JSON as lua-cjson writes it: strings are bytes, and an empty table is an object."""

    def __init__(self, state: LuaState) -> None:
        self._state = state

    def encode(self, value: Any = None) -> bytes:
        """cjson.encode(value)"""
        return self._text(value, 0).encode("latin-1")

    def decode(self, text: bytes) -> Any:
        """cjson.decode(text)"""
        try:
            return self._value(loads(text.decode(errors="surrogateescape"), parse_int=float))
        except (ValueError, RecursionError) as error:
            raise RedisError(f"ERR cjson.decode: {error}") from None

    def _text(self, value: Any, depth: int) -> str:
        match value:
            case None:
                return "null"
            case bool():
                return "true" if value else "false"
            case bytes():
                text = encode_basestring(value.decode("latin-1"))
                return text.replace("/", "\\/").replace("\x7f", "\\u007f")
            case int() | float() if isfinite(value):
                return f"{value:.14g}"
        if self._state.is_null(value):
            return "null"
        if not self._state.is_table(value):
            raise RedisError("ERR Cannot serialise this value: JSON has no such type")
        entries = self._state.entries(value, depth)
        length = array_length(entries)
        if length:
            if length > _SPARSE_MAX and length > 2 * len(entries):
                raise RedisError("ERR Cannot serialise table: excessively sparse array")
            return f"[{','.join([self._text(entries.get(place + 1), depth + 1) for place in range(length)])}]"
        pairs = [f"{self._key(key)}:{self._text(one, depth + 1)}" for key, one in entries.items()]
        return "{" + ",".join(pairs) + "}"

    def _key(self, key: Any) -> str:
        if isinstance(key, bool) or not isinstance(key, bytes | int | float):
            raise RedisError("ERR Cannot serialise table: table key must be a number or string")
        return self._text(key, 0) if isinstance(key, bytes) else f'"{key:.14g}"'

    def _value(self, value: Any) -> Any:
        match value:
            case None:
                return self._state.null
            case str():
                return value.encode(errors="surrogateescape")
            case list():
                return self._state.table([self._value(one) for one in value])
            case dict():
                return self._state.table({self._value(key): self._value(one) for key, one in value.items()})
        return value
