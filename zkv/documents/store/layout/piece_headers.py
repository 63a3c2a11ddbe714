"""The header that a row holds in place of a value that is stored in pieces.

A header has four zero bytes, the name of the pieces (8 bytes), and the size of the value (4 bytes). zkv also has large
values of its own (`LargeValue`). The store reads such a value as a header whose name is all zeros, followed by zkv's
own header.
"""

from collections.abc import Sequence
from typing import Final

from zkv.core.shard.large_values.messages import LargeValue, StoredValue
from zkv.core.shard.large_values.rows import DOCUMENT_HEADER_BYTES, document_header

HEADER_BYTES: Final = DOCUMENT_HEADER_BYTES  # without the header of zkv
_MARK: Final = bytes(4)  # BSON begins with its length, which is at least 5
_NAME_BYTES: Final = 8
_SIZE_AT: Final = len(_MARK) + _NAME_BYTES


def as_bytes(value: StoredValue) -> bytes:
    """Return bytes unchanged. For a `LargeValue`, return a header that stands for it, without reading its content."""
    return document_header(value) if isinstance(value, LargeValue) else value


def is_header(value: bytes) -> bool:
    """Whether the value of a row is a header, so that the content is in pieces."""
    return value.startswith(_MARK)


def has_header(values: Sequence[bytes]) -> bool:
    """Whether any of these values of document rows is a header."""
    return bool(values) and is_header(min(values))  # a header sorts before all BSON


def name_of(header: bytes) -> bytes:
    """The name in a header, which is a part of the key of each piece."""
    return header[len(_MARK) : _SIZE_AT]


def size_of(value: bytes) -> int:
    """The size of a row's content: the length of the value, or for a header the total size of the pieces."""
    return int.from_bytes(value[_SIZE_AT:HEADER_BYTES], "big") if is_header(value) else len(value)
