"""The strings into which Redis packs small collections. The readers return numbers as text, and raise Damaged.

An element of a listpack repeats its size at its end, with 7 bits in each byte. For the three sizes that fill their
bytes exactly, servers before Redis 8.8 and Valkey 9.1 put a zero byte in front. Each server aborts when it meets the
form of the others, and such an element has no other encoding. zkv reads both forms, and writes the newer one.
"""

import struct
from collections.abc import Sequence
from typing import Final

from zkv.documents.meter import each, tick
from zkv.gateway.redis.model.rdb.strings import Damaged, Reader

BORDER_LENGTHS: Final = frozenset([2**bits - 1 - 5 for bits in (14, 21, 28)])  # of the strings that have two forms
_END: Final = 255
_UNCOUNTED: Final = 65_535
_TICK_BYTES: Final = 1_024
_SMALL: Final = [b"%d" % number for number in range(128)]
_LISTPACK_NUMBERS: Final = {0xF1: 2, 0xF2: 3, 0xF3: 4, 0xF4: 8}  # the bytes of a number, by its code
_ZIPLIST_NUMBERS: Final = {0xC0: 2, 0xD0: 4, 0xE0: 8, 0xF0: 3, 0xFE: 1}
_INTSET_FORMATS: Final = {2: "h", 4: "i", 8: "q"}


def read_listpack(data: bytes) -> list[bytes]:
    """The elements of a listpack, of Redis 7 and later and of all streams."""
    items: list[bytes] = []
    at, end = 6, len(data) - 1
    try:
        while at < end:
            tick()
            at = _read_elements(data, at, min(at + _TICK_BYTES, end), items)
    except IndexError, KeyError:
        at = -1
    if at != end or not _is_whole(data, data[4:6], items):
        raise Damaged("a listpack is not valid")
    return items


def _read_elements(data: bytes, at: int, end: int, items: list[bytes]) -> int:
    while at < end:
        first = data[at]
        if first < 0x80:
            items.append(_SMALL[first])
            at += 2
        elif first < 0xC0:
            items.append(data[at + 1 : at + first - 0x7F])
            at += first - 0x7E
        elif first < 0xE0:
            items.append(b"%d" % ((((first & 31) << 8 | data[at + 1]) ^ 4_096) - 4_096))
            at += 3
        elif first <= 0xF0:
            header = 5 if first == 0xF0 else 2
            size = int.from_bytes(data[at + 1 : at + 5], "little") if header == 5 else (first & 15) << 8 | data[at + 1]
            items.append(data[at + header : at + header + size])
            at += header + size
            at += _back_bytes(header + size) + (size in BORDER_LENGTHS and data[at] == 0)
        else:
            size = _LISTPACK_NUMBERS[first]
            items.append(b"%d" % int.from_bytes(data[at + 1 : at + 1 + size], "little", signed=True))
            at += size + 2
    return at


def _back_bytes(size: int) -> int:
    """Return the number of bytes in which a listpack element of this size repeats its size at its end."""
    return (size.bit_length() + 6) // 7


def _is_whole(data: bytes, count: bytes, items: Sequence[bytes]) -> bool:
    is_counted = int.from_bytes(count, "little") in (len(items), _UNCOUNTED)
    return is_counted and data[-1] == _END and int.from_bytes(data[:4], "little") == len(data)


def encode_listpack(items: Sequence[bytes | int]) -> bytes:
    """Encode strings and signed 64-bit integers as a listpack."""
    body = b"".join(map(_element, each(items)))
    return struct.pack("<IH", len(body) + 7, min(len(items), _UNCOUNTED)) + body + b"\xff"


def _element(item: bytes | int) -> bytes:
    if isinstance(item, int):
        return b"%c\1" % item if 0 <= item < 128 else b"\xf4%b\x09" % item.to_bytes(8, "little", signed=True)
    if len(item) < 64:
        return b"%c%b%c" % (0x80 | len(item), item, len(item) + 1)
    header = (0xE000 | len(item)).to_bytes(2, "big") if len(item) < 4_096 else b"\xf0" + len(item).to_bytes(4, "little")
    size = len(header) + len(item)
    first, *others = [size >> 7 * place & 127 for place in reversed(range(_back_bytes(size)))]
    return header + item + bytes([first, *[one | 128 for one in others]])


def read_ziplist(data: bytes) -> list[bytes]:
    """The elements of a ziplist, of Redis 6 and earlier."""
    reader, items = Reader(data, 10, len(data) - 1), []
    while not reader.is_at_end:
        tick()
        if reader.byte() == 254:  # the size of the element before
            reader.take(4)
        items.append(_ziplist_element(reader, reader.byte()))
    if not _is_whole(data, data[8:10], items):
        raise Damaged("a ziplist is not valid")
    return items


def _ziplist_element(reader: Reader, first: int) -> bytes:
    if first < 0x80:
        return reader.take(first if first < 64 else (first & 63) << 8 | reader.byte())
    if first < 0xC0:
        return reader.take(int.from_bytes(reader.take(4), "big"))
    if first in _ZIPLIST_NUMBERS:
        return b"%d" % reader.signed(_ZIPLIST_NUMBERS[first])
    if not 0xF0 < first < 0xFE:
        raise Damaged("a ziplist is not valid")
    return _SMALL[first - 0xF1]


def read_intset(data: bytes) -> list[bytes]:
    """The members of a set of numbers."""
    size, count = int.from_bytes(data[:4], "little"), int.from_bytes(data[4:8], "little")
    if size not in _INTSET_FORMATS or len(data) != 8 + size * count:
        raise Damaged("a set of numbers is not valid")
    return [b"%d" % one for one in each(struct.unpack_from(f"<{count}{_INTSET_FORMATS[size]}", data, 8))]


def read_zipmap(data: bytes) -> list[bytes]:
    """Return the alternating fields and values of a hash of Redis 2.4."""
    reader, items = Reader(data, 1, len(data)), list[bytes]()
    while (first := reader.byte()) != _END:
        tick()
        size = first if first < 254 else int.from_bytes(reader.take(4), "little")
        unused = reader.byte() if len(items) % 2 else 0
        items.append(reader.take(size))
        reader.take(unused)
    return items
