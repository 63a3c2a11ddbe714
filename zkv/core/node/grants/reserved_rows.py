"""What a leader reads for the reply to a request for a reservation. With it, the holder needs no read of its own."""

from typing import Final

from zkv.core.shard.atomic_batch import AtomicOperation, CheckRange, CheckVersion
from zkv.core.shard.commands import Delete
from zkv.core.shard.grants.reservations import Reserve
from zkv.core.shard.key_layout import FLAGS_AT, WriteBatch
from zkv.core.shard.state_machine import ShardStateMachine

_ROWS_BYTES_MAX: Final = 32 * 1024


def meets_locks(machine: ShardStateMachine, group: Reserve) -> bool:
    """Whether a prepared transaction may still change the keys, or keep the holder from writing them."""
    if not machine.transactions.prepared:
        return False
    operations: list[AtomicOperation] = [CheckVersion(key, 0) for key in group.read]
    operations += [Delete(key) for key in group.written]
    operations += [CheckRange(start, end, 0, 0) for start, end in group.ranges]
    return bool(machine.transactions.holders(operations))


def plain_rows(machine: ShardStateMachine, group: Reserve, turn: WriteBatch) -> tuple[tuple[bytes, bytes | None], ...]:
    """The first rows of the keys, as far as they are small and have no TTL. `turn`: what the engine lacks so far."""
    if machine.expirations.old.by_key:  # the flags of a row do not show these expiry times
        return ()
    rows: list[tuple[bytes, bytes | None]] = []
    size = 0
    for key in group.read:
        partition_key = machine.partition(key)
        if not machine.descriptor.owns(partition_key):
            continue
        row = machine.rows.stored(turn, partition_key)
        size += len(key) + len(row or b"")
        if size > _ROWS_BYTES_MAX:
            break
        if row is None or not row[FLAGS_AT]:
            rows.append((key, row))
    return tuple(rows)
