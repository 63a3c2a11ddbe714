"""The rows of a Redis database that a sweeper must see, so that its pass reads no others.

The exact count of a replica keeps this index, because it reads the old row of each change anyway. So the index is
valid only while that count is complete and current.
"""

from collections.abc import Iterator
from typing import Final

from zkv.core.formats.redis import REDIS_HEADER_BYTES, can_leave_redis_garbage, is_redis_key_or_page, redis_pages_of
from zkv.core.shard.derived.layout import GARBAGE
from zkv.core.shard.key_layout import (
    FLAGS_AT,
    HAS_EXPIRY,
    LARGE_PIECE,
    SPACE_BYTES,
    KvReader,
    WriteBatch,
    pack_row,
    unpack_row_with_ttl,
)
from zkv.core.shard.large_values.messages import LargeValue
from zkv.core.shard.large_values.rows import value_of

_EMPTY_ROW: Final = pack_row(0, b"")


def can_be_garbage(key: bytes, stored: bytes | None) -> bool:
    """Whether the row is a page, a key that can leave garbage, or has an expiry time that its shard does not know."""
    if stored is None or not is_redis_key_or_page(key) or stored[FLAGS_AT] & LARGE_PIECE:
        return False
    if redis_pages_of(key):
        return True
    value = value_of(stored, unpack_row_with_ttl(stored)[0].value)
    first = value.first if isinstance(value, LargeValue) else value
    if any(first[1:REDIS_HEADER_BYTES]) and not stored[FLAGS_AT] & HAS_EXPIRY:
        return True
    return can_leave_redis_garbage(key, first)


class GarbageIndex:
    """The index of one replica. As a KvReader, it scans only the indexed rows, and pages without version and value.

    `unstored` has the changes of the entries that no turn has got yet.
    """

    def __init__(self, engine: KvReader) -> None:
        self.unstored: WriteBatch = {}
        self._engine = engine

    def rebuild(self, ranges: list[tuple[bytes, bytes]], rows: list[tuple[bytes, bytes]]) -> None:
        """Replace the entries of these engine ranges, which have exactly these rows."""
        for start, end in ranges:
            self.unstored.update({key: None for key, _ in self._engine.scan(GARBAGE + start[1:], GARBAGE + end[1:])})
        self.unstored.update({GARBAGE + key[1:]: b"" for key, row in rows if can_be_garbage(key[SPACE_BYTES:], row)})

    def update(self, engine_key: bytes, before: bytes | None, stored: bytes | None) -> None:
        """Add or remove the entry of a changed row. None: there is no row."""
        key = engine_key[SPACE_BYTES:]
        is_wanted = can_be_garbage(key, stored)
        if is_wanted != can_be_garbage(key, before):
            self.unstored[GARBAGE + engine_key[1:]] = b"" if is_wanted else None

    def get(self, key: bytes) -> bytes | None:
        """Return the row of an indexed engine key."""
        return _EMPTY_ROW if redis_pages_of(key[SPACE_BYTES:]) else self._engine.get(key)

    def scan(self, start: bytes, end: bytes, *, reverse: bool = False) -> Iterator[tuple[bytes, bytes]]:
        """Yield the indexed rows of an engine range."""
        for entry, _ in self._engine.scan(GARBAGE + start[1:], GARBAGE + end[1:], reverse=reverse):
            key = start[:1] + entry[len(GARBAGE) :]
            if (stored := self.get(key)) is not None:
                yield key, stored
