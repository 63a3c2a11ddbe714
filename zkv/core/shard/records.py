"""The records of a replica in the state engine, beside its users' rows."""

from typing import Final

import msgspec

from zkv.core.message import Message
from zkv.core.raft.messages import Entry, EntryKind
from zkv.core.shard.commands import Result
from zkv.core.shard.descriptor import ShardDescriptor
from zkv.core.shard.expiry.records import Expire, decode_expire
from zkv.core.shard.key_layout import KvReader, WriteBatch, numbered_range, prefixed_key
from zkv.core.shard.merge.entries import MergeState
from zkv.core.shard.request_groups import WritingGroup
from zkv.core.shard.salvage.records import Unknown
from zkv.core.shard.space_map import SpaceMap
from zkv.ids import ReplicaId, ShardId

SECOND_COPY: Final = b"z"  # the prefix of its engine key
CLOCKED: Final = 0x82  # the first byte of a ClockedBatch: in msgpack, a map with two keys
TIMED: Final = 0x86  # that of a TimedBatch. Each array begins with a higher byte.


class _BatchClock(msgspec.Struct, frozen=True, gc=False):
    """Decodes a ClockedBatch without its request groups."""

    clock: Expire = msgspec.field(name="c")


class ClockedBatch(_BatchClock, frozen=True, forbid_unknown_fields=True, gc=False):
    """The payload of a BATCH entry that first applies `clock`, just as an EXPIRE entry before it would (rule 34).

    It is encoded as a map, whereas a batch without a clock is an array of its request groups.
    """

    groups: tuple[WritingGroup, ...] = msgspec.field(name="g")


class BatchHead(msgspec.Struct, frozen=True, gc=False):
    """Decodes a TimedBatch without its request groups."""

    clock: Expire | None = msgspec.field(name="c")
    time: int = msgspec.field(name="t")
    horizon: int = msgspec.field(name="h")
    old_clients: tuple[bytes, ...] = msgspec.field(name="o")  # the ids of those that pass no times on
    is_check: bool = msgspec.field(name="k")  # see LateCommits


class TimedBatch(BatchHead, frozen=True, forbid_unknown_fields=True, gc=False):
    """The payload of a BATCH entry whose commits get times after `time`. For `horizon`, see ShardTimes."""

    groups: tuple[WritingGroup, ...] = msgspec.field(name="g")


class Applied(Message, frozen=True, gc=False):
    """The applied position, written in the same batch as the rows, so that both always agree.

    `counter`: the shard's version counter (rule 15). `floor`: the newest creation time of an evicted session (rule 13).
    """

    index: int
    term: int
    counter: int
    floor: bytes


class ReplicaRecord(Message, frozen=True, gc=False):
    """The stored record of a replica: its shard as of the applied index, and the spaces of its data (rule 20).

    A split does not move rows, so two replicas can share a space, each with its own range. Sessions have no range:
    `sessions` is their space, 0 if it is `space`. `more`: further spaces, from merged shards (`space_map`). `older`:
    spaces with past changes from before a split or a merge, each with the last version there (`changefeed`).
    `damage`: the replica needs a snapshot, because it has lost state of this range of partition keys (rule 77).
    `lost_only_rows`: all its other state is complete, and so are the node's tombstones. `unknown` has the details.
    """

    descriptor: ShardDescriptor
    space: int
    sessions: int = 0
    more: tuple[tuple[bytes, int], ...] = ()
    merging: MergeState = MergeState()
    older: tuple[tuple[int, int], ...] = ()
    damage: tuple[bytes, bytes] | None = None
    lost_only_rows: bool = False
    unknown: Unknown | None = None


class PartialSnapshotRecord(Message, frozen=True, gc=False):
    """The stored record of the space that an incoming snapshot fills, so that it can resume after a restart."""

    shard: ShardId
    space: int


class SessionRecord(Message, frozen=True, gc=False):
    """The stored results of one client: runs of (first sequence number, results), none below `lowest`."""

    lowest: int
    highest: int
    runs: tuple[tuple[int, tuple[Result, ...]], ...]


encode = msgspec.msgpack.Encoder().encode
_applied = msgspec.msgpack.Decoder(Applied)
_replica_record = msgspec.msgpack.Decoder(ReplicaRecord)
_partial_snapshot = msgspec.msgpack.Decoder(PartialSnapshotRecord)
_session = msgspec.msgpack.Decoder(SessionRecord)
_batch = msgspec.msgpack.Decoder(tuple[WritingGroup, ...])
_clocked_batch = msgspec.msgpack.Decoder(ClockedBatch)
_batch_clock = msgspec.msgpack.Decoder(_BatchClock)
decode_batch_head = msgspec.msgpack.Decoder(BatchHead).decode
decode_timed_batch = msgspec.msgpack.Decoder(TimedBatch).decode


def decode_applied(data: bytes) -> Applied:
    """Decode an Applied record. Raises ValueError if the engine holds anything else."""
    return _applied.decode(data)


def stored_applied(rows: KvReader, replica: ReplicaId) -> Applied:
    """Read the Applied record of a replica that has one."""
    return decode_applied(rows.get(prefixed_key(b"a", replica)) or b"")


def store_twice(changes: WriteBatch, key: bytes, value: bytes | None) -> None:
    """Store or delete a record and its second copy, so that one damaged block cannot lose it (rule 77)."""
    changes[key] = changes[SECOND_COPY + key] = value


def store_applied(changes: WriteBatch, replica: ReplicaId, applied: Applied) -> None:
    """Store a replica's applied position."""
    store_twice(changes, prefixed_key(b"a", replica), encode(applied))


def store_record(changes: WriteBatch, replica: ReplicaId, record: ReplicaRecord) -> None:
    """Store a replica's record."""
    store_twice(changes, prefixed_key(b"d", replica), encode(record))


def marked(record: ReplicaRecord, unknown: Unknown, *, lost_only_rows: bool = False) -> ReplicaRecord:
    """Return the record of a replica that is damaged in this way."""
    damage = record.descriptor.start, record.descriptor.end
    if unknown.rows and not unknown.lacks_state:
        damage = unknown.rows[0][0], unknown.rows[-1][1]
    return msgspec.structs.replace(record, damage=damage, lost_only_rows=lost_only_rows, unknown=unknown)


def unknown_of(record: ReplicaRecord) -> Unknown:
    """Return what a replica does not know. A mark without details means the worst."""
    if record.damage is None:
        return Unknown()
    lacks_more = not record.lost_only_rows
    return record.unknown or Unknown((record.damage,), lacks_state=lacks_more, lacks_counter=lacks_more)


def decode_replica_record(data: bytes) -> ReplicaRecord:
    """Decode a ReplicaRecord. Raises ValueError if the engine holds anything else."""
    return _replica_record.decode(data)


def decode_partial_snapshot(data: bytes) -> PartialSnapshotRecord:
    """Decode a PartialSnapshotRecord. Raises ValueError if the engine holds anything else."""
    return _partial_snapshot.decode(data)


def decode_session(data: bytes) -> SessionRecord:
    """Decode a SessionRecord. Raises ValueError if the engine holds anything else."""
    return _session.decode(data)


def decode_batch(payload: bytes) -> tuple[WritingGroup, ...]:
    """Decode the request groups of a BATCH entry, which were validated before they entered the log (rule 16)."""
    if not payload or payload[0] > TIMED:
        return _batch.decode(payload)
    return decode_timed_batch(payload).groups if payload[0] == TIMED else _clocked_batch.decode(payload).groups


def expire_of(entry: Entry) -> Expire | None:
    """Return the Expire that an entry applies, alone or ahead of its writes; None if it has none."""
    if entry.kind == EntryKind.BATCH:
        if entry.payload and entry.payload[0] == TIMED:
            return decode_batch_head(entry.payload).clock
        return _batch_clock.decode(entry.payload).clock if entry.payload and entry.payload[0] == CLOCKED else None
    return decode_expire(entry.payload) if entry.kind == EntryKind.EXPIRE else None


def owned_ranges(descriptor: ReplicaRecord) -> list[tuple[bytes, bytes]]:
    """[start, end) of all engine keys that only this replica uses: its rows, its sessions, and rows copied by a merge.

    In a shared space, only the replica's own range is included (rule 20).
    """
    info, absorbing = descriptor.descriptor, descriptor.merging.copying
    ranges = SpaceMap(descriptor.space, descriptor.more).ranges(info.start, info.end)
    ranges.append(numbered_range(b"s", descriptor.sessions or descriptor.space))
    if absorbing is not None and absorbing.space:
        ranges += [numbered_range(kind, absorbing.space) for kind in (b"r", b"s")]
    return ranges
