"""Decides which range a DeleteOnward deletes at once. It uses only replicated state, so all replicas agree.

The range then gets a new, empty space, and the node deletes the old rows in the background (rule 20). No row is read,
so the range must not have anything that needs to learn of each deleted row.
"""

from collections.abc import Callable

from zkv.core.shard.atomic_batch import AtomicBatch, DeleteOnward
from zkv.core.shard.descriptor import ShardDescriptor
from zkv.core.shard.shard_rows import ShardRows
from zkv.core.shard.transactions.locks import TransactionTable


def deletable_range(
    batch: AtomicBatch,
    own: ShardDescriptor,
    rows: ShardRows,
    transactions: TransactionTable,
    partition: Callable[[bytes], bytes],
) -> tuple[bytes, bytes] | None:
    """Return [start, end) of the partition keys, or None if the batch can delete only the rows that it names."""
    operation = batch.operations[0]
    if not isinstance(operation, DeleteOnward) or len(batch.operations) > 1 or batch.is_part:
        return None
    span = onward_range(operation, own, partition)
    if span is None or rows.keeps_changes:
        return None
    start, end = span
    return None if transactions.has_locks_in(start, end) or rows.has_records_in(start, end) else (start, end)


def onward_range(
    operation: DeleteOnward, own: ShardDescriptor, partition: Callable[[bytes], bytes]
) -> tuple[bytes, bytes] | None:
    """Return the shard's keys from that of the operation to the end of its prefix, if they form a range."""
    start, stem = operation.key, operation.prefix.rstrip(b"\xff")
    if partition(start) != start or not stem:  # a hash table has no ranges of user keys
        return None
    after = stem[:-1] + bytes([stem[-1] + 1])
    return start, min(after, own.end or after)
