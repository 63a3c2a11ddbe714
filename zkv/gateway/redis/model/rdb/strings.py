"""The basic parts of RDB: lengths, strings and checksums. A length in the data alone never causes an allocation."""

from collections.abc import Iterable
from functools import cache
from math import inf
from mmap import mmap
from typing import Any, Final

from zkv.documents.meter import each, tick

_POLYNOMIAL: Final = 0xAD93D23594C935A9  # of CRC-64 Jones
_COMPRESSED: Final = 0xC3
_TICK_BYTES: Final = 4_096


class Damaged(Exception):
    """The data is not valid RDB. The text says why."""


class Unsupported(Exception):
    """A value is valid, but zkv cannot hold it. The text says what it is. The reader has already passed the value."""


class TooMuch(Exception):
    """The compressed or repeated strings are larger than the reader may expand."""


@cache
def _crc() -> Any:
    import anycrc

    return anycrc.CRC(width=64, poly=_POLYNOMIAL, init=0, refin=True, refout=True, xorout=0)


def checksum(data: bytes, before: int = 0) -> int:
    """Return the CRC-64 of the data. To continue a checksum, pass that of the preceding bytes as `before`."""
    return int(_crc().calc(data, before))


def encode_length(length: int) -> bytes:
    """Encode a length or another number below 2**64."""
    if length < 64:
        return b"%c" % length
    if length < 16_384:
        return (0x4000 | length).to_bytes(2, "big")
    return b"\x80" + length.to_bytes(4, "big") if length < 2**32 else b"\x81" + length.to_bytes(8, "big")


def encode_string(value: bytes) -> bytes:
    """Encode a string, without compression."""
    return encode_length(len(value)) + value


class Reader:
    """Reads the bytes [at, end) of RDB data. The methods raise Damaged.

    `room` limits the bytes to which compressed strings may expand.
    """

    def __init__(self, data: bytes | mmap, at: int, end: int, room: float = inf) -> None:
        self._data, self.at, self._end = data, at, end
        self._room = self._room_to_repeat = room

    @property
    def is_at_end(self) -> bool:
        """Whether all is read."""
        return self.at == self._end

    def take(self, count: int) -> bytes:
        """Read the next `count` bytes. Raises Damaged if fewer are left."""
        start, self.at = self.at, self.at + count
        if self.at > self._end:
            self.at = start
            raise Damaged("the data ends too early")
        return self._data[start : self.at]

    def byte(self) -> int:
        """The next byte."""
        if self.at >= self._end:
            raise Damaged("the data ends too early")
        self.at += 1
        return self._data[self.at - 1]

    def signed(self, size: int = 8) -> int:
        """Read a signed number of a fixed size, such as a time."""
        return int.from_bytes(self.take(size), "little", signed=True)

    def length(self) -> int:
        """Read a length or another number below 2**64."""
        return self._length(self.byte())

    def count(self) -> int:
        """Read the number of the following items. Raises Damaged if it exceeds the number of bytes that are left."""
        count = self.length()
        if count > self._end - self.at:
            raise Damaged("the data ends too early")
        return count

    def repeats(self) -> Iterable[int]:
        """Read a count, and return a range of that length for a loop over the items."""
        return each(range(self.count()))

    def string(self) -> bytes:
        """Read a string in any encoding. Raises Damaged, or TooMuch once compressed strings expand beyond `room`."""
        first = self.byte()
        if first < 64:
            return self.take(first)
        if 0xC0 <= first < _COMPRESSED:
            return b"%d" % self.signed(1 << (first & 3))
        if first != _COMPRESSED:
            return self.take(self._length(first))
        packed, size = self.length(), self.length()
        self._room -= size
        if self._room < 0:
            raise TooMuch
        return _decompress(self.take(packed), size)

    def repeat(self, size: int) -> None:
        """Count `size` bytes that the data stores once and the value repeats, such as field names of a stream.

        Raises TooMuch once the counted bytes exceed `room`. Compressed strings have a separate count.
        """
        self._room_to_repeat -= size
        if self._room_to_repeat < 0:
            raise TooMuch

    def _length(self, first: int) -> int:
        if first < 64:
            return first
        if first < 128:
            return (first & 63) << 8 | self.byte()
        if first > 0x81:
            raise Damaged("a length has an unknown form")
        return int.from_bytes(self.take(8 if first == 0x81 else 4), "big")


def _decompress(data: bytes, size: int) -> bytes:
    """Undo the LZF compression of a string."""
    result, at = bytearray(), 0
    try:
        while at < len(data) and len(result) <= size:
            tick()
            at = _expand(data, at, min(at + _TICK_BYTES, len(data)), result)
    except IndexError:
        at = -1
    if len(result) != size or at != len(data):
        raise Damaged("a compressed string is not valid")
    return bytes(result)


def _expand(data: bytes, at: int, end: int, result: bytearray) -> int:
    while at < end:
        control = data[at]
        if control < 32:
            result += data[at + 1 : at + control + 2]
            at += control + 2
            continue
        length = (control >> 5) + 2
        if length == 9:
            at += 1
            length += data[at]
        distance = ((control & 31) << 8 | data[at + 1]) + 1
        at += 2
        start = len(result) - distance
        if start < 0:
            raise IndexError
        part = result[start : start + length]
        result += part if distance >= length else (part * (length // distance + 1))[:length]
    return at
