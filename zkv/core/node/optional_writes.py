"""Decides whether a leader logs the operations that it may replace. Callers accept either effect.

A DeleteOnward can become the deletion of only its first row.
"""

from msgspec.structs import replace

from zkv import limits
from zkv.core.multiraft.multiraft import MultiRaft
from zkv.core.node.pending_requests import PendingWrite
from zkv.core.shard.atomic_batch import BLOCKS, AtomicBatch, AtomicGroup, DeleteOnward
from zkv.core.shard.commands import Delete
from zkv.core.shard.derived.size_sample import bytes_per_sample
from zkv.core.shard.range_deletion import deletable_range
from zkv.core.shard.state_machine import ShardStateMachine


def as_proposed(write: PendingWrite, host: MultiRaft[ShardStateMachine], machine: ShardStateMachine) -> PendingWrite:
    """Return the write for the next entry."""
    group = write.group
    if not isinstance(group, AtomicGroup):
        return write
    kinds = set(map(type, group.operations))
    if kinds & BLOCKS:
        host.has_changes = True  # only a full turn tells the store of a block
    if DeleteOnward not in kinds:
        return write
    deletions = [batch for batch in group.batches if DeleteOnward in map(type, batch.operations)]
    if len(deletions) == 1 and _is_worth_a_space(deletions[0], machine):
        host.has_changes = True  # so full turns send and commit the entry; a shortcut turn cannot delete a range
        return write
    return write._replace(group=replace(group, batches=tuple(map(_with_single_deletions, group.batches))))


def _with_single_deletions(batch: AtomicBatch) -> AtomicBatch:
    operations = [Delete(one.key, one.version) if type(one) is DeleteOnward else one for one in batch.operations]
    return replace(batch, operations=tuple(operations))


def _is_worth_a_space(batch: AtomicBatch, machine: ShardStateMachine) -> bool:
    """Whether the batch would delete a large range. Its space stays in the map until a snapshot replaces the rows."""
    span = deletable_range(batch, machine.descriptor, machine.rows, machine.transactions, machine.partition)
    if span is None or len(machine.spaces.more) + 1 >= limits.SPACES_PER_REPLICA_MAX:
        return False
    start, end = span
    sizes = [size for key, size in machine.rows.sample.sizes.items() if start <= key < end]
    return sum(map(bytes_per_sample, sizes)) >= limits.RANGE_DELETION_BYTES_MIN
