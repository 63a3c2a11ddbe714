"""The `struct` table: packs values into bytes, with the formats of the Lua library of that name."""

import re
import struct
from collections.abc import Iterator
from typing import Any, Final, NamedTuple

from zkv.gateway.redis.protocol.replies import RedisError

_OPTION: Final = re.compile(rb"([<>! xbBhHlLTiIfdsc])(\d*)")
_SIZES: Final = {"b": 1, "h": 2, "l": 8, "t": 8, "f": 4, "d": 8, "x": 1}


class _Item(NamedTuple):
    """One value of a format. `size` 0: it depends on the value."""

    kind: str
    size: int
    order: Any  # "little" or "big"


def _items(form: bytes) -> Iterator[_Item]:
    order, place = "little", 0
    while place < len(form):
        option = _OPTION.match(form, place)
        if option is None:
            raise RedisError(f"ERR invalid format option '{chr(form[place])}'")
        place = option.end()
        kind, count = option[1].decode(), int(option[2] or 0)
        if kind in "<>":
            order = "little" if kind == "<" else "big"
        elif kind == "!" and count > 1:
            raise RedisError("ERR struct: zkv has no alignment; write the padding as x")
        elif kind in "iI" and count > 32:
            raise RedisError("ERR integral size 32 is the maximum of struct")
        elif kind == "c":
            yield _Item("c", count if option[2] else 1, order)
        elif kind not in "! ":
            yield _Item(kind, (count or 4) if kind in "iI" else _SIZES.get(kind.lower(), 0), order)


class StructLibrary:
    """`format`: bytes with one option for each value."""

    def pack(self, form: bytes, *values: Any) -> bytes:
        """struct.pack(format, value, ...)"""
        left = iter(values)
        try:
            return b"".join([b"\0" if item.kind == "x" else _packed(item, next(left)) for item in _items(form)])
        except (StopIteration, RuntimeError):
            raise RedisError("ERR struct.pack: too few values for the format") from None

    def size(self, form: bytes) -> int:
        """struct.size(format)"""
        items = list(_items(form))
        if not all(item.size for item in items):
            raise RedisError("ERR variable-size format in struct.size")
        return sum([item.size for item in items])

    def unpack(self, form: bytes, data: bytes, position: int = 1) -> Any:
        """struct.unpack(format, data, position): the values, and the position after them"""
        place, values = int(position) - 1, list[Any]()
        for item in _items(form):
            size = item.size
            if item.kind == "s":
                size = data.find(b"\0", place) - place + 1
            elif item.kind == "c" and not size:
                size = int(values.pop())  # the value before is the length
            if size < 0 or place < 0 or place + size > len(data) or (item.kind == "s" and not size):
                raise RedisError("ERR data string too short")
            if item.kind != "x":
                values.append(_unpacked(item, data[place : place + size]))
            place += size
        return (*values, place + 1)


def _float_format(item: _Item) -> struct.Struct:
    return struct.Struct(("<" if item.order == "little" else ">") + item.kind)


def _packed(item: _Item, value: Any) -> bytes:
    if item.kind == "s":
        return bytes(value) + b"\0"
    if item.kind == "c":
        if len(value) < item.size:
            raise RedisError("ERR string too short")
        return bytes(value[: item.size or None])
    if item.kind in "fd":
        return _float_format(item).pack(value)
    whole: int = int(value) % 256**item.size
    return whole.to_bytes(item.size, item.order)


def _unpacked(item: _Item, data: bytes) -> Any:
    if item.kind == "s":
        return data[:-1]
    if item.kind == "c":
        return data
    if item.kind in "fd":
        return _float_format(item).unpack(data)[0]
    return int.from_bytes(data, item.order, signed=item.kind.islower())
