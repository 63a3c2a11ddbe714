"""What the store has in place of a value in pieces: four zero bytes, the name of the pieces (8), and the size (4).

A large value of zkv is read as such a header with a name of zeros, followed by the header of zkv.
"""

from collections.abc import Sequence
from typing import Final

from zkv.core.shard.large_values.messages import LargeValue, StoredValue, encode

HEADER_BYTES: Final = 16  # without the header of zkv
_MARK: Final = bytes(4)  # BSON begins with its length, which is at least 5
NAME_BYTES: Final = 8
_SIZE_AT: Final = len(_MARK) + NAME_BYTES


def header_of(name: bytes, size: int) -> bytes:
    """The value of a row whose pieces have this name."""
    return _MARK + name + size.to_bytes(HEADER_BYTES - _SIZE_AT, "big")


def as_bytes(value: StoredValue) -> bytes:
    """The value of a row, or the header that stands for it."""
    return header_of(bytes(NAME_BYTES), value.size) + encode(value) if isinstance(value, LargeValue) else value


def is_header(value: bytes) -> bool:
    """Whether the value of a row names pieces."""
    return value.startswith(_MARK)


def has_header(values: Sequence[bytes]) -> bool:
    """Whether the row of one of these documents names pieces."""
    return bool(values) and is_header(min(values))  # a header sorts before all BSON


def name_of(header: bytes) -> bytes:
    """The name of the pieces."""
    return header[len(_MARK) : _SIZE_AT]


def size_of(value: bytes) -> int:
    """The size of the value in a row, or of the pieces that it names."""
    return int.from_bytes(value[_SIZE_AT:HEADER_BYTES], "big") if is_header(value) else len(value)
