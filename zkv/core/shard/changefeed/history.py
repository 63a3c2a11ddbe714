"""The past changes of one shard. All replicas have the same, because they follow from the log.

Each change is written in the same engine batch as the row. New changes go into the space of the sessions, which no
other replica shares. A split leaves the older ones in place: both shards then read them, each for its own keys. Nothing
here deletes stored changes. `zkv.core.node.changefeeds.history_cleaner` deletes those that no replica needs.

A shard of the table `documents` has a second sequence of changes for app rows, such as jobs and cached results. It has
its own limit of bytes and its own range of engine keys. So these rows do not displace the changes of documents, and a
change stream does not read them. All other readers get both sequences, merged by version.
"""

from bisect import bisect_left, bisect_right
from collections.abc import Iterator, Mapping
from heapq import merge
from itertools import chain

from msgspec.structs import replace

from zkv import limits
from zkv.core.formats.apps import kind_of
from zkv.core.shard.changefeed.messages import REQUESTED
from zkv.core.shard.changefeed.records import (
    APP_OFFSET,
    APP_RETENTION_RECORD,
    RETENTION_RECORD,
    SIZE_RECORD,
    ChangeRetention,
    HistorySize,
    KeptPart,
    SetChangeRetention,
    SetHistoryOptions,
    decode_retention,
    decode_size,
    encode,
    has_all,
    pack_change,
    position_of,
    with_times,
)
from zkv.core.shard.changefeed.sequence import ChangeSequence, joined
from zkv.core.shard.key_layout import SPACE_BYTES, VERSION_BYTES, KvReader, WriteBatch, change_key
from zkv.core.shard.large_values.messages import StoredValue
from zkv.core.shard.metadata import ShardMetadata

SKIPPED_MAX = 1_000
RECENT_ROWS_MAX = 2_000
RECENT_BYTES_MAX = 512 * 1024
Stored = Iterator[tuple[bytes, bytes]]  # changes by engine key
Older = tuple[tuple[int, int], ...]  # (space, last version) of changes from before a split or a merge


class ChangeHistory:
    """The past changes that one replica keeps for changefeeds. Only applied entries change it.

    `keep_ms` is how long they are kept; with 0, none are.

    `space` gets the new changes. `older`: spaces with changes from before a split or a merge.
    """

    def __init__(self, metadata: ShardMetadata, rows: KvReader, space: int, older: Older) -> None:
        self.space = space
        self.older = older
        self.times = b""  # of the commit that is being applied; ShardTimes sets them
        self._metadata = metadata
        self._rows = rows
        self._prefix = change_key(space, b"")
        self._main = ChangeSequence(metadata, RETENTION_RECORD, 0)
        self._apps = ChangeSequence(metadata, APP_RETENTION_RECORD, APP_OFFSET)
        # The latest changes, so that a changefeed without backlog does not scan the engine in each turn.
        self._recent: list[tuple[bytes, bytes]] = []
        self._recent_bytes = 0
        self.load()

    def load(self) -> None:
        """Read the records again, after a split."""
        self._main.load()
        self._apps.load()
        self.keep_ms = self._main.keep_ms
        self.separates_apps = self._apps.keep_ms > 0
        self.sequences = [one for one in (self._main, self._apps) if one.keep_ms]
        stored = self._metadata.get(SIZE_RECORD)
        self.size = decode_size(stored) if stored is not None else HistorySize(0, limits.KEPT_CHANGES_BYTES)

    @property
    def parts(self) -> tuple[KeptPart, ...]:
        """The ranges of keys with kept changes, and from which version on the main sequence is complete."""
        return self._main.parts

    @property
    def dropped(self) -> int:
        """The version up to which every change was dropped."""
        return min((one.dropped for one in self.sequences), default=0)

    def sequence_of(self, key: bytes) -> ChangeSequence:
        """The sequence that gets the changes of this partition key."""
        return self._apps if self.separates_apps and kind_of(key) else self._main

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
        if self.times:
            stored = with_times(stored, self.times)
        engine_key = self._prefix + version.to_bytes(VERSION_BYTES, "big") + key
        sequence = self.sequence_of(key)
        changes[_moved(engine_key, sequence.offset) if sequence.offset else engine_key] = stored
        self._recent.append((engine_key, stored))
        self._recent_bytes += len(engine_key) + len(stored)
        if self._recent_bytes > RECENT_BYTES_MAX or len(self._recent) > RECENT_ROWS_MAX:
            self._forget_recent()
        sequence.new_bytes += len(engine_key) + len(stored)
        if sequence.new_bytes >= self.size.bytes_max // limits.KEPT_CHANGES_STEPS:
            sequence.end_step(version, self.size.bytes_max)
            self._forget_older()

    def _forget_older(self) -> None:
        self.older = tuple(one for one in self.older if one[1] > self.dropped)

    def _forget_recent(self) -> None:
        self._recent, self._recent_bytes = [], 0

    def set_retention(self, entry: SetChangeRetention, range_version: int, counter: int) -> None:
        """Apply the log entry, if it is for this range version. `counter`: the version of the last change."""
        if entry.range_version != range_version:
            return
        if not entry.keep_ms:
            self.older = ()
            self._forget_recent()
            for record in (RETENTION_RECORD, APP_RETENTION_RECORD, SIZE_RECORD):
                self._metadata.delete(record)
            self.load()
            return
        if not self.keep_ms:
            self._main.put(ChangeRetention(entry.keep_ms, (KeptPart(b"", counter),)))
        for sequence in self.sequences:
            sequence.put(replace(sequence.retention, keep_ms=entry.keep_ms))
            if entry.drop_to:
                sequence.drop(min(entry.drop_to, counter))
        if isinstance(entry, SetHistoryOptions):
            self._set_options(entry, counter)
        self.load()
        self._forget_older()

    def _set_options(self, entry: SetHistoryOptions, counter: int) -> None:
        if entry.separates_apps and not self.separates_apps:
            self._apps.put(_empty_beside(self._main.retention))
        if entry.size is not None:
            self._metadata.put(SIZE_RECORD, encode(entry.size))
            for sequence in self.sequences:
                sequence.end_step(counter, entry.size.bytes_max)

    def store(self) -> None:
        """Write the records that have changed. Called at the end of a turn, and before a split."""
        if self.keep_ms:
            for sequence in self.sequences:
                sequence.store()

    # Reading ---------------------------------------------------------------------------------------------------------

    def has_all(self, start: bytes, end: bytes, position: bytes, *, with_apps: bool = True) -> bool:
        """Whether no change that `read` should return for these arguments was dropped.

        App rows need both sequences, because the main one has their changes from before they were kept apart.
        """
        needed = self.sequences if with_apps else [self._main]
        return all(has_all(one.parts, start, end, position) for one in needed)

    def read(self, start: bytes, end: bytes, position: bytes, *, with_apps: bool = True) -> Stored:
        """The kept changes of the partition keys [start, end) from `position` on, as of this call.

        They are in the order of their versions, by engine keys without an offset. An `end` of b"" means no end. After
        SKIPPED_MAX changes of other shards, one of them is returned too, so that the caller can pause. Without
        `with_apps`, some changes of app rows can remain as well. Each reader filters by key anyway.
        """
        if not self.keep_ms:
            return iter(())
        first = max(position, position_of(self._main.dropped + 1))
        if self._recent and change_key(self.space, first) >= self._recent[0][0]:
            recent = self._recent[bisect_left(self._recent, (change_key(self.space, first), b"")) :]
            return _own(iter(recent), self.parts, start, end)
        main = self._scan(self._main, start, end, first)
        if not (with_apps and self.separates_apps):
            return main
        apps = self._scan(self._apps, start, end, _moved(self._prefix + first, APP_OFFSET)[SPACE_BYTES:])
        return merge(main, ((_moved(key, -APP_OFFSET), value) for key, value in apps), key=_position)

    def scan(self, start: bytes, end: bytes, position: bytes = b"") -> Stored:
        """As `read`, but as the changes are stored: one sequence after the other. Snapshots and merges copy this."""
        return chain(*[self._scan(one, start, end, position) for one in self.sequences])

    def _scan(self, sequence: ChangeSequence, start: bytes, end: bytes, position: bytes) -> Stored:
        first = max(position, position_of(sequence.offset + sequence.dropped + 1))
        # Of two copies of a change, the first counts: that of the last merge, with its expiry time by this clock.
        stops = [(space, last + 1) for space, last in reversed(self.older)] + [(self.space, APP_OFFSET - 1)]
        scans = [
            self._rows.scan(change_key(space, first), change_key(space, position_of(sequence.offset + stop)))
            for space, stop in stops
        ]
        return _own(merge(*scans, key=_position) if self.older else scans[0], sequence.parts, start, end)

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
        own = self._main.retention if self.keep_ms else ChangeRetention(0, (KeptPart(b"", merged),))
        other = decode_retention(stored) if stored is not None else ChangeRetention(0, (KeptPart(b"", merged),))
        if stored is not None:
            self.older = (*self.older, (space, counter))
        self._main.put(joined(own, other, at, merged))
        of_apps = metadata.get(APP_RETENTION_RECORD)
        if of_apps is not None or self.separates_apps:
            own = self._apps.retention if self.separates_apps else _empty_beside(own)
            other = decode_retention(of_apps) if of_apps is not None else _empty_beside(other)
            self._apps.put(joined(own, other, at, merged))
        self.load()
        return merged


def _empty_beside(main: ChangeRetention) -> ChangeRetention:
    """The record of a sequence of app rows that has had no change yet."""
    return ChangeRetention(main.keep_ms, main.parts)


def _moved(engine_key: bytes, offset: int) -> bytes:
    """The engine key of a change, with `offset` added to its version."""
    key_at = SPACE_BYTES + VERSION_BYTES
    version = int.from_bytes(engine_key[SPACE_BYTES:key_at].ljust(VERSION_BYTES, b"\0"), "big")
    return engine_key[:SPACE_BYTES] + position_of(version + offset, engine_key[key_at:])


def _own(stored: Stored, parts: tuple[KeptPart, ...], start: bytes, end: bytes) -> Stored:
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
        version = int.from_bytes(position[:VERSION_BYTES], "big") % APP_OFFSET
        is_own = start <= key and (not end or key < end) and version > dropped
        skipped = 0 if is_own else skipped + 1
        if is_own or skipped >= SKIPPED_MAX:
            previous, skipped = position, 0
            yield engine_key, value


def _position(row: tuple[bytes, bytes]) -> bytes:
    return row[0][SPACE_BYTES:]
