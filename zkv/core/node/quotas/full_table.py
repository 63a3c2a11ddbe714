"""Which writes a table accepts while it is above its quota: those that add no bytes."""

from collections.abc import Sequence
from typing import Final

from zkv.core.node.quotas.shard_size import piece_bytes, value_of
from zkv.core.shard.atomic_batch import (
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
    value_bytes_in,
)
from zkv.core.shard.commands import Delete, Increment, Put, PutIf
from zkv.core.shard.groups import WritingGroup
from zkv.core.shard.key_layout import VERSION_BYTES
from zkv.core.shard.state_machine import ShardStateMachine
from zkv.core.shardmap.known_tables import Layout

_CREDIT_BYTES: Final = 64 * 1024


class FullTable:
    """Decides for one table at one node.

    A batch that moves a row, such as the claim of a job, can add a few bytes. Without it, a full queue would stay full.
    Such batches use up a credit, which deletions restore.
    """

    def __init__(self, layout: Layout) -> None:
        self._layout = layout
        self._credit = _CREDIT_BYTES

    def accepts(self, machine: ShardStateMachine, group: WritingGroup) -> bool:
        """Whether each atomic batch or single operation of the group may be written. Rows are read without the turn."""
        batches: Sequence[Sequence[AtomicOperation]]
        if isinstance(group, AtomicGroup):
            batches = [batch.operations for batch in group.batches]
        else:
            batches = [(operation,) for operation in group.operations]
        credit = self._credit
        for operations in batches:
            growth, deletes = self._growth(machine, operations)
            if growth <= (credit if deletes else 0):
                credit = min(credit - growth, _CREDIT_BYTES)
            elif not _is_outdated(machine, operations):
                return False
        self._credit = credit
        return True

    def _growth(self, machine: ShardStateMachine, operations: Sequence[AtomicOperation]) -> tuple[int, bool]:
        """The bytes of keys and values that the operations add, and whether they delete a row."""
        sizes: dict[bytes, int] = {}
        growth, deletes = 0, False
        for one in operations:
            if isinstance(one, CheckVersion | CheckRange | ExtendTtl | RaiseVersion | ReleaseLocks):
                continue
            if isinstance(one, PutPiece | PutLarge | EndUpload):
                growth += self._upload_growth(one)
                continue
            if not isinstance(one, Put | PutIf | PutWithTtl | Delete | Increment | IncrementWithTtl):
                growth += len(one.key) + value_bytes_in(one)  # it writes a new row
                continue
            key = one.key
            if key not in sizes:
                stored = machine.rows.get({}, machine.partition(key))
                sizes[key] = 0 if stored is None else self._size(key, value_of(stored), piece_bytes(stored))
            before = sizes[key]
            if isinstance(one, Delete):
                sizes[key], deletes = 0, deletes or before > 0
            elif isinstance(one, Increment | IncrementWithTtl):
                sizes[key] = before or (0 if self._layout.is_bookkeeping(key, b"") else len(key) + 1)
            elif not self._layout.is_bookkeeping(key, one.value):
                sizes[key] = self._size(key, one.value)
            growth += sizes[key] - before
        return growth, deletes

    def _size(self, key: bytes, value: bytes, pieces: int = 0) -> int:
        if self._layout.is_dependent(key):
            return 0
        return len(key) + (pieces or len(value) + self._layout.dependent_bytes(key, value))

    def _upload_growth(self, step: PutPiece | PutLarge | EndUpload) -> int:
        """A value counts with its pieces. Under a temporary key, it counts only if a row names it."""
        if self._layout.is_temporary(step.key):
            return step.value.size if isinstance(step, PutLarge) else 0
        return len(step.key) + len(step.value) if isinstance(step, PutPiece) else 0


def _is_outdated(machine: ShardStateMachine, operations: Sequence[AtomicOperation]) -> bool:
    """Whether a row is newer than a condition requires. Then the batch writes nothing, and its caller must learn why.

    The repetition of a write through another gateway finds out in this way that the first attempt has taken effect.
    """
    written: set[bytes] = set()
    for one in operations:
        if isinstance(one, CheckRange):
            continue
        if isinstance(one, PutIf | PutWithTtl | CheckVersion) and one.version >= 0 and one.key not in written:
            row = machine.rows.get({}, machine.partition(one.key))
            if row is not None and int.from_bytes(row[:VERSION_BYTES], "big") > one.version:
                return True
        written.add(one.key)
    return False
