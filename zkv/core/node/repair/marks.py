"""Decides which replicas are damaged after ranges of the engine's keys were lost, and replaces the lost records.

The mark is a part of the replica's record, so no later damage can remove the mark and leave the replica.
"""

from collections.abc import Mapping, Sequence
from typing import Final

import msgspec

from zkv.core.multiraft.election_time import ELECTION_ROW, LOST_ELECTION_ROW
from zkv.core.multiraft.interfaces import RecoveredReplica
from zkv.core.multiraft.replica_lifecycle import FIRST
from zkv.core.multiraft.restart import find_split_children
from zkv.core.multiraft.turn_state import Effects
from zkv.core.node.deleted_versions import LOST_VERSION
from zkv.core.raft.messages import Entry
from zkv.core.shard import records
from zkv.core.shard.derived.layout import BACKFILL_KEY
from zkv.core.shard.descriptor import ShardDescriptor, members_of
from zkv.core.shard.key_layout import SPACE_BYTES, KvReader, numbered_range, prefixed_key
from zkv.core.shard.space_map import SpaceMap
from zkv.ids import ReplicaId, ShardId

KeyRange = tuple[bytes, bytes]
_DERIVED: Final = ((b"e", b"f"), (b"k", b"l"))
_PARTIAL_SNAPSHOTS: Final = (b"i", b"j")
_TOMBSTONES: Final = (b"t", b"u")


def mark_damage(rows: KvReader, lost: Sequence[KeyRange], logs: Mapping[ReplicaId, RecoveredReplica]) -> Effects:
    """Return the `changes` and `delete_now` after which a node may start from rows that lack the ranges `lost`.

    Derived data is built again from the rows. The map, the access policy and the quotas come from the coordinator.
    """
    marks = _Marks(rows, lost, logs)
    marks.check_records()
    marks.replace_missing_records()
    effects = marks.effects
    effects.delete_now.append(_PARTIAL_SNAPSHOTS)
    if marks.loses_derived_data():
        effects.delete_now += _DERIVED
    if marks.is_lost(b"n"):
        effects.changes[b"n"] = (marks.last_space() + 1).to_bytes(8, "big")
    if marks.is_lost(b"u"):
        effects.changes[b"u"] = b""
    if marks.is_lost(b"v"):
        effects.changes[b"v"] = LOST_VERSION
    if marks.is_lost(b"g"):
        effects.changes[b"g"] = b"1"
    if marks.is_lost(ELECTION_ROW):
        effects.changes[ELECTION_ROW] = LOST_ELECTION_ROW
    return effects


class _Marks:
    """The replicas that were found so far, and the changes of their records."""

    def __init__(self, rows: KvReader, lost: Sequence[KeyRange], logs: Mapping[ReplicaId, RecoveredReplica]) -> None:
        self.effects = Effects()
        self._rows = rows
        self._lost = lost
        self._logs = logs
        self._records: dict[ReplicaId, records.ReplicaRecord] = {}
        self._shards: set[ShardId] = set()
        self._unapplied: list[tuple[list[Entry], int]] = []  # of each sound replica, with its commit index

    def lost_parts(self, ranges: Sequence[KeyRange]) -> list[KeyRange]:
        """Return the lost parts of these ranges, in their order."""
        parts = [(max(start, first), min(end, after)) for start, end in ranges for first, after in self._lost]
        return [(start, end) for start, end in parts if start < end]

    def is_lost(self, key: bytes) -> bool:
        """Whether the key lies in a lost range."""
        return any(start <= key < end for start, end in self._lost)

    def loses_derived_data(self) -> bool:
        """Whether the derived data is incomplete, or may belong to a space whose number is used again."""
        return bool(self.lost_parts(_DERIVED)) or self.is_lost(b"n")

    def check_records(self) -> None:
        """Mark each replica with a stored record that has lost anything."""
        for key, value in self._rows.scan(b"d", b"e"):
            replica, record = ReplicaId(int.from_bytes(key[1:], "big")), records.decode_replica_record(value)
            self._records[replica] = record
            self._shards.add(record.descriptor.shard)
            applied, keys = self._applied(replica), self._lost_keys(record)
            if applied is None or self._has_lost_state(record):
                self._mark(replica, record, None)
            elif record.damage is not None:
                self._mark(replica, record, None if keys else record.damage, only_rows=record.lost_only_rows)
            elif keys is not None:
                self._mark(replica, record, keys, only_rows=True)
            elif (log := self._logs.get(replica)) is not None:
                self._unapplied.append(([entry for entry in log.entries if entry.index > applied], log.commit))

    def replace_missing_records(self) -> None:
        """Mark each replica that only the log has, unless it was deleted or a sound replica's split will create it."""
        for replica in sorted(self._logs, reverse=True):
            if self.is_lost(prefixed_key(b"d", replica)):
                self._replace_record(replica)
        children = find_split_children(self._unapplied, self._logs, self._shards, self._is_tombstoned)
        for replica in sorted(set(self._logs) - {child for child, _ in children.values()}, reverse=True):
            self._replace_record(replica)

    def last_space(self) -> int:
        """Return the highest space that a stored key or a record names."""
        keys = [start for one in self._records.values() for start, _ in _stored_ranges(one)]
        for kind, end in ((b"p", b"q"), (b"r", b"s"), (b"s", b"t")):
            keys.append(next(self._rows.scan(kind, end, reverse=True), (kind, b""))[0])
        return max([int.from_bytes(key[1:SPACE_BYTES], "big") for key in keys])

    def _replace_record(self, replica: ReplicaId) -> None:
        if replica in self._records or not self._logs[replica].descriptor:
            return
        info = msgspec.msgpack.decode(self._logs[replica].descriptor, type=ShardDescriptor)
        if info.shard in self._shards or self._is_tombstoned(info.shard, replica):  # a later replica has replaced it
            self.effects.changes[_tombstone_key(info.shard, replica)] = b""
            return
        self._shards.add(info.shard)
        record = self._records[replica] = records.ReplicaRecord(info, 0)  # no rows are ever stored in space 0
        self._mark(replica, record, None)

    def _mark(
        self, replica: ReplicaId, record: records.ReplicaRecord, keys: KeyRange | None, *, only_rows: bool = False
    ) -> None:
        keys = keys or (record.descriptor.start, record.descriptor.end)
        marked = msgspec.structs.replace(record, damage=keys, lost_only_rows=only_rows and self._has_derived_data())
        self.effects.changes[prefixed_key(b"d", replica)] = records.encode(marked)
        if self._applied(replica) is None or not record.space:  # the log's descriptor may be as old as its start
            index, term = self._logs[replica].start if replica in self._logs else (FIRST.index, FIRST.term)
            applied = records.Applied(index, term, record.descriptor.range_version, b"")
            self.effects.changes[prefixed_key(b"a", replica)] = records.encode(applied)

    def _has_derived_data(self) -> bool:
        """Whether all rows have their derived data. The backfill skips damaged replicas."""
        stored = None if self.loses_derived_data() else self._rows.get(BACKFILL_KEY)
        if stored is None:
            return False
        start, end = msgspec.msgpack.decode(stored, type=tuple[bytes, bytes])
        return start >= end

    def _applied(self, replica: ReplicaId) -> int | None:
        """Return the replica's applied index, or None if that is lost or lies before its log."""
        key = prefixed_key(b"a", replica)
        stored = None if self.is_lost(key) else self._rows.get(key)
        index = -1 if stored is None else records.decode_applied(stored).index
        return index if index >= (self._logs[replica].start[0] if replica in self._logs else 0) else None

    def _lost_keys(self, record: records.ReplicaRecord) -> KeyRange | None:
        """Return a range of partition keys that covers the replica's lost rows, if it has any."""
        info = record.descriptor
        parts = self.lost_parts(SpaceMap(record.space, record.more).ranges(info.start, info.end))
        return (parts[0][0][SPACE_BYTES:], parts[-1][1][SPACE_BYTES:]) if parts else None

    def _has_lost_state(self, record: records.ReplicaRecord) -> bool:
        """Whether the replica has lost more than users' rows.

        Without the tombstones, a lagging replica could apply a split late and create a deleted replica (rule 22).
        """
        info = record.descriptor
        rows = SpaceMap(record.space, record.more).ranges(info.start, info.end)
        others = [one for one in _stored_ranges(record) if one not in rows]
        return bool(self.lost_parts(others + ([_TOMBSTONES] if len(members_of(info)) > 1 else [])))

    def _is_tombstoned(self, shard: ShardId, replica: ReplicaId) -> bool:
        return bool(list(self._rows.scan(_tombstone_key(shard, replica), prefixed_key(b"t", shard + 1))))


def _tombstone_key(shard: ShardId, replica: ReplicaId) -> bytes:
    return prefixed_key(b"t", shard) + replica.to_bytes(8, "big")


def _stored_ranges(record: records.ReplicaRecord) -> list[KeyRange]:
    """Return the engine ranges with the replica's rows, sessions and kept changes."""
    spaces = [record.sessions or record.space, *[space for space, _ in record.older]]
    if record.merging.copying is not None:
        spaces.append(record.merging.copying.space)
    return records.owned_ranges(record) + [numbered_range(b"p", space) for space in spaces]
