"""Predicts which rows an entry reads when it is applied, so that they can be loaded before. It is only a hint."""

from collections.abc import Sequence
from typing import Final

from zkv.core.raft.messages import Entry, EntryKind
from zkv.core.shard.atomic_batch import ANY_VERSION, AtomicGroup, AtomicOperation, CheckRange, PutWithTtl
from zkv.core.shard.commands import Put
from zkv.core.shard.eviction import named_keys
from zkv.core.shard.expiry.records import decode_expire
from zkv.core.shard.records import decode_batch
from zkv.core.shard.state_machine import ShardStateMachine

_ONLY_PUTS: Final = frozenset({Put})


def keys_read(machine: ShardStateMachine, entry: Entry, *, with_puts: bool) -> list[bytes]:
    """Return the engine keys that the entry probably reads. `with_puts`: each put reads the row that it replaces."""
    if entry.kind == EntryKind.BATCH:
        keys: list[bytes] = []
        for group in decode_batch(entry.payload):
            if isinstance(group, AtomicGroup):
                keys += _user_keys([one for batch in group.batches for one in batch.operations], with_puts=with_puts)
            elif with_puts or not _ONLY_PUTS.issuperset(map(type, group.operations)):
                keys += _user_keys(group.operations, with_puts=with_puts)
        return machine.spaces.row_keys(list(map(machine.partition, keys))) if keys else keys
    if entry.kind == EntryKind.EXPIRE:
        return machine.spaces.row_keys(list(decode_expire(entry.payload).keys))
    if entry.kind == EntryKind.EVICT_ROWS:
        return machine.spaces.row_keys(named_keys(entry.payload))
    return []


def _user_keys(operations: Sequence[AtomicOperation], *, with_puts: bool) -> list[bytes]:
    return [one.key for one in operations if not isinstance(one, CheckRange) and (with_puts or not _is_blind(one))]


def _is_blind(operation: AtomicOperation) -> bool:
    return type(operation) is Put or (type(operation) is PutWithTtl and operation.version == ANY_VERSION)
