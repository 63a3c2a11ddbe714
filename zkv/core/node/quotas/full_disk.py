"""Which writes a shard accepts while its disks are full: deletions, and what they depend on (rule 6).

A worker must claim a job and renew its lease before it can delete the job. The deletion of a document changes counts,
and that of a Redis key can store an event. Such writes use a bounded part of the reserve of free space.
"""

from collections.abc import Sequence
from typing import Final

from zkv import limits
from zkv.core.node.quotas.full_table import batches_of, live_row
from zkv.core.node.quotas.shard_size import piece_bytes, value_of
from zkv.core.node.write_admission import needs_no_space
from zkv.core.shard.atomic_batch import (
    Append,
    AtomicOperation,
    CheckRange,
    CheckVersion,
    EndUpload,
    ExtendTtl,
    PutWithTtl,
    ReleaseLocks,
)
from zkv.core.shard.commands import Delete, Increment, Put, PutIf
from zkv.core.shard.request_groups import WritingGroup
from zkv.core.shard.state_machine import ShardStateMachine
from zkv.core.shardmap.map_follower import MapFollower
from zkv.core.shardmap.table_layouts import Layout, layout_of
from zkv.ids import ShardId

_WRITE_BYTES: Final = 64  # of an operation in the log and the engine, beside its key and value
_RENEWED_BYTES_MAX: Final = 4_096  # a renewal writes its row again


class FullDisk:
    """Decides which writes the shards of one node accept while their disks are full.

    `debts` has the bytes that each shard has written since it was full, less the data that it has deleted.
    """

    def __init__(self, follower: MapFollower) -> None:
        self.debts: dict[ShardId, int] = {}
        self._follower = follower

    def accepts(self, machine: ShardStateMachine, group: WritingGroup) -> bool:
        """Whether a shard with full disks may write the request group.

        Half of the allowed debt is kept for batches that delete rows.
        """
        shard, shard_map = machine.descriptor.shard, self._follower.map
        if shard not in self.debts and needs_no_space(group):
            return True
        table = shard_map.tables.get(machine.descriptor.table) if shard_map is not None else None
        layout = Layout() if table is None else layout_of(table.name, table.delimiter)
        if shard_map is not None and shard not in self.debts:  # merged and dropped shards get no further write
            self.debts = {known: debt for known, debt in self.debts.items() if known in shard_map.shards}
        debt = self.debts.get(shard, 0)
        others = sum(self.debts.values()) - debt
        for operations in batches_of(group):
            costs = [_cost(machine, layout, operation) for operation in operations]
            if None in costs:
                return False
            cost, (freed, deletes) = sum(filter(None, costs)), _deleted(machine, layout, operations)
            deletes = deletes or _precedes_deletion(layout, operations)
            if cost > freed and others + debt + cost > limits.FULL_DISK_BOOKKEEPING_BYTES // (1 if deletes else 2):
                return False
            debt = max(debt + cost - freed, 0)
        self.debts[shard] = debt
        return True


def _cost(machine: ShardStateMachine, layout: Layout, operation: AtomicOperation) -> int | None:
    """The bytes that an operation uses of the reserve. None: a full disk refuses it."""
    if isinstance(operation, Delete | CheckVersion | CheckRange | ReleaseLocks | EndUpload):
        return 0
    if isinstance(operation, ExtendTtl):
        value = live_row(machine, operation.key) or b""
        is_accepted = len(value) <= _RENEWED_BYTES_MAX
    elif isinstance(operation, Put | PutIf | PutWithTtl | Append | Increment):
        value = b"" if isinstance(operation, Increment) else operation.value
        is_accepted = _is_auxiliary(layout, operation.key, value)
    else:
        return None
    return _WRITE_BYTES + len(operation.key) + len(value) if is_accepted else None


def _deleted(machine: ShardStateMachine, layout: Layout, operations: Sequence[AtomicOperation]) -> tuple[int, bool]:
    """The bytes of data that a batch deletes, and whether it deletes any row."""
    rows = {operation.key: live_row(machine, operation.key) for operation in operations if type(operation) is Delete}
    sizes = [
        0 if _is_auxiliary(layout, key, value_of(stored)) else len(key) + len(stored) + piece_bytes(stored)
        for key, stored in rows.items()
        if stored is not None
    ]
    return sum(sizes), bool(sizes)


def _precedes_deletion(layout: Layout, operations: Sequence[AtomicOperation]) -> bool:
    return all(type(put) is PutWithTtl and layout.precedes_deletion(put.key, put.value) for put in operations)


def _is_auxiliary(layout: Layout, key: bytes, value: bytes) -> bool:
    return layout.is_bookkeeping(key, value) or layout.is_record(key, value)
