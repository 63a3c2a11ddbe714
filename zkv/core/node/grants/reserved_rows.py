"""Reads the rows that a leader sends with a reservation, so that the holder needs no read of its own."""

from typing import Final

from zkv.core.shard.atomic_batch import AtomicOperation, CheckRange, CheckVersion
from zkv.core.shard.commands import Delete
from zkv.core.shard.grants.reservations import Reserve
from zkv.core.shard.key_layout import FLAGS_AT, WriteBatch
from zkv.core.shard.stamped_reads import (
    keys_to_read,
)
from zkv.core.shard.state_machine import ShardStateMachine

_ROWS_BYTES_MAX: Final = 32 * 1024


def meets_locks(machine: ShardStateMachine, group: Reserve) -> bool:
    """Whether a prepared transaction may still change the keys, or keep the holder from writing them."""
    if not machine.transactions.prepared:
        return False
    operations: list[AtomicOperation] = [CheckVersion(key, 0) for key in keys_to_read(group)]
    operations += [Delete(key) for key in group.written]
    operations += [CheckRange(start, end, 0, 0) for start, end in group.ranges]
    return bool(machine.transactions.holders(operations))


def rows_for_holder(
    machine: ShardStateMachine, group: Reserve, turn: WriteBatch
) -> tuple[tuple[bytes, bytes | None], ...]:
    """Return the rows of the read keys, up to a limit of bytes. Rows with flags, such as a TTL, are left out.

    `turn` has the applied changes that the engine lacks so far.
    """
    if machine.expirations.old.by_key:  # the flags of a row do not show these expiry times
        return ()
    rows: list[tuple[bytes, bytes | None]] = []
    size = 0
    for key in keys_to_read(group):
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
