"""The rows of one replica, as entries read and change them. Every change of a row goes through `ShardRows.change`."""

from collections.abc import Iterator
from typing import Final, NamedTuple

from zkv.core.shard.changefeed.history import ChangeHistory
from zkv.core.shard.expiry.expirations import Expirations
from zkv.core.shard.key_layout import SPACE_BYTES, KvReader, WriteBatch, pack_row
from zkv.core.shard.space_map import SpaceMap, scan

KEEP_TTL: Final = -1
SAME_ROW: Final = -1  # as the version of a change: only the TTL changes


class RowChange(NamedTuple):
    """The arguments of `ShardRows.change`.

    - `key`: a partition key. `value` None: the row is deleted, unless `version` is SAME_ROW.
    - `ttl_ms` begins when the row changes. 0: the row has no TTL. KEEP_TTL: its expiry time stays.
    - `flags`: those of `key_layout`, except HAS_EXPIRY, which follows from `ttl_ms`.
    """

    key: bytes
    version: int
    value: bytes | None
    ttl_ms: int = 0
    flags: int = 0


class ShardRows:
    """`turn`, in each method, has the changes that the engine does not have yet."""

    def __init__(self, engine: KvReader, spaces: SpaceMap, expirations: Expirations, history: ChangeHistory) -> None:
        self.engine = engine
        self.spaces = spaces
        self._expirations = expirations
        self._history = history

    def get(self, turn: WriteBatch, key: bytes) -> bytes | None:
        """The stored row with this partition key, or None."""
        engine_key = self.spaces.row_key(key)
        return turn[engine_key] if engine_key in turn else self.engine.get(engine_key)

    def in_range(self, turn: WriteBatch, start: bytes, end: bytes) -> Iterator[tuple[bytes, bytes]]:
        """The stored rows of the partition keys [start, end), by partition key. An `end` of b"" means no end.

        Their order differs between replicas, because it depends on which rows are in `turn`. So a result must not
        depend on where its caller stops.
        """
        ranges = self.spaces.ranges(start, end)
        for engine_key, changed in turn.items():
            if changed is not None and any(first <= engine_key < after for first, after in ranges):
                yield engine_key[SPACE_BYTES:], changed
        for engine_key, stored in scan(self.engine, ranges):
            if engine_key not in turn:
                yield engine_key[SPACE_BYTES:], stored

    def change(
        self,
        turn: WriteBatch,
        key: bytes,
        version: int,
        value: bytes | None,
        ttl_ms: int = 0,
        flags: int = 0,
        last: int = 0,
    ) -> None:
        """Change a row, its TTL, and the shard's history; see RowChange. `last`: the highest version of its batch."""
        if ttl_ms != KEEP_TTL and (ttl_ms or self._expirations.by_key):
            self._expirations.start(key, ttl_ms)
        if version == SAME_ROW:
            return
        turn[self.spaces.row_key(key)] = None if value is None else pack_row(version, value, flags)
        if self._history.keep_ms:
            self._history.add(turn, version, key, value, last=last)
