"""Repairs a replica on a disk without room for two copies of its shard (rule 77).

The damaged replica deletes its own rows as far as its snapshot has arrived, and marks them as lost in the same batch.
If no sound replica is left before the snapshot is complete, the last resort takes these rows from the partial snapshot.
"""

from msgspec.structs import replace

from zkv.core.multiraft.multiraft import LocalReplica
from zkv.core.multiraft.replica_lifecycle import ReplicaLifecycle
from zkv.core.shard import records
from zkv.core.shard.derived.layout import derived_entries
from zkv.core.shard.descriptor import ShardDescriptor
from zkv.core.shard.key_layout import WriteBatch, numbered_range, row_key, row_range
from zkv.core.shard.salvage.key_ranges import KeyRanges
from zkv.core.shard.salvage.known_rows import stored_rows
from zkv.core.shard.space_map import SpaceMap
from zkv.core.shard.state_machine import ShardStateMachine
from zkv.core.snapshot.resume import last_stored_key, next_key
from zkv.ids import ReplicaId

Lifecycle = ReplicaLifecycle[ShardStateMachine]


def delete_copied_rows(lifecycle: Lifecycle, hosted: LocalReplica[ShardStateMachine]) -> None:
    """Delete those rows of a damaged replica that its partial snapshot replaces."""
    record, effects = hosted.damaged, lifecycle.turn.effects
    if record is None or hosted.installing or hosted.destroyed:
        return
    unknown = records.unknown_of(record)
    start = max(record.descriptor.start, unknown.copied_to)
    end = _copied_to(lifecycle, hosted.replica.id, record.descriptor)
    if start < end:
        unknown = replace(unknown, rows=KeyRanges([*unknown.rows, (start, end)]).within(), copied_to=end)
        hosted.damaged = records.marked(record, unknown, lost_only_rows=record.lost_only_rows)
        records.store_record(effects.changes, hosted.replica.id, hosted.damaged)
        effects.delete_now += SpaceMap(record.space, record.more).ranges(start, end)


def take_copied_rows(lifecycle: Lifecycle, machine: ShardStateMachine, lost: KeyRanges, until: bytes) -> bytes:
    """Give the machine the partial snapshot's rows below `until`. Return the end of their range, or b"" for none.

    Call it after the log was applied, because these rows may contain its writes already. They stay in their space, so
    they need no room. Each key that the log has decided keeps that result.
    """
    info, effects = machine.descriptor, lifecycle.turn.effects
    turn, end = effects.changes, min(until, _copied_to(lifecycle, machine.replica, info))
    if end <= info.start:
        return b""
    space = lifecycle.partial_snapshots.end(machine.replica, turn)
    assert space is not None
    written = {row_key(space, key): row for key, row in stored_rows(machine, turn, info.start, end)}
    effects.delete_later += machine.spaces.ranges(info.start, end)
    effects.delete_later += [row_range(space, end, b""), numbered_range(b"s", space)]
    machine.rows.spaces = machine.spaces.replaced(info.start, b"" if end == info.end else end, space)
    decided = [key for key, _ in stored_rows(machine, turn, info.start, end) if not lost.has(key)]
    changes: WriteBatch = {row_key(space, key): None for key in decided}
    changes.update(written)
    turn.update(changes)
    turn.update(derived_entries(changes.items(), replaces=True))
    return end


def _copied_to(lifecycle: Lifecycle, replica: ReplicaId, info: ShardDescriptor) -> bytes:
    """Return the key below which the replica's partial snapshot has the shard's rows, or b"" if it has none."""
    space = lifecycle.partial_snapshots.space_of(replica)
    last = None if space is None else last_stored_key(lifecycle.rows, space)
    if last is None:
        return b""
    return next_key(last) if info.owns(last) else info.end
