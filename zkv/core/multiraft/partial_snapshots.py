"""Snapshots that are not fully received yet. Each has a durable record beside its rows, so that it can be resumed.

The record names a space before the first row is written there. It is deleted in the batch that gives the space to the
replica (`ReplicaLifecycle.install`). After a crash, the next start deletes rows that belong to neither.
"""

from collections.abc import ItemsView
from dataclasses import dataclass

from zkv import limits
from zkv.core.shard import records
from zkv.core.shard.key_layout import KvReader, WriteBatch, prefixed_key
from zkv.ids import ReplicaId, ShardId

_KIND = b"i"


@dataclass(slots=True)
class PartialSnapshot:
    """One partial snapshot. `used_ms`: when a stream last added rows or compared them."""

    shard: ShardId
    space: int
    used_ms: int


class PartialSnapshots:
    """The partial snapshots of one process, by replica. Rows are not deleted here: the caller of `end` decides."""

    def __init__(self, rows: KvReader) -> None:
        self._rows = rows
        self._snapshots: dict[ReplicaId, PartialSnapshot] = {}

    def __bool__(self) -> bool:
        """Whether the process has any partial snapshot."""
        return bool(self._snapshots)

    def load(self, now_ms: int) -> None:
        """Load the records from the engine."""
        for key, value in self._rows.scan(_KIND, b"j"):
            record = records.decode_partial_snapshot(value)
            self._snapshots[ReplicaId(int.from_bytes(key[1:], "big"))] = PartialSnapshot(
                record.shard, record.space, now_ms
            )

    def items(self) -> ItemsView[ReplicaId, PartialSnapshot]:
        """All partial snapshots."""
        return self._snapshots.items()

    def space_of(self, replica: ReplicaId) -> int | None:
        """The space of the replica's partial snapshot, if it has one."""
        snapshot = self._snapshots.get(replica)
        return None if snapshot is None else snapshot.space

    def has(self, replica: ReplicaId, space: int) -> bool:
        """Whether the replica's partial snapshot is stored in `space`."""
        return self.space_of(replica) == space

    def begin(self, replica: ReplicaId, shard: ShardId, space: int, now_ms: int, changes: WriteBatch) -> None:
        """Record that a snapshot will fill `space`, which is still empty."""
        assert replica not in self._snapshots
        self._snapshots[replica] = PartialSnapshot(shard, space, now_ms)
        changes[prefixed_key(_KIND, replica)] = records.encode(records.PartialSnapshotRecord(shard, space))

    def used(self, replica: ReplicaId, now_ms: int) -> None:
        """Note that a stream has added or compared rows of this partial snapshot, so that it does not expire."""
        self._snapshots[replica].used_ms = now_ms

    def end(self, replica: ReplicaId, changes: WriteBatch) -> int | None:
        """Forget the replica's partial snapshot, and add the deletion of its record to `changes`.

        Return its space, whose rows stay, or None if there was no record.
        """
        snapshot = self._snapshots.pop(replica, None)
        if snapshot is None:
            return None
        changes[prefixed_key(_KIND, replica)] = None
        return snapshot.space

    def before(self, replica: ReplicaId, shard: ShardId) -> list[ReplicaId]:
        """Older replicas of the shard with a partial snapshot: `replica` has replaced them."""
        return [one for one, snapshot in self._snapshots.items() if snapshot.shard == shard and one < replica]

    def expired(self, now_ms: int) -> list[ReplicaId]:
        """The replicas with a partial snapshot that was not used for PARTIAL_SNAPSHOT_TTL_MS."""
        return [
            one
            for one, snapshot in self._snapshots.items()
            if now_ms - snapshot.used_ms >= limits.PARTIAL_SNAPSHOT_TTL_MS
        ]
