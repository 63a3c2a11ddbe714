"""Builds atomic batches, and applies them to a shard."""

from tests.core.shard.atomic_groups import atomic_group
from tests.core.shard.shards import ALICE, Shard
from zkv.core.raft.messages import EntryKind
from zkv.core.shard import records
from zkv.core.shard.atomic_batch import AtomicGroup, AtomicOperation
from zkv.core.shard.commands import MAJORITY, Rejected, Result
from zkv.ids import ShardId


def batch(first: int, *operations: AtomicOperation, lowest: int = 1) -> AtomicGroup:
    return atomic_group(1, ShardId(1), 3, 1_000, ALICE, first, lowest, MAJORITY, False, operations)


def apply(shard: Shard, group: AtomicGroup) -> list[Result] | Rejected:
    (outcome,) = apply_entry(shard, group)
    return outcome


def apply_entry(shard: Shard, *groups: AtomicGroup) -> list[list[Result] | Rejected]:
    return shard.entry(EntryKind.BATCH, records.encode(groups))


def value(shard: Shard, key: bytes) -> bytes | None:
    row = shard.get(key)
    return row.value if row is not None else None
