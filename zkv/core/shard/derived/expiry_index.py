"""The expiry times of one replica's rows, in the order of time, so that a leader finds due rows without a scan.

The index consists of *hints*. A hint names rows to which one turn has given one expiry time. A write reads no hint and
removes none, so a hint can name a row that has another time by now, is deleted, or belongs to another shard. Whoever
uses a hint therefore reads its rows. A hint is *stale* if it names no row with its time.

A *build* scans the rows that lack hints, in the background. When stale hints take much space, a build of all rows
begins a new *generation* of hints. The earlier generation stays in use until that build ends, so deletions continue.

Such a build begins when the hints exceed both half of the shard's bytes and twice the hints of the last build, by 1
MiB. A shard that has never had a TTL needs no build. Each replica deletes its stale hints when they are due.
"""

from collections.abc import Iterable
from typing import Final, NamedTuple

import msgspec

from zkv import limits
from zkv.core.shard.derived.layout import EXPIRY_HINTS, record_key
from zkv.core.shard.descriptor import ShardDescriptor
from zkv.core.shard.expiry.expirations import Expirations
from zkv.core.shard.expiry.records import decode_ms, encode_ms
from zkv.core.shard.expiry.visibility import NEVER_MS
from zkv.core.shard.key_layout import (
    EXPIRY_END,
    FLAGS_AT,
    HAS_EXPIRY,
    ROW_HEADER_BYTES,
    SPACE_BYTES,
    KvReader,
    WriteBatch,
    prefixed_key,
)

Position = tuple[int, int]  # the expiry time and the number of a hint. Times below 0 are indexed as 0.
_LAST: Final = (NEVER_MS, 0)
_HINT_BYTES: Final = 32  # beside its keys
_encode = msgspec.msgpack.Encoder().encode
_decode_keys = msgspec.msgpack.Decoder(list[bytes]).decode
_decode_record = msgspec.msgpack.Decoder(tuple[int, int, int, int, int, bytes | None, tuple[int, int]]).decode


class Hint(NamedTuple):
    """The partition keys of rows that had this expiry time. A later hint has a higher `number`."""

    expires_at: int
    number: int
    keys: list[bytes]


class ExpiryIndex:
    """The expiry index of one replica. In each method, `turn` has the changes that the engine does not have yet.

    Invariant: each row with an expiry time has a hint of the newest generation with that time, unless a build has yet
    to reach it.

    - `unbuilt`: the partition key at which the build continues. None: the index is complete.
    - `floor`: no hint lies before it. A new leader begins there, and so does not pass all earlier tombstones.
    - `size`: the bytes of the newest generation. Builds have written `_built_size` of them.
    - `has_outdated`: generations before `_oldest` may still be stored.
    """

    def __init__(self, engine: KvReader, session_space: int, own: ShardDescriptor, expirations: Expirations) -> None:
        self._engine = engine
        self._expirations = expirations
        self._space = prefixed_key(EXPIRY_HINTS, session_space)
        self._record_key = record_key(session_space, b"hints")
        self._format_6_key = record_key(session_space, b"expiry")
        self._end = own.end
        self.range_version = own.range_version
        self.has_outdated = True
        self._oldest = self._newest = self._number = self.size = self._built_size = 0
        self.unbuilt: bytes | None = own.start if expirations.has_times_in_rows else None
        self.floor: Position = _LAST
        if (stored := engine.get(self._record_key)) is not None:
            record = _decode_record(stored)
            self._oldest, self._newest, self._number, self.size, self._built_size, self.unbuilt, self.floor = record

    def set_range(self, turn: WriteBatch, own: ShardDescriptor) -> None:
        """Adapt to a split or a merge, which moves only the end of the range. The rows of a merge need a build."""
        former_end, self._end = self._end, own.end
        self.range_version = own.range_version
        if not self._expirations.has_times_in_rows:
            return
        if self.unbuilt is None and former_end and own.owns(former_end):
            self.unbuilt = former_end
        elif self.unbuilt is not None and not own.owns(self.unbuilt):
            self._end_build()
        self._store(turn)

    def add(self, turn: WriteBatch, rows: Iterable[tuple[bytes, bytes | None]]) -> None:
        """Store hints for those of the rows, by engine key, that have an expiry time."""
        by_time: dict[bytes, list[bytes]] = {}
        for engine_key, stored in rows:
            if stored and stored[FLAGS_AT] & HAS_EXPIRY:
                by_time.setdefault(stored[ROW_HEADER_BYTES:EXPIRY_END], []).append(engine_key[SPACE_BYTES:])
        if not by_time:
            return
        prefix, notice = prefixed_key(self._space, self._newest), self._expirations.notice
        for time, keys in by_time.items():
            expires_at = max(decode_ms(time), 0)
            for first in range(0, len(keys), limits.BACKGROUND_ROWS):
                some = keys[first : first + limits.BACKGROUND_ROWS]
                self._number += 1
                turn[_key(prefix, expires_at, self._number)] = _encode(some)
                self.size += _bytes_of(some)
            if expires_at < self.floor[0]:
                self.floor = (expires_at, 0)
            if notice is not None:
                notice(keys, expires_at)
        self._store(turn)

    def read(self, start: Position, until_ms: int, most: int) -> list[Hint]:
        """Return the engine's hints from `start` on whose time is before `until_ms`, until they have `most` keys."""
        hints: list[Hint] = []
        for generation in range(self._oldest, self._newest + 1):
            prefix = prefixed_key(self._space, generation)
            stored = self._engine.scan(_key(prefix, *start), _key(prefix, until_ms, 0))
            hints += _first_hints(map(_decode_hint, stored), most)
        return _first_hints(sorted(hints), most)

    # Background work. The engine must have all applied entries. ------------------------------------------------------

    def is_bloated(self, row_bytes: int) -> bool:
        """Whether writes have added so many hints that a build, which reads `row_bytes`, is worth its cost."""
        allowed = max(row_bytes // 2, 2 * self._built_size) + limits.SPARE_HINT_BYTES
        return self.unbuilt is None and self.size > allowed

    def begin_generation(self, turn: WriteBatch, own: ShardDescriptor) -> None:
        """Begin a build of all rows, whose hints will replace the present ones."""
        assert self._oldest == self._newest
        self._newest += 1
        self.unbuilt = own.start
        self.size = self._built_size = 0
        self._store(turn)

    def build(self, turn: WriteBatch, rows: list[tuple[bytes, bytes]], rest: bytes | None) -> int:
        """Add the rows from `unbuilt` up to the partition key `rest`, and return the number of new hints.

        A `rest` of None ends the build.
        """
        size, number = self.size, self._number
        self.add(turn, rows)
        self._built_size += self.size - size
        self.unbuilt = rest
        if rest is None:
            self._end_build()
        self._store(turn)
        return self._number - number

    def raise_floor(self, turn: WriteBatch) -> bool:
        """Move the floor to the first hint. Return False if that must wait, because the engine lacks changes."""
        if self._record_key in turn:
            return False
        first = self.read(self.floor, NEVER_MS, 1)
        floor = (first[0].expires_at, first[0].number) if first else _LAST
        if floor != self.floor:
            self.floor = floor
            self._store(turn)
        return True

    def remove(self, turn: WriteBatch, stale: list[Hint]) -> None:
        """Delete stale hints of a complete index."""
        assert self.unbuilt is None
        prefix = prefixed_key(self._space, self._newest)
        for hint in stale:
            turn[_key(prefix, hint.expires_at, hint.number)] = None
            self.size -= _bytes_of(hint.keys)
        self._built_size = min(self._built_size, self.size)
        self._store(turn)

    def take_outdated(self, turn: WriteBatch) -> list[tuple[bytes, bytes]]:
        """Return the engine range of earlier generations, if it must be deleted. Delete the old index's record."""
        self.has_outdated = False
        if self._engine.get(self._format_6_key) is not None:
            turn[self._format_6_key] = None
        return [(self._space, prefixed_key(self._space, self._oldest))] if self._oldest else []

    def _end_build(self) -> None:
        self.has_outdated |= self._oldest < self._newest
        self.unbuilt, self._oldest = None, self._newest

    def _store(self, turn: WriteBatch) -> None:
        record = (self._oldest, self._newest, self._number, self.size, self._built_size, self.unbuilt, self.floor)
        turn[self._record_key] = _encode(record)


def _key(prefix: bytes, expires_at: int, number: int) -> bytes:
    return prefixed_key(prefix + encode_ms(expires_at), number)


def _decode_hint(stored: tuple[bytes, bytes]) -> Hint:
    key, value = stored
    return Hint(decode_ms(key[-16:-8]), int.from_bytes(key[-8:], "big"), _decode_keys(value))


def _first_hints(hints: Iterable[Hint], most: int) -> list[Hint]:
    """Take hints until they have `most` keys."""
    taken: list[Hint] = []
    for hint in hints:
        taken.append(hint)
        most -= len(hint.keys)
        if most <= 0:
            break
    return taken


def _bytes_of(keys: list[bytes]) -> int:
    return _HINT_BYTES + sum(map(len, keys))
