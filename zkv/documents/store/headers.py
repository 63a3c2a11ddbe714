"""What the store has in place of a large value: four zero bytes, a name (8), the size (4), and the header of zkv.

Up to release 0.2.0, a row had the first three parts as its value, and the name was that of its pieces.
"""

from typing import Final

from zkv.core.shard.large_values.messages import LargeValue, StoredValue, encode

HEADER_BYTES: Final = 16  # without the header of zkv
_MARK: Final = bytes(4)  # BSON begins with its length, which is at least 5
_SIZE_AT: Final = 12


def as_bytes(value: StoredValue) -> bytes:
    """The value of a row, or the header that stands for it."""
    return value.size.to_bytes(HEADER_BYTES, "big") + encode(value) if isinstance(value, LargeValue) else value


def is_header(value: bytes) -> bool:
    """Whether the value of a row names pieces."""
    return value.startswith(_MARK)


def name_of(header: bytes) -> bytes:
    """The name of old pieces."""
    return header[len(_MARK) : _SIZE_AT]


def size_of(value: bytes) -> int:
    """The size of the value in a row, or of the pieces that it names."""
    return int.from_bytes(value[_SIZE_AT:HEADER_BYTES], "big") if is_header(value) else len(value)
