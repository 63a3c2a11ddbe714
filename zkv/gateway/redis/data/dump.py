"""The payload of DUMP and RESTORE: a value in the format of Redis's own snapshots, a version and a checksum."""

import struct
from collections.abc import Iterator
from math import isnan
from typing import Any, Final

from zkv.documents.meter import tick
from zkv.gateway.redis import limits
from zkv.gateway.redis.data.collections import (
    Collection,
    HashValue,
    ListValue,
    SetValue,
    SortedSet,
    Value,
    new,
)
from zkv.gateway.redis.replies import RedisError, above_limit
from zkv.limits import BATCH_BYTES_MAX

_VERSION: Final = 6
_VERSION_MAX: Final = 11  # of Redis 7.2
_BAD: Final = "ERR Bad data format"
_POLYNOMIAL: Final = 0x95AC9329AC4BC9B5  # CRC-64 Jones, reflected
_FUNCTION: Final = 245
_BATCHES: Final = 1.25  # a payload can be so much larger than the rows of its value


def _table() -> list[int]:
    table = []
    for byte in range(256):
        crc = byte
        for _ in range(8):
            crc = crc >> 1 ^ (_POLYNOMIAL if crc & 1 else 0)
        table.append(crc)
    return table


_TABLE: Final = _table()
_TICK_BYTES: Final = 1_024


def checksum(data: bytes) -> int:
    """Return the CRC-64 of a payload."""
    crc = 0
    for start in range(0, len(data), _TICK_BYTES):
        tick()
        for byte in data[start : start + _TICK_BYTES]:
            crc = _TABLE[(crc ^ byte) & 255] ^ crc >> 8
    return crc


def dump_value(value: bytes | Collection) -> bytes:
    """Return the payload of a value. Raises RedisError for a stream."""
    if isinstance(value, bytes):
        body = b"\0" + _string(value)
    elif isinstance(value, ListValue):
        body = b"\1" + _length(len(value)) + b"".join(map(_string, value.elements))
    elif isinstance(value, SetValue):
        body = b"\2" + _length(len(value)) + b"".join(map(_string, value))
    elif isinstance(value, HashValue):
        body = b"\4" + _length(len(value)) + b"".join([_string(one) for pair in value.items() for one in pair])
    elif isinstance(value, SortedSet):
        pairs = [_string(member) + struct.pack("<d", score) for score, member in value.by_score]
        body = b"\5" + _length(len(value)) + b"".join(pairs)
    else:
        raise RedisError("ERR a stream cannot be dumped")
    body += _VERSION.to_bytes(2, "little")
    return body + checksum(body).to_bytes(8, "little")


def load_value(payload: bytes) -> Value:
    """Return the value of a payload. Raises RedisError if it is damaged or has an encoding that is not supported."""
    kind, reader = _open(payload)
    if kind == 0:
        return reader.string()
    kinds: dict[int, type[Collection]] = {1: ListValue, 2: SetValue, 4: HashValue, 5: SortedSet}
    if kind not in kinds:
        raise RedisError(_BAD)
    count = reader.length()
    if not count:
        raise RedisError(_BAD)
    items: Iterator[Any]
    if kind in (1, 2):
        items = (reader.string() for _ in range(count))
    elif kind == 4:
        items = ((reader.string(), reader.string()) for _ in range(count))
    else:
        items = ((reader.string(), reader.double()) for _ in range(count))
    value: Value = new(kinds[kind], items)
    return value


def load_functions(payload: bytes) -> list[bytes]:
    """Return the source texts of the function libraries in a payload of FUNCTION DUMP."""
    kind, reader = _open(payload)
    sources = []
    while True:
        if kind != _FUNCTION:
            raise RedisError("ERR given type is not a function")
        sources.append(reader.string())
        if reader.is_at_end():
            return sources
        kind = reader.byte()


def dump_functions(sources: list[bytes]) -> bytes:
    """Return a payload with the source texts of function libraries."""
    body = b"".join([bytes([_FUNCTION]) + _string(source) for source in sources]) + _VERSION.to_bytes(2, "little")
    return body + checksum(body).to_bytes(8, "little")


def _open(payload: bytes) -> tuple[int, "_Reader"]:
    if len(payload) > _BATCHES * BATCH_BYTES_MAX:
        raise above_limit("the value", BATCH_BYTES_MAX)
    body, footer = payload[:-10], payload[-10:]
    version, crc = int.from_bytes(footer[:2], "little"), int.from_bytes(footer[2:], "little")
    if not body or version > _VERSION_MAX or (crc and crc != checksum(payload[:-8])):
        raise RedisError("ERR DUMP payload version or checksum are wrong")
    return body[0], _Reader(body, 1)


def _length(length: int) -> bytes:
    if length < 64:
        return bytes([length])
    if length < 16_384:
        return (0x4000 | length).to_bytes(2, "big")
    return b"\x80" + length.to_bytes(4, "big")


def _string(value: bytes) -> bytes:
    return _length(len(value)) + value


class _Reader:
    """Reads the parts of a payload. Every read past its end raises RedisError."""

    def __init__(self, data: bytes, at: int) -> None:
        self._data, self._at = data, at
        self._expanded = 0  # the bytes of all compressed strings

    def is_at_end(self) -> bool:
        return self._at == len(self._data)

    def take(self, count: int) -> bytes:
        part = self._data[self._at : self._at + count]
        if len(part) != count:
            raise RedisError(_BAD)
        self._at += count
        return part

    def byte(self) -> int:
        return self.take(1)[0]

    def double(self) -> float:
        number: float = struct.unpack("<d", self.take(8))[0]
        if isnan(number):
            raise RedisError(_BAD)
        return number

    def length(self) -> int:
        length, is_encoding = self._length()
        if is_encoding:
            raise RedisError(_BAD)
        return length

    def string(self) -> bytes:
        length, is_encoding = self._length()
        if not is_encoding:
            return self.take(length)
        if length < 3:
            return b"%d" % int.from_bytes(self.take(1 << length), "little", signed=True)
        if length != 3:
            raise RedisError(_BAD)
        packed, size = self.length(), self.length()
        self._expanded += size
        if size > limits.VALUE_BYTES_MAX or self._expanded > BATCH_BYTES_MAX:
            raise above_limit(
                "the value", BATCH_BYTES_MAX if size <= limits.VALUE_BYTES_MAX else limits.VALUE_BYTES_MAX
            )
        return _decompress(self.take(packed), size)

    def _length(self) -> tuple[int, bool]:
        """(length, False), or (number of a special encoding, True)."""
        first = self.byte()
        match first >> 6:
            case 0:
                return first & 63, False
            case 1:
                return (first & 63) << 8 | self.byte(), False
            case 2:
                return int.from_bytes(self.take(8 if first == 0x81 else 4), "big"), False
            case _:
                return first & 63, True


def _decompress(data: bytes, size: int) -> bytes:
    """Undo the LZF compression of a string."""
    result = bytearray()
    at = 0
    try:
        while at < len(data) and len(result) <= size:
            control = data[at]
            at += 1
            if control < 32:
                result += data[at : at + control + 1]
                at += control + 1
                continue
            length = control >> 5
            if length == 7:
                length += data[at]
                at += 1
            start = len(result) - ((control & 31) << 8 | data[at]) - 1
            at += 1
            if start < 0:
                raise RedisError(_BAD)
            part = result[start : start + length + 2]  # a shorter one repeats
            result += (part * (length // len(part) + 2))[: length + 2]
    except IndexError:
        raise RedisError(_BAD) from None
    if len(result) != size or at != len(data):
        raise RedisError(_BAD)
    return bytes(result)
