"""The past changes of one shard. All replicas have the same, because they follow from the log.

Each change is written in the same engine batch as the row. New changes go into the space of the sessions, which no
other replica shares. A split leaves the older ones in place: both shards then read them, each for its own keys. Nothing
here deletes stored changes. `zkv.core.node.changefeeds.history_cleaner` deletes those that no replica needs.
"""

from bisect import bisect_left, bisect_right
from collections.abc import Iterator, Mapping
from heapq import merge

from msgspec.structs import replace

from zkv import limits
from zkv.core.shard.changefeed.messages import REQUESTED
from zkv.core.shard.changefeed.records import (
    RETENTION_RECORD,
    ChangeRetention,
    KeptPart,
    SetChangeRetention,
    decode_retention,
    encode,
    pack_change,
    position_of,
)
from zkv.core.shard.key_layout import SPACE_BYTES, VERSION_BYTES, KvReader, WriteBatch, change_key, numbered_range
from zkv.core.shard.large_values.messages import StoredValue
from zkv.core.shard.metadata import ShardMetadata

SKIPPED_MAX = 1_000
RECENT_ROWS_MAX = 2_000
RECENT_BYTES_MAX = 512 * 1024
Older = tuple[tuple[int, int], ...]  # (space, last version) of changes from before a split or a merge


class ChangeHistory:
    """The past changes that one replica keeps for changefeeds. Only applied entries change it.

    `keep_ms` is how long they are kept; with 0, none are.

    `space` gets the new changes. `older`: spaces with changes from before a split or a merge.
    """

    def __init__(self, metadata: ShardMetadata, rows: KvReader, space: int, older: Older) -> None:
        self.space = space
        self.older = older
        self._metadata = metadata
        self._rows = rows
        self._prefix = change_key(space, b"")
        # The latest changes, so that a changefeed without backlog does not scan the engine in each turn.
        self._recent: list[tuple[bytes, bytes]] = []
        self._recent_bytes = 0
        self.load()

    def load(self) -> None:
        """Read the record again, after a split."""
        stored = self._metadata.get(RETENTION_RECORD)
        self._retention = decode_retention(stored) if stored is not None else ChangeRetention(0, ())
        self.keep_ms = self._retention.keep_ms
        self._new_bytes = self._retention.new_bytes

    @property
    def parts(self) -> tuple[KeptPart, ...]:
        """The ranges of keys with kept changes, and from which version on they are complete."""
        return self._retention.parts

    @property
    def dropped(self) -> int:
        """The version up to which every change was dropped."""
        return min((part.dropped for part in self.parts), default=0)

    # Writing ---------------------------------------------------------------------------------------------------------

    def add(
        self,
        changes: WriteBatch,
        version: int,
        key: bytes,
        value: StoredValue | None,
        *,
        last: int = 0,
        cause: int = REQUESTED,
        expires_at: int | None = None,
        is_only_ttl: bool = False,
    ) -> None:
        """Keep one change; see StoredChange."""
        stored = pack_change(value, last - version if last > version else 0, cause, expires_at, is_only_ttl=is_only_ttl)
        engine_key = self._prefix + version.to_bytes(VERSION_BYTES, "big") + key
        changes[engine_key] = stored
        self._recent.append((engine_key, stored))
        self._recent_bytes += len(engine_key) + len(stored)
        if self._recent_bytes > RECENT_BYTES_MAX or len(self._recent) > RECENT_ROWS_MAX:
            self._forget_recent()
        self._new_bytes += len(engine_key) + len(stored)
        if self._new_bytes >= limits.KEPT_CHANGES_BYTES // limits.KEPT_CHANGES_STEPS:
            self._end_step(version)

    def _forget_recent(self) -> None:
        self._recent, self._recent_bytes = [], 0

    def set_retention(self, entry: SetChangeRetention, range_version: int, counter: int) -> None:
        """Apply the log entry, if it is for this range version. `counter`: the version of the last change."""
        if entry.range_version != range_version:
            return
        if not entry.keep_ms:
            self.older = ()
            self._forget_recent()
            self._metadata.delete(RETENTION_RECORD)
            self.load()
            return
        if not self.keep_ms:
            self._store(ChangeRetention(entry.keep_ms, (KeptPart(b"", counter),)))
            return
        self._store(replace(self._retention, keep_ms=entry.keep_ms, new_bytes=self._new_bytes))
        if entry.drop_to:
            self._drop(min(entry.drop_to, counter))

    def store(self) -> None:
        """Write the record if it has changed. Called at the end of a turn, and before a split."""
        if self._new_bytes != self._retention.new_bytes:
            self._store(replace(self._retention, new_bytes=self._new_bytes))

    def _end_step(self, version: int) -> None:
        """End a step: a run of changes that is dropped as a whole.

        Then drop the oldest steps above the limit of bytes.
        """
        steps = (*self._retention.steps, (version, self._new_bytes))
        self._store(replace(self._retention, steps=steps, new_bytes=0))
        step_bytes = limits.KEPT_CHANGES_BYTES // limits.KEPT_CHANGES_STEPS
        while steps := self._retention.steps:
            size = self._retention.size
            if size - steps[0][1] < limits.KEPT_CHANGES_BYTES - step_bytes and size < 2 * limits.KEPT_CHANGES_BYTES:
                return
            self._drop(steps[0][0])

    def _drop(self, version: int) -> None:
        """Drop the changes up to this version. The parts of a merged shard become one (`merge`)."""
        dropped = max(version, self.dropped)
        steps = tuple(step for step in self._retention.steps if step[0] > dropped)
        parts = tuple(KeptPart(part.start, max(part.dropped, dropped)) for part in self.parts)
        if all(part.dropped == dropped for part in parts):
            parts = (KeptPart(b"", dropped),)
        self.older = tuple(one for one in self.older if one[1] > dropped)
        self._store(replace(self._retention, parts=parts, steps=steps))

    def _store(self, retention: ChangeRetention) -> None:
        self._metadata.put(RETENTION_RECORD, encode(retention))
        self.load()

    # Reading ---------------------------------------------------------------------------------------------------------

    def scan(self, start: bytes, end: bytes, position: bytes = b"") -> Iterator[tuple[bytes, bytes]]:
        """The kept changes of the partition keys [start, end) from `position` on, by engine key, as of this call.

        They are in the order of their versions. An `end` of b"" means no end. After SKIPPED_MAX changes of other
        shards, one of them is returned too, so that the caller can pause. Each reader filters by key anyway.
        """
        if not self.keep_ms:
            return iter(())
        first = max(position, position_of(self.dropped + 1))
        if self._recent and change_key(self.space, first) >= self._recent[0][0]:
            recent = self._recent[bisect_left(self._recent, (change_key(self.space, first), b"")) :]
            return _own(iter(recent), self.parts, start, end)
        # Of two copies of a change, the first counts: that of the last merge, with its expiry time by this clock.
        scans = [
            self._rows.scan(change_key(space, first), change_key(space, position_of(last + 1)))
            for space, last in reversed(self.older)
        ]
        scans.append(self._rows.scan(change_key(self.space, first), numbered_range(b"p", self.space)[1]))
        return _own(merge(*scans, key=_position) if self.older else scans[0], self.parts, start, end)

    # Splits and merges -----------------------------------------------------------------------------------------------

    def older_after_split(self, counter: int) -> Older:
        """The spaces that the new shard of a split reads beside its own."""
        return ((self.space, counter), *self.older) if self.keep_ms else ()

    def merge(self, at: bytes, space: int, metadata: Mapping[bytes, bytes], counter: int, own_counter: int) -> int:
        """Add the changes of a merged shard, which are in `space`. `at` is its first partition key.

        `metadata` has its records. `counter` and `own_counter` are the last versions of both shards. Returns the last
        version of the merged one. If changes are kept, it is above all versions that both may have used. So a version
        to drop names the same changes for both.
        """
        merged = max(counter, own_counter)
        stored = metadata.get(RETENTION_RECORD)
        if stored is None and not self.keep_ms:
            return merged
        merged += 1
        self._forget_recent()
        self.store()
        own = self._retention if self.keep_ms else ChangeRetention(0, (KeptPart(b"", merged),))
        other = decode_retention(stored) if stored is not None else ChangeRetention(0, (KeptPart(b"", merged),))
        if stored is not None:
            self.older = (*self.older, (space, counter))
        first = max(0, bisect_right([part.start for part in other.parts], at) - 1)
        parts = [part for part in own.parts if part.start < at]
        parts += [KeptPart(max(part.start, at), part.dropped) for part in other.parts[first:]]
        keep_ms = max(own.keep_ms, other.keep_ms)
        self._store(ChangeRetention(keep_ms, tuple(parts), ((merged, own.size + other.size),)))
        return merged


def _own(
    stored: Iterator[tuple[bytes, bytes]], parts: tuple[KeptPart, ...], start: bytes, end: bytes
) -> Iterator[tuple[bytes, bytes]]:
    """Yield the stored changes of the keys [start, end), without dropped ones and second copies from before a split.

    In a run of dropped changes or changes of other keys, every SKIPPED_MAX-th one is yielded too.
    """
    starts, previous, skipped = [part.start for part in parts], b"", 0
    for engine_key, value in stored:
        position = engine_key[SPACE_BYTES:]
        key = position[VERSION_BYTES:]
        if position == previous:
            continue
        dropped = parts[bisect_right(starts, key) - 1].dropped
        is_own = start <= key and (not end or key < end) and int.from_bytes(position[:VERSION_BYTES], "big") > dropped
        skipped = 0 if is_own else skipped + 1
        if is_own or skipped >= SKIPPED_MAX:
            previous, skipped = position, 0
            yield engine_key, value


def _position(row: tuple[bytes, bytes]) -> bytes:
    return row[0][SPACE_BYTES:]
