"""The `cmsgpack` table."""

import struct
from array import array
from typing import Any, Final

import msgpack

from zkv.gateway.redis.commands.scripts.libraries.state import LuaState, array_length
from zkv.gateway.redis.protocol.replies import RedisError

_STRING_8: Final = 0xD9  # the type of a string whose length is one byte
_FLOAT_32: Final = 0xCA
_LEVELS: Final = 16  # as in Redis, a deeper table is packed as nil, so a table can contain itself


class MessagePackLibrary:
    """MessagePack as lua-cmsgpack writes it: strings are raw bytes, null is nil, and an empty table is an array."""

    def __init__(self, state: LuaState) -> None:
        self._state = state

    def pack(self, *values: Any) -> bytes:
        """cmsgpack.pack(value, ...)"""
        packer = msgpack.Packer(use_bin_type=False)
        return b"".join([self._packed(packer, value, 0) for value in values])

    def unpack(self, packed: bytes) -> Any:
        """cmsgpack.unpack(packed)"""
        return self._unpacked(packed, len(packed), 0)[1]

    def unpack_one(self, packed: bytes, offset: int = 0) -> Any:
        """cmsgpack.unpack_one(packed, offset): the next offset, or -1 at the end, and a value"""
        return self.unpack_limit(packed, 1, offset)

    def unpack_limit(self, packed: bytes, limit: int, offset: int = 0) -> Any:
        """cmsgpack.unpack_limit(packed, limit, offset)"""
        following, values = self._unpacked(packed, limit, offset)
        return (following, *values)

    def _unpacked(self, packed: bytes, limit: int, offset: int) -> tuple[int, tuple[Any, ...]]:
        unpacker = msgpack.Unpacker(raw=True, strict_map_key=False, max_buffer_size=len(packed) + 1)
        unpacker.feed(packed[offset:])
        values: list[Any] = []
        try:
            while len(values) < limit and offset + unpacker.tell() < len(packed):
                values.append(self._value(unpacker.unpack()))
        except (ValueError, msgpack.UnpackException) as error:
            raise RedisError(f"ERR Bad data format in input. {error}".rstrip()) from None
        end = offset + unpacker.tell()
        return -1 if end >= len(packed) else end, tuple(values)

    def _value(self, value: Any) -> Any:
        if isinstance(value, list | dict):
            return self._state.runtime.table_from(value, recursive=True)
        return value

    def _packed(self, packer: Any, value: Any, depth: int) -> bytes:
        if isinstance(value, (bytes, int, float)):
            return _packed_scalar(packer, value)
        if depth == _LEVELS or not self._state.is_table(value):
            return _packed_scalar(packer, None)
        entries = dict(value.items())
        if array_length(entries) == len(entries):
            header, items = packer.pack_array_header(len(entries)), [entries[key] for key in sorted(entries)]
        else:
            header, items = packer.pack_map_header(len(entries)), [one for pair in entries.items() for one in pair]
        return b"".join([header, *[self._packed(packer, one, depth + 1) for one in items]])


def _packed_scalar(packer: Any, value: bytes | float | None) -> bytes:
    """Strings and floats have the shortest form that holds them."""
    if isinstance(value, bytes) and 32 <= len(value) < 256:
        return bytes([_STRING_8, len(value)]) + value
    if isinstance(value, float) and array("f", [value])[0] == value:
        return struct.pack(">Bf", _FLOAT_32, value)
    return bytes(packer.pack(value))
