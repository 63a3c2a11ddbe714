"""Documents and rows of sessions above ROW_BYTES, which are large values of zkv.

Reads return a header in place of such a value, so that the store decides when to load it. Releases up to 0.2.0 wrote
pieces as ordinary rows of the bucket. The store reads those, and deletes them with their document.
"""

from typing import Final

from zkv.core.client.large_values.reads import read_range
from zkv.core.client.steps import Steps
from zkv.core.shard.large_values.messages import decode_header
from zkv.documents.store import limits, requests
from zkv.documents.store.headers import HEADER_BYTES, name_of, size_of
from zkv.documents.store.keys import PIECE, SESSION, SLASH, TABLE, group_of
from zkv.errors import ValueReplaced

_OF_SESSION: Final = b"\xff\xff\xff"  # begins the names of the old pieces of a session's row


def read_pieces(key: bytes, header: bytes) -> Steps[bytes | None]:
    """The value of the row with this key and header; None: it was replaced or deleted meanwhile."""
    if len(header) == HEADER_BYTES:
        return (yield from _read_old_pieces(old_piece_keys(key, header)))
    try:
        return (yield from read_range(key, decode_header(header[HEADER_BYTES:]), table=TABLE))
    except ValueReplaced:
        return None


def old_piece_keys(key: bytes, header: bytes) -> list[bytes]:
    """The keys of the pieces that are ordinary rows. They begin with the prefix of their bucket."""
    count = -(-size_of(header) // limits.OLD_PIECE_BYTES) if len(header) == HEADER_BYTES else 0
    return [group_of(key) + SLASH + PIECE + name_of(header) + place.to_bytes(1, "big") for place in range(count)]


def is_of_session(key: bytes) -> bool:
    """Whether this key of a bucket is that of a session's row, or of one of its old pieces."""
    return key.partition(SLASH)[2].startswith((SESSION, PIECE + _OF_SESSION))


def _read_old_pieces(keys: list[bytes]) -> Steps[bytes | None]:
    content = bytearray()
    for start in range(0, len(keys), limits.OLD_PIECES_AT_ONCE):
        rows = yield requests.read_rows(keys[start : start + limits.OLD_PIECES_AT_ONCE])
        for row in rows.values():
            if row is None:
                return None
            content += row.value
    return bytes(content)
