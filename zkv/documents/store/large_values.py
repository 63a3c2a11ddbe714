"""Values above the limit of a row, in pieces.

The pieces are written first, with a TTL, so that those of an interrupted write vanish. The row then gets a header that
names them, and in the same log entry they lose their TTL. For a commit over several shards, see `pending_pieces`.
"""

from collections.abc import Callable
from typing import Final

from zkv.core.shard.atomic_batch import PutWithTtl
from zkv.documents.store import limits, requests
from zkv.documents.store.keys import PIECE, SESSION, SESSION_TTL_MS, SLASH
from zkv.documents.store.requests import Steps

WRITE_MS: Final = 600_000  # a write that takes longer begins again
_MARK: Final = bytes(4)  # BSON begins with its length, which is at least 5
_NAME_BYTES: Final = 8
_OF_SESSION: Final = b"\xff\xff\xff"  # begins the names of the pieces of a session's row


def is_header(value: bytes) -> bool:
    """Whether the value of a row names pieces."""
    return value.startswith(_MARK)


def size_of(value: bytes) -> int:
    """The size of the value in a row, or of the pieces that it names."""
    return int.from_bytes(value[len(_MARK) + _NAME_BYTES :], "big") if is_header(value) else len(value)


def piece_keys(prefix: bytes, header: bytes) -> list[bytes]:
    """The keys of the pieces. They begin with the prefix of their bucket."""
    name = header[len(_MARK) : len(_MARK) + _NAME_BYTES]
    count = -(-size_of(header) // limits.ROW_BYTES)
    return [prefix + PIECE + name + place.to_bytes(1, "big") for place in range(count)]


def is_of_session(key: bytes) -> bool:
    """Whether this key of a bucket is that of a session's row, or of one of its pieces."""
    return key.partition(SLASH)[2].startswith((SESSION, PIECE + _OF_SESSION))


def write_pieces(prefix: bytes, content: bytes, random: Callable[[], float], *, of_session: bool) -> Steps[bytes]:
    """Write the pieces of a document or of a session's row, and return the header."""
    first, ttl_ms = (_OF_SESSION, SESSION_TTL_MS) if of_session else (b"\0", WRITE_MS)
    name = first + bytes(int(random() * 256) for _ in range(_NAME_BYTES - len(first)))
    header = _MARK + name + len(content).to_bytes(4, "big")
    keys = piece_keys(prefix, header)
    pieces = [content[start : start + limits.ROW_BYTES] for start in range(0, len(content), limits.ROW_BYTES)]
    operations = [PutWithTtl(key, piece, ttl_ms) for key, piece in zip(keys, pieces, strict=True)]
    for start in range(0, len(operations), limits.PIECES_AT_ONCE):
        yield requests.write(operations[start : start + limits.PIECES_AT_ONCE])
    return header


def read_pieces(prefix: bytes, header: bytes) -> Steps[bytes | None]:
    """The value in pieces; None: it was replaced or deleted meanwhile."""
    keys = piece_keys(prefix, header)
    content = bytearray()
    for start in range(0, len(keys), limits.PIECES_AT_ONCE):
        rows = yield requests.read_rows(keys[start : start + limits.PIECES_AT_ONCE])
        for row in rows.values():
            if row is None:
                return None
            content += row.value
    return bytes(content)
