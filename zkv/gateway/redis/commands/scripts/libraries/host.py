"""What the libraries of a Lua state need from Python: their sources, and helpers for single strings and numbers.

The libraries check the arguments, so a helper raises only MemoryError.
"""

import operator
import re
import sys
from array import array
from collections.abc import Callable
from contextlib import suppress
from functools import partial
from hashlib import sha1
from json import JSONDecoder
from json.encoder import encode_basestring
from pathlib import Path
from typing import Any, Final, cast

import msgpack

_SOURCES: Final = {path.stem.encode(): path.read_bytes() for path in Path(__file__).parent.glob("*.lua")}
_IS_BIG_ENDIAN: Final = sys.byteorder == "big"
_PAIRED_SURROGATES: Final = re.compile(rb"(?is)(?:[^\\]++|\\ud[89ab]..\\ud[c-f]|\\(?!ud[89a-f]).)*+")
_STRING: Final = re.compile(r'(?s)"(?:[^"\\]++|\\.)*+"?')
_read_json: Final = JSONDecoder(strict=False).raw_decode


def library_host(lupa: Any, lua: Any) -> dict[bytes, Any]:
    """The entries of the table `host` from which prelude.lua builds the libraries."""
    with_tables = {b"plain_table": partial(_plain_table, lua), b"escaped_strings": partial(_escaped_strings, lua)}
    return {b"sources": _SOURCES, b"helpers": _HELPERS | with_tables}


def _plain_table(lua: Any, data: bytes) -> Any:
    """Quickly decode MessagePack data that is exactly one array or map.

    Returns None for other data, and for data that cmsgpack could read differently: extensions, keys that are not
    strings, and integers from 2 ** 63 on.
    """
    try:
        value = msgpack.unpackb(data, raw=True, max_ext_len=0, ext_hook=_refuse_extension)
        return lua.table_from(value, recursive=True) if isinstance(value, list | dict) else None
    except ValueError, OverflowError:
        return None


def _refuse_extension(code: int, data: bytes) -> None:
    raise ValueError(code)


def _quoted(text: bytes) -> bytes:
    """Encode a string for JSON. Bytes above 127 stay as they are."""
    return encode_basestring(text.decode("latin-1")).replace("/", "\\/").replace("\x7f", "\\u007f").encode("latin-1")


def _escaped_strings(lua: Any, text: bytes) -> Any:
    """Decode the strings of a JSON text that contain an escape. It stops before the first invalid escape."""
    paired = text[: cast(re.Match[bytes], _PAIRED_SURROGATES.match(text)).end()]
    values: list[bytes] = []
    with suppress(ValueError):
        for one in _STRING.findall(paired.decode(errors="surrogateescape")):
            if "\\" in one:
                values.append(_read_json(one)[0].encode(errors="surrogateescape"))
    return lua.table_from(values)


def _without_escaped_quotes(text: bytes) -> bytes:
    """Mask escaped quotes in JSON, so that each remaining quote begins or ends a string. The length stays."""
    return text.replace(b"\\\\", b"__").replace(b'\\"', b"__")


def _integer_bytes(number: float, size: int, is_big_endian: bool) -> bytes:
    """Convert a Lua number to an unsigned 64-bit integer, and encode its lowest `size` bytes."""
    whole = 0 if number >= 2**64 else int(number) % 2**64 if number >= -(2**63) else 2**63
    return (whole % (1 << 8 * size)).to_bytes(size, "big" if is_big_endian else "little")


def _integer_of(data: bytes, is_big_endian: bool, is_signed: bool) -> float:
    """Decode bytes as an integer, from their lowest 64 bits. Beyond 8 bytes, the place of the sign wraps around."""
    whole = int.from_bytes(data, "big" if is_big_endian else "little") % 2**64
    sign = 1 << (8 * len(data) - 1) % 64
    return float(whole | -sign if is_signed and whole >= sign else whole)


def _float_bytes(number: float | bytes, size: int, is_big_endian: bool) -> bytes:
    """Encode a number as a float of 4 or 8 bytes. Lua passes -0 as text, because lupa would make it the integer 0."""
    data = array("f" if size == 4 else "d", [float(number)]).tobytes()
    return data if is_big_endian == _IS_BIG_ENDIAN else data[::-1]


def _float_of(data: bytes, is_big_endian: bool) -> float:
    return array("f" if len(data) == 4 else "d", data if is_big_endian == _IS_BIG_ENDIAN else data[::-1])[0]


_HELPERS: Final[dict[bytes, Callable[..., object]]] = {
    b"quoted": _quoted,
    b"without_escaped_quotes": _without_escaped_quotes,
    b"integer_bytes": _integer_bytes,
    b"integer_of": _integer_of,
    b"float_bytes": _float_bytes,
    b"float_of": _float_of,
    b"band": operator.and_,
    b"bor": operator.or_,
    b"bxor": operator.xor,
    b"sha1hex": lambda text: sha1(text).hexdigest().encode(),
}
