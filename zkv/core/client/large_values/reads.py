"""Reads the headers and the pieces of large values."""

from typing import Any, NamedTuple, cast

from zkv.core.client import operations as ops
from zkv.core.client.large_values.uploads import PIECES_AT_ONCE
from zkv.core.client.operations import Bytes, VersionedValue
from zkv.core.client.request import PIECE, KeyRequest, PieceOf, ReplyInfo, Request
from zkv.core.client.steps import Steps, Together
from zkv.core.shard.commands import OPERATION_BYTES
from zkv.core.shard.key_layout import ROW_HEADER_BYTES
from zkv.core.shard.large_values.messages import LargeValue, StoredValue
from zkv.core.shard.large_values.rows import upload_key
from zkv.errors import ValueReplaced


class Header(NamedTuple):
    """A row whose large value is not loaded: `value` is then its header. `ttl_s` is the remaining TTL, or None."""

    value: StoredValue
    version: int
    ttl_s: float | None


def with_headers[R: Request[Any]](request: R) -> R:
    """Mark a read: its result has a LargeValue in place of each large value."""
    request.keeps_headers = True
    return request


def get_header(key: Bytes, *, table: str = "default", r: str = "linearizable") -> KeyRequest[Header | None]:
    """Read a row without loading a large value. The result is None if there is no row."""
    request = with_headers(ops.get_entry(key, table=table, r=r))
    entry_of = request.convert

    def convert(raw: object, reply: ReplyInfo) -> Header | None:
        entry = cast(VersionedValue | None, entry_of(raw, reply))
        return None if entry is None else Header(entry.value, entry.version, entry.ttl_s)

    request.convert = convert
    return cast(KeyRequest[Header | None], request)


def read_piece(
    key: bytes, value: LargeValue, place: int, *, table: str = "default", r: str = "linearizable"
) -> KeyRequest[bytes]:
    """Read one piece of the value of the row with this key. The result is ValueReplaced if the piece is deleted."""
    item = PieceOf(upload_key(key, value), value.upload, place)
    return KeyRequest(PIECE, table, ops.read_level(r), (item,), _piece, len(key) + OPERATION_BYTES)


def read_range(
    key: bytes,
    value: StoredValue,
    start: int = 0,
    end: int | None = None,
    *,
    table: str = "default",
    r: str = "linearizable",
) -> Steps[bytes]:
    """Read the bytes [start, end) of a row's `value`, as far as it has them. Only a large value needs requests.

    Raises ValueReplaced if the large value was replaced or deleted, so that a needed piece is gone.
    """
    if not isinstance(value, LargeValue):
        return value[start:end]
    end = value.size if end is None else min(end, value.size)
    if start >= end or end <= len(value.first):
        return value.first[start:end]
    places = range(start // value.piece_bytes, -(-end // value.piece_bytes))
    pieces: list[bytes] = []
    for first in range(0, len(places), PIECES_AT_ONCE):
        some = places[first : first + PIECES_AT_ONCE]
        results = yield Together([read_piece(key, value, place, table=table, r=r) for place in some])
        for place, result in zip(some, results, strict=True):
            if isinstance(result, BaseException):
                raise result
            offset = place * value.piece_bytes
            pieces.append(_with_first(value, offset, result)[max(0, start - offset) : end - offset])
    return b"".join(pieces)


def _with_first(value: LargeValue, offset: int, piece: bytes) -> bytes:
    """Replace the beginning of a piece by the first bytes in the header, which take precedence.

    So a write can change the first bytes of a value, and keep its pieces.
    """
    first = value.first[offset : offset + len(piece)]
    return piece if piece.startswith(first) else first + piece[len(first) :]


def _piece(raw: object, reply: ReplyInfo) -> object:
    if type(raw) is bytes:
        return raw[ROW_HEADER_BYTES:]
    return ValueReplaced("the large value was replaced or deleted before all of it was read")
