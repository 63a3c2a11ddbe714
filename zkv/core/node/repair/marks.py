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
from zkv.core.shard.derived.layout import with_derived
from zkv.core.shard.descriptor import ShardDescriptor, members_of
from zkv.core.shard.key_layout import SPACE_BYTES, KvReader, WriteBatch, numbered_range, prefixed_key
from zkv.core.shard.salvage.key_ranges import KeyRanges
from zkv.core.shard.space_map import SpaceMap
from zkv.ids import ReplicaId, ShardId

KeyRange = tuple[bytes, bytes]
_DERIVED: Final = ((b"e", b"f"), (b"k", b"l"))
_PARTIAL_SNAPSHOTS: Final = (b"i", b"j")
_STORED_TWICE: Final = ((b"a", b"b"), (b"d", b"e"), (b"l", b"m"))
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
    of_rows = marks.lost_parts([(b"r", b"s")])
    effects.delete_now += [one for one in with_derived(of_rows) if one not in of_rows]  # these can have sound rows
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


def missing_copies(rows: KvReader) -> WriteBatch:
    """Return the changes that give each record both its copies again. Old data has only the first."""
    first, second = _copies(rows, b""), _copies(rows, records.SECOND_COPY)
    changes: WriteBatch = {key: value for key, value in second.items() if key not in first}
    changes.update({records.SECOND_COPY + key: value for key, value in first.items() if key not in second})
    return changes


def _copies(rows: KvReader, prefix: bytes) -> dict[bytes, bytes]:
    scans = [rows.scan(prefix + start, prefix + end) for start, end in _STORED_TWICE]
    return {key[len(prefix) :]: value for scan in scans for key, value in scan}


class _Marks:
    """The replicas that were found so far, and the changes of their records."""

    def __init__(self, rows: KvReader, lost: Sequence[KeyRange], logs: Mapping[ReplicaId, RecoveredReplica]) -> None:
        self.effects = Effects(changes=missing_copies(rows))
        self._second = _copies(rows, records.SECOND_COPY)
        self._stored = self._second | _copies(rows, b"")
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
        for key, value in sorted([one for one in self._stored.items() if one[0].startswith(b"d")]):
            replica, record = ReplicaId(int.from_bytes(key[1:], "big")), records.decode_replica_record(value)
            self._records[replica] = record
            self._shards.add(record.descriptor.shard)
            applied, has_lost_state = self._applied(replica), self._has_lost_state(record)
            if applied is None or has_lost_state:
                self._mark(replica, record)
            elif record.damage is not None or self._lost_keys(record):
                self._mark(replica, record, only_rows=record.damage is None or record.lost_only_rows)
            elif (log := self._logs.get(replica)) is not None:
                self._unapplied.append(([entry for entry in log.entries if entry.index > applied], log.commit))

    def replace_missing_records(self) -> None:
        """Mark each replica that only the log has, unless it was deleted or a sound replica's split will create it."""
        for replica in sorted(self._logs, reverse=True):
            key = prefixed_key(b"d", replica)
            if self.is_lost(key) and (not self._second or self.is_lost(records.SECOND_COPY + key)):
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
        self._mark(replica, record)

    def _mark(self, replica: ReplicaId, record: records.ReplicaRecord, *, only_rows: bool = False) -> None:
        """Add what is lost now to what the replica did not know before."""
        info, before = record.descriptor, records.unknown_of(record)
        lacks_position = self._applied(replica) is None or not record.space
        sessions = [one for one in records.owned_ranges(record) if one[0].startswith(b"s")]
        keys = self._lost_keys(record) if record.space else [(info.start, info.end)]
        unknown = msgspec.structs.replace(
            before,
            rows=KeyRanges([*before.rows, *keys]).within(),
            lacks_state=before.lacks_state or lacks_position or bool(self.lost_parts(sessions)),
            lacks_counter=before.lacks_counter or lacks_position,
        )
        records.store_record(self.effects.changes, replica, records.marked(record, unknown, lost_only_rows=only_rows))
        if lacks_position:  # the log's descriptor may be as old as its start
            index, term = self._logs[replica].start if replica in self._logs else (FIRST.index, FIRST.term)
            records.store_applied(self.effects.changes, replica, records.Applied(index, term, info.range_version, b""))

    def _applied(self, replica: ReplicaId) -> int | None:
        """Return the replica's applied index, or None if that is lost or lies before its log."""
        stored = self._stored.get(prefixed_key(b"a", replica))
        index = -1 if stored is None else records.decode_applied(stored).index
        return index if index >= (self._logs[replica].start[0] if replica in self._logs else 0) else None

    def _lost_keys(self, record: records.ReplicaRecord) -> list[KeyRange]:
        """Return the ranges of partition keys with lost rows, also of those that a merge has copied."""
        info, copying = record.descriptor, record.merging.copying
        ranges = SpaceMap(record.space, record.more).ranges(info.start, info.end)
        if copying is not None:
            ranges += SpaceMap(copying.space).ranges(copying.merge.at, copying.merge.end)
        parts = self.lost_parts(ranges)
        return [(start[SPACE_BYTES:], end[SPACE_BYTES:]) for start, end in parts]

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
