"""Reads a document or a session's row that is stored in pieces.

`uploads` writes it as a large value of zkv. In the older form, the pieces are ordinary rows of the bucket, and a header
names them. The write that replaces such a document deletes these rows. Those of a session expire.
"""

from typing import Final

from zkv.core.client.large_values.reads import read_range
from zkv.core.client.steps import Steps
from zkv.core.shard.large_values.messages import decode_header
from zkv.documents.store.layout import limits, requests
from zkv.documents.store.layout.keys import PIECE, SESSION, SLASH, TABLE, key_group_of
from zkv.documents.store.layout.piece_headers import HEADER_BYTES, is_header, name_of, size_of
from zkv.errors import ValueReplaced

_OF_SESSION: Final = b"\xff\xff\xff"  # begins the names of the pieces of a session's row


def piece_keys(key: bytes, header: bytes) -> list[bytes]:
    """The keys of the pieces that this header names. There are none if it stands for a `LargeValue` of zkv."""
    count = -(-size_of(header) // limits.ROW_BYTES) if len(header) == HEADER_BYTES else 0
    return [key_group_of(key) + SLASH + PIECE + name_of(header) + place.to_bytes(1, "big") for place in range(count)]


def is_of_session(key: bytes) -> bool:
    """Whether this key in a bucket belongs to a session: its row, a further part, or a piece of either."""
    return key.partition(SLASH)[2].startswith((SESSION, PIECE + _OF_SESSION))


def read_pieces(key: bytes, header: bytes) -> Steps[bytes | None]:
    """Read and join the pieces that a header names. Returns None if the value was replaced or deleted meanwhile."""
    if len(header) == HEADER_BYTES:
        return (yield from _read_rows(piece_keys(key, header)))
    try:
        return (yield from read_range(key, decode_header(header[HEADER_BYTES:]), table=TABLE))
    except ValueReplaced:
        return None


def complete_content(key: bytes, value: bytes | None) -> Steps[bytes | None]:
    """Return the content of a row's value, and fetch its pieces if the value is a header.

    If the pieces were replaced meanwhile, this returns the present content, or None if it was deleted.
    """
    while value is not None and is_header(value):
        content = yield from read_pieces(key, value)
        if content is not None:
            return content
        row = (yield requests.read_rows([key]))[key]
        value = row.value if row is not None and row.value != value else None
    return value


def _read_rows(keys: list[bytes]) -> Steps[bytes | None]:
    content = bytearray()
    for start in range(0, len(keys), limits.PIECES_AT_ONCE):
        rows = yield requests.read_rows(keys[start : start + limits.PIECES_AT_ONCE])
        for row in rows.values():
            if row is None:
                return None
            content += row.value
    return bytes(content)
