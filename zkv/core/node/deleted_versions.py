"""Remembers the highest row version that a deleted replica of this node may have given.

The coordinator starts a new table of the same name above it, so that versions never repeat (rule 37).
"""

from collections.abc import Iterable
from typing import Final

import msgspec

from zkv.core.multiraft.multiraft import LocalReplica
from zkv.core.raft.messages import Entry, EntryKind, Membership
from zkv.core.shard import records
from zkv.core.shard.atomic_batch import RaiseVersion
from zkv.core.shard.key_layout import VERSION_BYTES, KvReader, WriteBatch
from zkv.core.shard.merge import entries as merge
from zkv.core.shard.recovery import UNKNOWN_VERSIONS, counter_step
from zkv.core.shard.state_machine import ShardStateMachine
from zkv.ids import ReplicaId

ENTRY_VERSIONS_MAX: Final = 1 << 23  # more than the rows that one entry can write or expire
_ROW: Final = b"v"
LOST_VERSION: Final = bytes(VERSION_BYTES) + b"?"  # replaces a lost row; the mark after the version stays
_membership = msgspec.msgpack.Decoder(Membership)


class DeletedVersions:
    """The highest row version of all replicas that this node has deleted.

    `highest` is stored together with the tombstone of each replica, so it is durable before a deletion is.
    """

    def __init__(self, rows: KvReader) -> None:
        self.highest = 0
        self._rows = rows
        self._loss_mark = b""
        self._unreported: set[ReplicaId] = set()  # deleted by this process, after a loss

    def load(self) -> None:
        """Read the stored version."""
        stored = self._rows.get(_ROW) or b""
        self.highest, self._loss_mark = int.from_bytes(stored[:VERSION_BYTES], "big"), stored[VERSION_BYTES:]

    def take_bound(self, replica: ReplicaId) -> int | None:
        """Return the version to report for a deleted replica, or None if damage may have lost it."""
        is_known = not self._loss_mark or replica in self._unreported
        self._unreported.discard(replica)
        return self.highest if is_known else None

    def add(self, hosted: LocalReplica[ShardStateMachine], changes: WriteBatch) -> None:
        """Raise `highest` to the last version that a replica may have given, and store it in `changes`.

        The caller deletes the replica in the same turn.
        """
        if hosted.descriptor is None:
            return
        bound = replica_bound(hosted, self._rows)
        if self._loss_mark:
            self._unreported.add(hosted.replica.id)
        if bound > self.highest:
            self.highest = bound
            changes[_ROW] = bound.to_bytes(VERSION_BYTES, "big") + self._loss_mark


def replica_bound(hosted: LocalReplica[ShardStateMachine], rows: KvReader) -> int:
    """Return an upper bound of the versions in a replica's state and log."""
    machine, replica = hosted.machine, hosted.replica
    if machine is not None:
        counter, merging = machine.counter, machine.merging.state
    elif hosted.damaged is not None:
        counter, merging = records.stored_applied(rows, replica.id).counter, hosted.damaged.merging
        if not hosted.damaged.lost_only_rows:  # the counter may be only the shard's first version
            counter += UNKNOWN_VERSIONS
    else:
        return 0
    return version_bound(counter, merging, replica.membership, replica.suffix(replica.applied))


def version_bound(counter: int, merging: merge.MergeState, members: Membership, unapplied: Iterable[Entry]) -> int:
    """An upper bound of the version counter after these entries. Another replica may have applied them already."""
    copying = merging.copying
    bound = max(counter, copying.counter if copying is not None else 0)
    for entry in unapplied:
        if entry.kind == EntryKind.MEMBERSHIP:
            bound += counter_step(members, _membership.decode(entry.payload))
        elif entry.kind != EntryKind.NOOP:
            bound = max(bound, _raised_to(entry)) + ENTRY_VERSIONS_MAX
    return bound


def _raised_to(entry: Entry) -> int:
    """Return the highest value that the entry can set the version counter to, or 0 if it only increments it."""
    if entry.kind == EntryKind.BATCH:
        operations = [one for group in records.decode_batch(entry.payload) for one in group.operations]
        return max([one.version for one in operations if isinstance(one, RaiseVersion)], default=0)
    chunk = merge.decode_copy_entry(entry.payload) if entry.kind == EntryKind.ABSORB else None
    return chunk.counter if isinstance(chunk, merge.MergeChunk) else 0
