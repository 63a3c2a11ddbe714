"""The past changes of one shard. All replicas have the same, because they follow from the log.

Each change is written in the same engine batch as the row. New changes go into the space of the sessions, which no
other replica shares. A split leaves the older ones in place: both shards then read them, each for its own keys. Nothing
here deletes stored changes. `zkv.core.node.changefeeds.history_cleaner` deletes those that no replica needs.

A shard of the table `documents` has a second sequence of changes for app rows, such as jobs and cached results. It has
its own limit of bytes and its own range of engine keys. So these rows do not displace the changes of documents, and a
change stream does not read them. All other readers get both sequences, merged by version. The collections and the
catalogues of tenants belong to the main sequence.

The engine keys of the second sequence have the top bit of the version set. A log entry begins that sequence, and
earlier changes stay in the main one. The record `kt` has the version from which the changes of tenants go into the main
sequence. The setting `history_bytes` also reaches the replicas by a log entry, so all drop the same changes.
"""

from bisect import bisect_left, bisect_right
from collections.abc import Iterator, Mapping
from functools import lru_cache
from heapq import merge
from itertools import chain
from typing import Final

from msgspec.structs import replace

from zkv import limits
from zkv.core.formats.apps import kind_of
from zkv.core.formats.documents import is_of_documents
from zkv.core.shard.changefeed.dropped_groups import DroppedGroups
from zkv.core.shard.changefeed.group_index import GroupIndex
from zkv.core.shard.changefeed.messages import REQUESTED
from zkv.core.shard.changefeed.packs import PACK_VERSIONS, Change, scan_changes, store_changes
from zkv.core.shard.changefeed.records import (
    APP_OFFSET,
    APP_RETENTION_RECORD,
    RETENTION_RECORD,
    SIZE_RECORD,
    TENANTS_RECORD,
    ChangeRetention,
    HistorySize,
    KeptPart,
    SetChangeRetention,
    SetGroupOptions,
    SetHistoryOptions,
    decode_parts,
    decode_retention,
    decode_size,
    encode,
    has_all,
    pack_change,
    pack_timed_put,
    pack_timed_puts,
    position_of,
    version_at,
    with_times,
)
from zkv.core.shard.changefeed.selection import Selection, group_of
from zkv.core.shard.changefeed.sequence import ChangeSequence, fewer_parts, joined, joined_parts
from zkv.core.shard.key_layout import SPACE_BYTES, VERSION_BYTES, KvReader, WriteBatch, change_key
from zkv.core.shard.large_values.messages import StoredValue
from zkv.core.shard.metadata import ShardMetadata

SKIPPED_MAX = 1_000
RECENT_ROWS_MAX = 2_000
RECENT_BYTES_MAX = 512 * 1024
_LAST_VERSION: Final = APP_OFFSET - 1 - PACK_VERSIONS  # its block ends within its sequence
_NO_GROUP: Final = b"/"  # its keys belong to the main sequence
_is_of_documents: Final = lru_cache(4_096)(is_of_documents)  # each commit asks this for its key group
Stored = Iterator[tuple[bytes, bytes]]  # changes by engine key
Older = tuple[tuple[int, int], ...]  # (space, last version) of changes from before a split or a merge


class ChangeHistory:
    """The past changes that one replica keeps for changefeeds. Only applied entries change it.

    `keep_ms` is how long they are kept; with 0, none are.

    `space` gets the new changes. `older`: spaces with changes from before a split or a merge.
    `tenant_parts`: from which version on the main sequence has the documents of tenants; empty: it gets none.
    The node sets `index`, on which no entry depends.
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
        self._new: list[Change] = []  # the changes of the main sequence that the turn lacks
        self._new_of_apps: list[Change] = []
        self.dropped_groups = DroppedGroups(metadata)
        self.index: GroupIndex | None = None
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
        self._step_bytes = self.size.bytes_max // limits.KEPT_CHANGES_STEPS
        stored = self._metadata.get(TENANTS_RECORD)
        self.tenant_parts: tuple[KeptPart, ...] = () if stored is None else decode_parts(stored)
        self._group, self._group_sequence = _NO_GROUP, self._main  # of the last change

    @property
    def parts(self) -> tuple[KeptPart, ...]:
        """The ranges of keys with kept changes, and from which version on the main sequence is complete."""
        return self._main.parts

    @property
    def dropped(self) -> int:
        """The version up to which every change was dropped."""
        return min((one.dropped for one in self.sequences), default=0)

    @property
    def surplus(self) -> int:
        """The version up to which the main sequence exceeds the history's size, or 0. The leader then logs a drop."""
        return self._main.surplus(self._step_bytes, self.size.bytes_max) if self.dropped_groups.is_kept else 0

    @property
    def is_indexed(self) -> bool:
        """Whether `index` has all changes of the main sequence."""
        return self.index is not None and (not self.keep_ms or self.index.after <= self._main.dropped)

    def sequence_of(self, key: bytes) -> ChangeSequence:
        """The sequence that gets the changes of this partition key."""
        is_of_apps = not _is_of_documents(key) if self.tenant_parts else bool(kind_of(key))
        return self._apps if self.separates_apps and is_of_apps else self._main

    # Writing ---------------------------------------------------------------------------------------------------------

    def add(
        self,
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
        together = last - version if last > version else 0
        if self.times and type(value) is bytes and not cause and expires_at is None and not is_only_ttl:
            stored = pack_timed_put(value, together, self.times)
        else:
            stored = pack_change(value, together, cause, expires_at, is_only_ttl=is_only_ttl)
            stored = with_times(stored, self.times) if self.times else stored
        engine_key = self._prefix + version.to_bytes(VERSION_BYTES, "big") + key
        if self.separates_apps or self.index is not None:
            self._enter(group_of(key))
        self._keep([(engine_key, stored)], version, version, len(engine_key) + len(stored))

    def add_puts(self, first: int, keys: list[bytes], values: list[bytes], last: int) -> None:
        """As `add` for puts without a TTL and a cause, with the versions from `first` on. `last` is 0 or their last."""
        group = group_of(min(keys))
        if self.times and group == group_of(max(keys)):
            self._enter(group)
            prefix, stored = self._prefix, pack_timed_puts(values, self.times, is_batch=last > 0)
            changes = [
                (prefix + (first + place).to_bytes(VERSION_BYTES, "big") + key, stored[place])
                for place, key in enumerate(keys)
            ]
            size = sum(map(len, chain(keys, stored))) + (SPACE_BYTES + VERSION_BYTES) * len(keys)
            if self._group_sequence.new_bytes + size < self._step_bytes:  # else a step can end at any of them
                self._keep(changes, first, first + len(keys) - 1, size)
                return
        for place, key in enumerate(keys):
            self.add(first + place, key, values[place], last=last)

    def _enter(self, group: bytes) -> None:
        if group != self._group:
            self._group, self._group_sequence = group, self.sequence_of(group)

    def _keep(self, changes: list[Change], first: int, last: int, size: int) -> None:
        """Keep changes of the entered key group, which have the versions from `first` to `last`."""
        sequence, index = self._group_sequence, self.index
        if sequence.offset:
            self._new_of_apps += [(_moved(key, sequence.offset), stored) for key, stored in changes]
        else:
            self._new += changes
            if index is not None:
                index.add(self._group, first, last)
        self._recent += changes
        self._recent_bytes += size
        if self._recent_bytes > RECENT_BYTES_MAX or len(self._recent) > RECENT_ROWS_MAX:
            self._forget_recent()
        sequence.new_bytes += size
        if sequence.new_bytes >= self._step_bytes:
            self._end_step(sequence, last)
            self._forget_older()

    def _end_step(self, sequence: ChangeSequence, version: int) -> None:
        """End a step. If the leader logs the drops with their groups, drop only what it is far too late for."""
        bytes_max, before = self.size.bytes_max, self._main.dropped
        if sequence is self._main and self.dropped_groups.is_kept:
            bytes_max += bytes_max // 2
        sequence.end_step(version, self._step_bytes, bytes_max)
        self._give_up_groups(before)

    def _give_up_groups(self, before: int) -> None:
        """Follow a drop that has named no groups, if the main sequence has dropped changes after `before`."""
        if self._main.dropped > before:
            self.dropped_groups.give_up(self._main.dropped)
            self._trim_index()

    def _trim_index(self) -> None:
        if self.index is not None:
            self.index.drop(self._main.dropped)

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
            self.index = None
            self.dropped_groups.end()
            for record in (RETENTION_RECORD, APP_RETENTION_RECORD, SIZE_RECORD, TENANTS_RECORD):
                self._metadata.delete(record)
            self.load()
            return
        if not self.keep_ms:
            self._main.put(ChangeRetention(entry.keep_ms, (KeptPart(b"", counter),)))
        if isinstance(entry, SetGroupOptions):
            self._set_group_options(entry, counter)
        before = self._main.dropped
        for sequence in self.sequences:
            sequence.put(replace(sequence.retention, keep_ms=entry.keep_ms))
            if entry.drop_to:
                sequence.drop(min(entry.drop_to, counter))
        self._give_up_groups(before)
        if isinstance(entry, SetHistoryOptions):
            self._set_options(entry, counter)
        self.load()
        self._forget_older()

    def _set_options(self, entry: SetHistoryOptions, counter: int) -> None:
        if entry.separates_apps and not self.separates_apps:
            self._apps.put(_empty_beside(self._main.retention))
        if entry.size is not None:
            self._metadata.put(SIZE_RECORD, encode(entry.size))
            sequences = self.sequences
            self.store()
            self.load()
            for sequence in sequences:
                self._end_step(sequence, counter)

    def _set_group_options(self, entry: SetGroupOptions, counter: int) -> None:
        if entry.joins_tenants and not self.tenant_parts:
            self._metadata.put(TENANTS_RECORD, encode((KeptPart(b"", counter),)))
        if entry.lists_groups and not self.dropped_groups.is_kept:
            self.dropped_groups.begin(self.parts)
        if entry.drop is not None and self.dropped_groups.is_kept:
            self.dropped_groups.add(entry.drop.groups)
            self.dropped_groups.give_up(entry.drop.unlisted)
            self._main.drop(entry.drop.version)
            self._trim_index()

    def finish(self, turn: WriteBatch) -> None:
        """Add the new changes to the turn that has their rows, and write the records that have changed."""
        if self._new or self._new_of_apps:
            store_changes(turn, self.space, self._new + self._new_of_apps)
            self._new, self._new_of_apps = [], []
        if self.keep_ms:
            self.store()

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

    def has_all_of(self, selection: Selection, position: bytes) -> bool:
        """Whether the main sequence has dropped no change of the selection from `position` on."""
        if has_all(self.parts, selection.start, selection.end, position):
            return True
        return self.dropped_groups.spares(selection, position)

    def has_tenants(self, start: bytes, end: bytes, position: bytes) -> bool:
        """Whether the main sequence has got the changes of tenants' documents in [start, end) from `position` on."""
        return bool(self.tenant_parts) and has_all(self.tenant_parts, start, end, position)

    def is_unchanged(self, start: bytes, end: bytes, position: bytes) -> bool:
        """Whether `index` proves that the documents [start, end) have no change from `position` on."""
        version, parts = version_at(position), self._main.parts
        if self.index is None or len(parts) != 1 or not self.tenant_parts:
            return False
        is_kept = max([part.dropped for part in parts + self.tenant_parts]) < version
        return is_kept and self.index.spares(start, end, version)

    def read_indexed(self, selection: Selection, position: bytes) -> Stored:
        """As `read`, but only the versions that have changed a key group of the selection. `index` must have them."""
        assert self.index is not None
        for first, last in self.index.runs_from(version_at(position), selection):
            position = max(position, position_of(first))
            yield from _own(self._between(position, last), self.parts, selection.start, selection.end)
            position = max(position, position_of(last + 1))

    def _between(self, position: bytes, last: int) -> Stored:
        """The changes of the main sequence from `position` up to the version `last`, and perhaps of app rows."""
        recent, first = self._recent, self._prefix + position
        if recent and first >= recent[0][0][: SPACE_BYTES + VERSION_BYTES]:
            end = bisect_left(recent, (self._prefix + position_of(last + 1), b""))
            return iter(recent[bisect_left(recent, (first, b"")) : end])
        scans = self._scans(position, last)
        return scans[0] if len(scans) == 1 else merge(*scans, key=_position)

    def _scans(self, position: bytes, last: int, offset: int = 0, *, reverse: bool = False) -> list[Stored]:
        """The changes of each space from `position`, which has the sequence's `offset`, up to the version `last`.

        Of two copies of a change, the first counts: that of the last merge, with its expiry time by this clock.
        """
        stops = [*reversed(self.older), (self.space, last)]
        return [
            scan_changes(self._rows, space, position, offset + min(stop, last), reverse=reverse)
            for space, stop in stops
        ]

    def index_earlier(self, count: int) -> int:
        """Extend `index` backwards by about `count` changes. Return how many were read."""
        index, after = self.index, self._main.dropped
        assert index is not None
        scans = self._scans(position_of(after + 1), index.after, reverse=True)
        found: list[tuple[bytes, int]] = []
        for engine_key, _ in merge(*scans, key=_position, reverse=True):
            version = version_at(engine_key[SPACE_BYTES:])
            if len(found) >= count and version < found[-1][1]:
                after = version
                break
            found.append((group_of(engine_key[SPACE_BYTES + VERSION_BYTES :]), version))
        index.add_earlier(found, min(after, index.after))
        return len(found)

    def read(self, start: bytes, end: bytes, position: bytes, *, with_apps: bool = True) -> Stored:
        """The kept changes of the partition keys [start, end) from `position` on, as of this call.

        They are in the order of their versions, by engine keys without an offset. An `end` of b"" means no end. After
        SKIPPED_MAX changes of other shards, one of them is returned too, so that the caller can pause. Without
        `with_apps`, some changes of app rows can remain as well. Each reader filters by key anyway.
        """
        if not self.keep_ms:
            return iter(())
        first = max(position, position_of(self._main.dropped + 1))
        # Only the engine knows which sequence has a tenant's change from before `tenant_parts`.
        is_clear = with_apps or not self.tenant_parts or self.has_tenants(start, end, first)
        if is_clear and self._recent and change_key(self.space, first) >= self._recent[0][0]:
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
        scans = self._scans(first, _LAST_VERSION, sequence.offset)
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
        self.index = None
        self.dropped_groups.merge(at, metadata, own.parts, other.parts)
        self._merge_tenant_parts(at, metadata.get(TENANTS_RECORD), merged)
        of_apps = metadata.get(APP_RETENTION_RECORD)
        if of_apps is not None or self.separates_apps:
            own = self._apps.retention if self.separates_apps else _empty_beside(own)
            other = decode_retention(of_apps) if of_apps is not None else _empty_beside(other)
            self._apps.put(joined(own, other, at, merged))
        self.load()
        return merged

    def _merge_tenant_parts(self, at: bytes, stored: bytes | None, merged: int) -> None:
        if stored is not None or self.tenant_parts:
            from_now = (KeptPart(b"", merged),)
            parts = joined_parts(
                self.tenant_parts or from_now, from_now if stored is None else decode_parts(stored), at
            )
            self._metadata.put(TENANTS_RECORD, encode(fewer_parts(parts)))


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
