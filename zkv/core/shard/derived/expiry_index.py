"""The expiry times of one replica's rows, in the order of time, so that a leader finds due rows without a scan.

Each row with an expiry time has two entries: one by key, and one by time. The first shows a write which entry by time
it replaces, so a row has at most one, however often its TTL is renewed. A write without a TTL reads nothing and leaves
the entries. They are therefore hints, and are removed when their time comes or the row is deleted.

The entries by time are valid for one range version. After a split, a merge or a snapshot, they are built again from the
entries by key, in the background. That reads no rows.
"""

from collections.abc import Callable
from itertools import islice
from typing import Final

import msgspec

from zkv import limits
from zkv.core.shard.derived.layout import EXPIRY_BY_KEY, EXPIRY_BY_TIME, PREFIX_BYTES, record_key
from zkv.core.shard.descriptor import ShardDescriptor
from zkv.core.shard.expiry.records import decode_ms, encode_ms
from zkv.core.shard.key_layout import SPACE_BYTES, TTL_BYTES, KvReader, WriteBatch, prefixed_key
from zkv.core.shard.resumable_scan import Tombstones
from zkv.core.shard.space_map import SpaceMap, scan

Position = tuple[int, bytes]  # an expiry time and a partition key. Times below 0 are indexed as 0.
_FIRST: Final = (0, b"")
_decode_record = msgspec.msgpack.Decoder(tuple[int, bytes | None, tuple[int, bytes]]).decode


class ExpiryIndex:
    """The expiry index of one replica. In each method, `turn` has the changes that the engine does not have yet.

    - `unsorted`: from this partition key on, entries by time may be missing. None: the index is complete.
    - `floor`: no entry lies before it. A new leader begins there, and so does not pass all earlier tombstones.
    - `removed`: the entries that were deleted since the floor was last raised.
    - `has_outdated`: entries of an earlier range version may still be stored.
    """

    def __init__(self, engine: KvReader, session_space: int, own: ShardDescriptor) -> None:
        self._engine = engine
        self._space = prefixed_key(EXPIRY_BY_TIME, session_space)
        self._record_key = record_key(session_space, b"expiry")
        self.unsorted: bytes | None = None
        self.floor: Position = _FIRST
        self.begin_again(own)
        self._is_range_new = False
        stored = engine.get(self._record_key)
        if stored is not None and (record := _decode_record(stored))[0] == own.range_version:
            _, self.unsorted, self.floor = record

    def begin_again(self, own: ShardDescriptor) -> None:
        """Begin an empty order by time, for a new range version."""
        self.range_version = own.range_version
        self.unsorted, self.floor = own.start, _FIRST
        self.removed = 0
        self.has_outdated = self._is_range_new = True
        self._end = own.end
        self._prefix = prefixed_key(self._space, own.range_version)

    def update(self, turn: WriteBatch, engine_key: bytes, expires_at: int | None) -> None:
        """Index a row under this time instead of its earlier one. None removes its entries."""
        by_key, key = EXPIRY_BY_KEY + engine_key[1:], engine_key[SPACE_BYTES:]
        before = turn[by_key] if by_key in turn else self._engine.get(by_key)
        if before is not None:
            turn[by_key] = turn[self._key(decode_ms(before), key)] = None
            self.removed += 1
        if expires_at is not None:
            turn[by_key], turn[self._key(expires_at, key)] = encode_ms(expires_at), b""
            if expires_at <= self.floor[0]:
                self.floor = (max(expires_at, 0), b"")
                self._store(turn)

    def remove_range(self, turn: WriteBatch, first: bytes, after: bytes) -> None:
        """Remove the entries of the rows with the engine keys [first, after)."""
        start, end = EXPIRY_BY_KEY + first[1:], EXPIRY_BY_KEY + after[1:]
        keys = [key for key in turn if start <= key < end] + [key for key, _ in self._engine.scan(start, end)]
        for key in keys:
            self.update(turn, first[:SPACE_BYTES] + key[PREFIX_BYTES:], None)

    def read(self, start: Position, until_ms: int, most: int) -> list[Position]:
        """Return the engine's first entries from `start` on whose time is before `until_ms`."""
        at = len(self._prefix)
        entries = islice(self._engine.scan(self._key(*start), self._key(until_ms, b"")), most)
        return [(decode_ms(key[at : at + TTL_BYTES]), key[at + TTL_BYTES :]) for key, _ in entries]

    # Background work. The engine must have all applied entries. ------------------------------------------------------

    def sort_some(self, turn: WriteBatch, spaces: SpaceMap, tombstones: Tombstones) -> list[Position]:
        """Add the next entries by key to the order by time, and return them."""
        start = self.unsorted
        assert start is not None
        stop = tombstones.slice_end(start, self._end)
        ranges = [(EXPIRY_BY_KEY + first[1:], EXPIRY_BY_KEY + after[1:]) for first, after in spaces.ranges(start, stop)]
        entries = islice(scan(self._engine, ranges), limits.BACKGROUND_ROWS)
        found = [(decode_ms(value), key[PREFIX_BYTES:]) for key, value in entries]
        for expires_at, key in found:
            turn[self._key(expires_at, key)] = b""
        rest = found[-1][1] + b"\0" if len(found) == limits.BACKGROUND_ROWS else stop
        self.unsorted = None if rest == self._end else rest
        self._store(turn)
        return found

    def raise_floor(self, turn: WriteBatch, clock_ms: int, drop_if_stale: Callable[[WriteBatch, bytes], bool]) -> int:
        """Move the floor to the first valid entry, but not beyond the clock. Return the number of entries read.

        Stale entries are dropped on the way: a follower can have some that its leader lacks, and so never names.
        """
        found = self.read(self.floor, clock_ms + 1, limits.BACKGROUND_ROWS)
        valid = next((one for one in found if not drop_if_stale(turn, one[1])), None)
        if valid is None and len(found) == limits.BACKGROUND_ROWS:
            self.floor = found[-1]
        else:
            self.floor, self.removed = (clock_ms + 1, b"") if valid is None else valid, 0
        self._store(turn)
        return len(found)

    def is_stored_in(self, turn: WriteBatch) -> bool:
        """Whether this turn has sorted entries or moved the floor."""
        return self._record_key in turn

    def take_outdated(self) -> list[tuple[bytes, bytes]]:
        """Return the engine range with the entries of earlier range versions, if it must be deleted."""
        self.has_outdated = False
        is_left = self._is_range_new or next(self._engine.scan(self._space, self._prefix), None) is not None
        return [(self._space, self._prefix)] if is_left else []

    def _key(self, expires_at: int, key: bytes) -> bytes:
        return self._prefix + max(expires_at, 0).to_bytes(TTL_BYTES, "big") + key

    def _store(self, turn: WriteBatch) -> None:
        turn[self._record_key] = msgspec.msgpack.encode((self.range_version, self.unsorted, self.floor))
