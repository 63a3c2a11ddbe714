"""Which writes a table accepts while it is above its quota: those that add no data, and bounded bookkeeping."""

from collections.abc import Sequence
from typing import Final, NamedTuple

from zkv.core.node.quotas.shard_size import stored_weight, weight_of
from zkv.core.shard.atomic_batch import (
    Append,
    AtomicGroup,
    AtomicOperation,
    CheckRange,
    CheckVersion,
    EndUpload,
    ExtendTtl,
    IncrementWithTtl,
    PutLarge,
    PutPiece,
    PutWithTtl,
    RaiseVersion,
    ReleaseLocks,
    appended_key,
)
from zkv.core.shard.commands import Delete, Increment, PutIf
from zkv.core.shard.key_layout import VERSION_BYTES
from zkv.core.shard.request_groups import WritingGroup
from zkv.core.shard.state_machine import ShardStateMachine
from zkv.core.shardmap.table_layouts import Layout, Weight

_CREDIT_BYTES: Final = 64 * 1024


class _Growth(NamedTuple):
    """The weight that a batch adds. `frees`: it deletes or shrinks the data of a row."""

    data: int
    bookkeeping: int
    frees: bool


def batches_of(group: WritingGroup) -> Sequence[Sequence[AtomicOperation]]:
    """The operations of the request group that take effect together: each atomic batch, or each single operation."""
    if isinstance(group, AtomicGroup):
        return [batch.operations for batch in group.batches]
    return [(operation,) for operation in group.operations]


class FullTable:
    """Decides at one node which writes a table accepts while it is above its quota.

    A batch that moves data, such as a pop that keeps a copy, can add a few bytes. Without it, a full list would stay
    full. Such batches use up a credit, which deletions restore.
    """

    def __init__(self, layout: Layout) -> None:
        self._layout = layout
        self._credit = _CREDIT_BYTES

    def accepts(self, machine: ShardStateMachine, group: WritingGroup, bookkeeping: int, bookkeeping_max: int) -> bool:
        """Whether every batch of the request group may be written. The changes of this turn are not considered.

        `bookkeeping` is the bytes of the table's bookkeeping rows at this node. Batches that free data can bring it to
        twice `bookkeeping_max`, so that other writers cannot prevent the claim of a job.
        """
        credit = self._credit
        for operations in batches_of(group):
            growth = self._growth(machine, operations)
            room = bookkeeping_max * (2 if growth.frees else 1) - bookkeeping
            if growth.data <= (credit if growth.frees else 0) and growth.bookkeeping <= max(room, -growth.data, 0):
                credit = min(credit - growth.data, _CREDIT_BYTES)
                bookkeeping += growth.bookkeeping
            elif not _is_outdated(machine, operations):
                return False
        self._credit = credit
        return True

    def _growth(self, machine: ShardStateMachine, operations: Sequence[AtomicOperation]) -> _Growth:
        layout, weights = self._layout, dict[bytes, Weight]()
        extended = {operation.key for operation in operations if isinstance(operation, ExtendTtl) and operation.ttl_ms}
        data, bookkeeping, frees = 0, 0, False
        for operation in operations:
            if isinstance(operation, CheckVersion | CheckRange | ExtendTtl | RaiseVersion | ReleaseLocks):
                continue
            if isinstance(operation, PutPiece | PutLarge | EndUpload):
                data += self._upload_growth(operation)
                continue
            key = operation.key
            if isinstance(operation, Append):
                data += sum(layout.weight(appended_key(key, 0), operation.value))
                continue
            before = weights[key] if key in weights else stored_weight(layout, key, live_row(machine, key))
            if isinstance(operation, Delete):
                after = Weight()
            elif isinstance(operation, Increment | IncrementWithTtl):
                after = before if any(before) else layout.weight(key, b"1")
            else:
                after = weight_of(layout, key, operation.value, is_never_evicted=key in extended)
            weights[key] = after
            data += after.data - before.data
            bookkeeping += after.bookkeeping - before.bookkeeping
            frees = frees or after.data < before.data
        return _Growth(data, bookkeeping, frees)

    def _upload_growth(self, step: PutPiece | PutLarge | EndUpload) -> int:
        """Return the bytes that a step of an upload adds to the table's data.

        Each piece counts when it is written. Under a temporary key, the whole value counts at its PutLarge instead.
        """
        if self._layout.is_temporary(step.key):
            return step.value.size if isinstance(step, PutLarge) else 0
        return len(step.key) + len(step.value) if isinstance(step, PutPiece) else 0


def _is_outdated(machine: ShardStateMachine, operations: Sequence[AtomicOperation]) -> bool:
    """Whether a row was replaced or deleted since the version that a condition requires.

    Then the batch writes nothing, and its caller must learn why. In this way, a worker learns that another worker has
    taken its job. A write that is repeated through another gateway learns that its first attempt has taken effect.
    """
    written: set[bytes] = set()
    for one in operations:
        if isinstance(one, CheckRange):
            continue
        if isinstance(one, PutIf | PutWithTtl | CheckVersion | Delete) and one.version >= 0 and one.key not in written:
            row = machine.rows.get({}, machine.partition(one.key))
            if row is None and 0 < one.version <= machine.counter:  # no later write gets this version
                return True
            if row is not None and int.from_bytes(row[:VERSION_BYTES], "big") > one.version:
                return True
        written.add(one.key)
    return False


def live_row(machine: ShardStateMachine, key: bytes) -> bytes | None:
    """Return the stored row with a user's key, or None if it is absent or has expired.

    If a transaction's lock keeps an expired row, that row is still returned.
    """
    partition_key = machine.partition(key)
    stored = machine.rows.stored({}, partition_key)
    return None if stored is None or machine.rows.is_gone(partition_key, stored) else stored
