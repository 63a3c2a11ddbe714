"""Checks and unpacks a `PutBlock`, in which a restore sends sorted rows (rule 94).

A block that cannot enter the log is *declined*: it becomes a condition that never holds, under the same sequence
number. So if an earlier attempt has taken effect, the client gets its result. Otherwise the client sends ordinary puts.
"""

from collections.abc import Callable, Iterable

from msgspec.structs import replace

from zkv import limits
from zkv.core.shard.atomic_batch import AtomicGroup, AtomicOperation, CheckVersion, PutBlock, PutNewBlock
from zkv.core.shard.blocks import BlockRows, check_block
from zkv.core.shard.commands import Put
from zkv.core.shard.compressed_blocks import is_compressed
from zkv.core.shard.descriptor import ShardDescriptor
from zkv.core.shard.unique_appends import NO_VERSION
from zkv.errors import StorageError

_Convert = Callable[[bytes], bytes]  # from a user key to its partition key, or back


class DamagedBlock(StorageError):
    """An accepted block fails its check. The node stops, as for any damage of its log (rule 4)."""


def with_valid_blocks(
    group: AtomicGroup, own: ShardDescriptor, partition: _Convert, user: _Convert, *, may_be_new: bool = False
) -> AtomicGroup:
    """Decline the blocks that are damaged, have a row that this shard would refuse in a put, or come too early."""
    batches = []
    for batch in group.batches:
        is_alone = len(batch.operations) == 1 and not batch.is_part
        operations = list(batch.operations)
        for place, one in enumerate(operations):
            if not isinstance(one, PutBlock):
                continue
            is_early = not may_be_new and (type(one) is PutNewBlock or is_compressed(one.block.data))
            if is_early or not (is_alone and _is_valid(one, own, partition, user)):
                operations[place] = CheckVersion(one.key, NO_VERSION)
        batches.append(replace(batch, operations=tuple(operations)))
    return replace(group, batches=tuple(batches))


def rows_of(put: PutBlock, start: bytes = b"", end: bytes = b"") -> BlockRows:
    """Return the partition keys and values of a block that a leader has accepted for the range [start, end).

    The block is checked again. A replica that skipped it would differ from the others, so damage raises DamagedBlock.
    """
    found = check_block(put.block, start, end, put.ttls_ms)
    if found is None:
        raise DamagedBlock("a block of restored rows in this node's log was damaged after the leader had checked it")
    return found


def puts_of(put: PutBlock) -> list[Put]:
    """Return a Put for each row of an accepted block, for checks of keys and values. The TTLs are left out."""
    keys, values = rows_of(put)
    slot_bytes = len(keys[0]) - len(put.key)
    return list(map(Put, [key[slot_bytes:] for key in keys], values))


def unpacked(operations: Iterable[AtomicOperation]) -> list[AtomicOperation]:
    """Return accepted operations with `puts_of` in place of each block."""
    found: list[AtomicOperation] = []
    for operation in operations:
        if isinstance(operation, PutBlock):
            found += puts_of(operation)
        else:
            found.append(operation)
    return found


def _is_valid(put: PutBlock, own: ShardDescriptor, partition: _Convert, user: _Convert) -> bool:
    found = check_block(put.block, own.start, own.end, put.ttls_ms)
    if found is None or len(found.keys) != put.row_count or len(put.ttls_ms) not in (0, put.row_count):
        return False
    keys = list(map(user, found.keys))
    if not all(keys) or max(map(len, keys)) > limits.KEY_BYTES_MAX:
        return False
    if max(map(len, found.rows)) > limits.VALUE_BYTES_MAX:
        return False
    return keys[0] == put.key and list(map(partition, keys)) == found.keys
