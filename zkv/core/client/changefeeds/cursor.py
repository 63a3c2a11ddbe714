"""The position of a changefeed: one for each range of keys, because each shard has its own versions.

A range keeps its position when its shard is split, merged or moved.
"""

from base64 import b64decode, urlsafe_b64encode
from collections.abc import Iterable
from typing import Annotated, NamedTuple

import msgspec
from msgspec import Meta

from zkv.core.shard.changefeed.messages import Position
from zkv.core.shard.commands import Bound, Count
from zkv.errors import InvalidRequest


class RangePosition(NamedTuple):
    """The partition keys [start, end) and where their next change is. An empty position: not known."""

    start: Bound
    end: Bound
    position: Position


class _Cursor(NamedTuple):
    table: Count
    ranges: Annotated[tuple[RangePosition, ...], Meta(min_length=1)]


_encode = msgspec.msgpack.Encoder().encode
_cursor = msgspec.msgpack.Decoder(_Cursor)


def encode_cursor(table: int, ranges: Iterable[RangePosition]) -> str:
    """Encode a position in the table with this id. Neighbours with the same position become one range."""
    joined: list[RangePosition] = []
    for key_range in ranges:
        if joined and joined[-1].end == key_range.start and joined[-1].position == key_range.position:
            joined[-1] = joined[-1]._replace(end=key_range.end)
        else:
            joined.append(key_range)
    return urlsafe_b64encode(_encode(_Cursor(table, tuple(joined)))).decode()


def decode_cursor(cursor: object) -> tuple[int, tuple[RangePosition, ...]]:
    """Decode a cursor into the table's id and the position of each range of keys. Raises InvalidRequest."""
    if not isinstance(cursor, str):
        raise InvalidRequest(f"the cursor must be a str, not {type(cursor).__name__}")
    try:
        table, ranges = _cursor.decode(b64decode(cursor, altchars=b"-_", validate=True))
    except ValueError as error:
        raise InvalidRequest("the cursor is invalid: use one of a changefeed") from error
    bounds = [b"", *(key_range.end for key_range in ranges)]
    if (
        bounds[-1]
        or any(key_range.start != bound for key_range, bound in zip(ranges, bounds, strict=False))
        or b"" in bounds[1:-1]
    ):
        raise InvalidRequest("the cursor is invalid: use one of a changefeed")
    return table, ranges
