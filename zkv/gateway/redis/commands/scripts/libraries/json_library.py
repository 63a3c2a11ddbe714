"""The `cjson` table."""

from json import loads
from json.encoder import encode_basestring
from math import isfinite
from typing import Any, Final

from zkv.gateway.redis.commands.scripts.libraries.state import LuaState, array_length
from zkv.gateway.redis.protocol.replies import RedisError

_DEPTH: Final = 1_000
_INT_MAX: Final = 2**31 - 1
_DEFAULTS: Final[dict[str, Any]] = {
    "encode_depth": _DEPTH,
    "decode_depth": _DEPTH,
    "precision": 14,
    "encodes_invalid": False,
    "decodes_invalid": True,
    "converts_sparse": False,
    "sparse_ratio": 2,  # an array is sparse if it is so many times longer than its number of items,
    "sparse_length": 10,  # and longer than this
}
_SWITCH: Final[dict[object, object]] = {True: True, False: False, b"on": True, b"off": False}


class JsonLibrary:
    """JSON as lua-cjson writes it: strings are bytes, and an empty table is an object.

    `settings`: those that the running script has changed. The caller clears them, so no later script sees them.
    """

    def __init__(self, state: LuaState, settings: dict[str, Any]) -> None:
        self._state = state
        self._changed = settings
        self._settings = _DEFAULTS

    def encode(self, value: Any = None) -> bytes:
        """cjson.encode(value)"""
        self._settings = _DEFAULTS | self._changed
        return self._text(value, 1).encode("latin-1")

    def decode(self, text: bytes) -> Any:
        """cjson.decode(text)"""
        self._settings = _DEFAULTS | self._changed
        constant = None if self._settings["decodes_invalid"] else _refuse_constant
        try:
            value = loads(text.decode(errors="surrogateescape"), parse_int=float, parse_constant=constant)
            return self._value(value, 1)
        except (ValueError, RecursionError) as error:
            raise RedisError(f"ERR cjson.decode: {error}") from None

    def encode_max_depth(self, depth: Any = None) -> Any:
        """cjson.encode_max_depth([depth])"""
        return self._number("encode_depth", depth, 1, _INT_MAX)

    def decode_max_depth(self, depth: Any = None) -> Any:
        """cjson.decode_max_depth([depth])"""
        return self._number("decode_depth", depth, 1, _INT_MAX)

    def encode_number_precision(self, digits: Any = None) -> Any:
        """cjson.encode_number_precision([digits])"""
        return self._number("precision", digits, 1, 14)

    def encode_invalid_numbers(self, choice: Any = None) -> Any:
        """cjson.encode_invalid_numbers([true | false | "null"])"""
        return self._choice("encodes_invalid", choice, _SWITCH | {b"null": b"null"})

    def decode_invalid_numbers(self, choice: Any = None) -> Any:
        """cjson.decode_invalid_numbers([true | false])"""
        return self._choice("decodes_invalid", choice, _SWITCH)

    def encode_sparse_array(self, converts: Any = None, ratio: Any = None, length: Any = None) -> Any:
        """cjson.encode_sparse_array([convert [, ratio [, safe]]])"""
        return (
            self._choice("converts_sparse", converts, _SWITCH),
            self._number("sparse_ratio", ratio, 0, _INT_MAX),
            self._number("sparse_length", length, 0, _INT_MAX),
        )

    def encode_keep_buffer(self, choice: Any = None) -> bool:
        """cjson.encode_keep_buffer([false])"""
        if choice not in (None, False, b"off"):
            raise RedisError("ERR cjson.encode_keep_buffer: zkv keeps no buffer, so only false is accepted")
        return False

    def _number(self, name: str, given: Any, lowest: int, highest: int) -> Any:
        if given is not None:
            if type(given) not in (int, float) or not lowest <= given <= highest:
                raise RedisError(f"ERR bad argument to cjson (expected integer between {lowest} and {highest})")
            self._changed[name] = int(given)
        return self._changed.get(name, _DEFAULTS[name])

    def _choice(self, name: str, given: Any, choices: dict[object, object]) -> Any:
        if given is not None:
            if type(given) not in (bool, bytes) or given not in choices:
                raise RedisError("ERR bad argument to cjson (invalid option)")
            self._changed[name] = choices[given]
        return self._changed.get(name, _DEFAULTS[name])

    def _text(self, value: Any, depth: int) -> str:
        match value:
            case None:
                return "null"
            case bool():
                return "true" if value else "false"
            case bytes():
                text = encode_basestring(value.decode("latin-1"))
                return text.replace("/", "\\/").replace("\x7f", "\\u007f")
            case int() | float():
                return self._number_text(value)
        if self._state.is_null(value):
            return "null"
        if not self._state.is_table(value):
            raise RedisError("ERR Cannot serialise this value: JSON has no such type")
        if depth > self._settings["encode_depth"]:
            raise RedisError(f"ERR Cannot serialise, excessive nesting ({depth})")
        entries = dict(value.items())
        length = array_length(entries)
        if length and not self._is_sparse(length, len(entries)):
            return f"[{','.join([self._text(entries.get(place + 1), depth + 1) for place in range(length)])}]"
        pairs = [f"{self._key(key)}:{self._text(one, depth + 1)}" for key, one in entries.items()]
        return "{" + ",".join(pairs) + "}"

    def _number_text(self, number: float) -> str:
        if isfinite(number) or self._settings["encodes_invalid"] is True:
            return f"{number:.{self._settings['precision']}g}"
        if not self._settings["encodes_invalid"]:
            raise RedisError("ERR Cannot serialise number: must not be NaN or Inf")
        return "null"

    def _is_sparse(self, length: int, items: int) -> bool:
        ratio = self._settings["sparse_ratio"]
        is_sparse = bool(ratio and length > max(ratio * items, self._settings["sparse_length"]))
        if is_sparse and not self._settings["converts_sparse"]:
            raise RedisError("ERR Cannot serialise table: excessively sparse array")
        return is_sparse

    def _key(self, key: Any) -> str:
        if isinstance(key, bool) or not isinstance(key, bytes | int | float):
            raise RedisError("ERR Cannot serialise table: table key must be a number or string")
        return self._text(key, 0) if isinstance(key, bytes) else f'"{self._number_text(key)}"'

    def _value(self, value: Any, depth: int) -> Any:
        match value:
            case None:
                return self._state.null
            case str():
                return value.encode(errors="surrogateescape")
            case list() | dict() if depth > self._settings["decode_depth"]:
                raise ValueError(f"Found too many nested data structures ({depth})")
            case list():
                return self._state.table([self._value(one, depth + 1) for one in value])
            case dict():
                pairs = {self._value(key, depth): self._value(one, depth + 1) for key, one in value.items()}
                return self._state.table(pairs)
        return value


def _refuse_constant(text: str) -> float:
    raise ValueError(f"invalid number {text}")
