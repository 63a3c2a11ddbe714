"""The rows of large values. The partition key of a piece is

    the partition key of its value, filled with zeros to PADDED_BYTES + its length (2) + upload (8) + place (2)

It is longer than the partition key of any user's row, so no user's key can be mistaken for it. Only keys that continue
the value's key with zeros sort between the two.
"""

from typing import Final

from zkv import limits
from zkv.core.shard.key_layout import FLAGS_AT, LARGE_HEADER, SPACE_BYTES, VERSION_BYTES
from zkv.core.shard.large_values.messages import LargeValue, StoredValue, decode_header, encode

PADDED_BYTES: Final = limits.KEY_BYTES_MAX + 2  # the longest partition key of a user's row: a hash slot and a key
USER_ENGINE_KEY_BYTES_MAX: Final = SPACE_BYTES + PADDED_BYTES  # a row with a longer engine key is a piece
DOCUMENT_HEADER_BYTES: Final = 16


def piece_key(key: bytes, upload: int, place: int) -> bytes:
    """The partition key of a piece. `key`: the partition key to which the upload belongs."""
    suffix = len(key).to_bytes(2, "big") + upload.to_bytes(8, "big") + place.to_bytes(2, "big")
    return key.ljust(PADDED_BYTES, b"\0") + suffix


def is_piece(key: bytes) -> bool:
    """Whether the partition key is that of a piece."""
    return len(key) > PADDED_BYTES


def owner_of(key: bytes) -> bytes:
    """The partition key to which a piece belongs. Any other key is returned unchanged."""
    return key[: int.from_bytes(key[PADDED_BYTES : PADDED_BYTES + 2], "big")] if is_piece(key) else key


def place_of(piece: bytes) -> tuple[int, int]:
    """The upload and the place of the piece with this partition key."""
    return int.from_bytes(piece[-10:-2], "big"), int.from_bytes(piece[-2:], "big")


def pieces_around(key: bytes) -> tuple[bytes, bytes]:
    """[start, end) of partition keys with this piece, all others of its key, and no user's row."""
    return key[:PADDED_BYTES] + b"\0", key[:PADDED_BYTES] + b"\xff"


def upload_key(key: bytes, value: LargeValue) -> bytes:
    """The key under which the value of the row with this key was uploaded."""
    return key[:-VERSION_BYTES] if value.is_appended else key


def value_of(row: bytes, value: bytes) -> StoredValue:
    """The value of a row or its header. `row`: as stored or sent. `value`: its bytes after the flags and the TTL."""
    return decode_header(value) if row[FLAGS_AT] & LARGE_HEADER else value


def has_header(row: bytes | None) -> bool:
    """Whether there is a row, and it is that of a large value."""
    return row is not None and bool(row[FLAGS_AT] & LARGE_HEADER)


def document_header(value: LargeValue) -> bytes:
    """The bytes that stand for a large value in the document store, whose module `piece_headers` decodes them."""
    return value.size.to_bytes(DOCUMENT_HEADER_BYTES, "big") + encode(value)


def with_flags(value: StoredValue) -> tuple[bytes, int]:
    """The value of a row, and its flags."""
    return (encode(value), LARGE_HEADER) if isinstance(value, LargeValue) else (value, 0)
