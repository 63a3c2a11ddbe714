"""Stores a document or a session's row above ROW_BYTES in pieces, which are ordinary rows of the bucket.

The pieces are written first, with a TTL, so that the pieces of an interrupted write expire. The row then gets a header
that names them, and the same log entry removes the TTL from the pieces of a document. For a commit over several shards,
see `pending_pieces`.

zkv's own large values would be simpler. But processes of protocol 3 cannot read them, and a writer cannot know that no
such process will read. The store already reads documents in that form, so that a later protocol can write it.
"""

from collections.abc import Callable
from typing import Final

from zkv.core.client.large_values.reads import read_range
from zkv.core.client.steps import Steps
from zkv.core.shard.atomic_batch import PutWithTtl
from zkv.core.shard.large_values.messages import decode_header
from zkv.documents.store.layout import limits, requests
from zkv.documents.store.layout.keys import PIECE, SESSION, SLASH, TABLE, key_group_of
from zkv.documents.store.layout.piece_headers import HEADER_BYTES, NAME_BYTES, header_of, name_of, size_of
from zkv.documents.store.layout.retention_times import SESSION_TTL_MS
from zkv.errors import ValueReplaced

WRITE_MS: Final = 600_000  # a write that takes longer begins again
_OF_SESSION: Final = b"\xff\xff\xff"  # begins the names of the pieces of a session's row


def piece_keys(key: bytes, header: bytes) -> list[bytes]:
    """The keys of the pieces that this header names. There are none if it stands for a `LargeValue` of zkv."""
    count = -(-size_of(header) // limits.ROW_BYTES) if len(header) == HEADER_BYTES else 0
    return [key_group_of(key) + SLASH + PIECE + name_of(header) + place.to_bytes(1, "big") for place in range(count)]


def is_of_session(key: bytes) -> bool:
    """Whether this key in a bucket belongs to a session: its row, a further part, or a piece of either."""
    return key.partition(SLASH)[2].startswith((SESSION, PIECE + _OF_SESSION))


def write_pieces(key: bytes, content: bytes, random: Callable[[], float]) -> Steps[bytes]:
    """Write `content` as pieces with a TTL, and return the header that the caller must store under `key`.

    `key` is that of a document or of a session's row. The row itself is not written.
    """
    first, ttl_ms = (_OF_SESSION, SESSION_TTL_MS) if is_of_session(key) else (b"\0", WRITE_MS)
    header = header_of(first + bytes(int(random() * 256) for _ in range(NAME_BYTES - len(first))), len(content))
    operations = [
        PutWithTtl(piece, content[place * limits.ROW_BYTES : (place + 1) * limits.ROW_BYTES], ttl_ms)
        for place, piece in enumerate(piece_keys(key, header))
    ]
    for start in range(0, len(operations), limits.PIECES_AT_ONCE):
        yield from requests.written(operations[start : start + limits.PIECES_AT_ONCE])
    return header


def read_pieces(key: bytes, header: bytes) -> Steps[bytes | None]:
    """Read and join the pieces that a header names. Returns None if the value was replaced or deleted meanwhile."""
    if len(header) == HEADER_BYTES:
        return (yield from _read_rows(piece_keys(key, header)))
    try:
        return (yield from read_range(key, decode_header(header[HEADER_BYTES:]), table=TABLE))
    except ValueReplaced:
        return None


def _read_rows(keys: list[bytes]) -> Steps[bytes | None]:
    content = bytearray()
    for start in range(0, len(keys), limits.PIECES_AT_ONCE):
        rows = yield requests.read_rows(keys[start : start + limits.PIECES_AT_ONCE])
        for row in rows.values():
            if row is None:
                return None
            content += row.value
    return bytes(content)
