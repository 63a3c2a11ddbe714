"""The rule for full tables and full disks: a batch passes if it adds no data, and fits an allowance (rule 6)."""

from collections.abc import Callable, Sequence
from typing import Final

from zkv.core.formats.layout import Layout
from zkv.core.node.quotas.growth import Growth
from zkv.core.shard.atomic_batch import (
    AtomicGroup,
    AtomicOperation,
    CheckFirstByte,
    CheckNoHistory,
    CheckRange,
    CheckVersion,
    PutWithTtl,
    blind_puts_from,
)
from zkv.core.shard.commands import Delete, PutIf
from zkv.core.shard.key_layout import VERSION_BYTES
from zkv.core.shard.request_groups import WritingGroup
from zkv.core.shard.state_machine import ShardStateMachine

_CREDIT_BYTES: Final = 64 * 1024


class FullRule:
    """Decides at one node which writes a full table accepts, or its shards with full disks.

    A batch that moves data, such as a pop that keeps a copy, can add a few bytes. Without it, a full list would stay
    full. Such batches use up a credit, which deletions restore. Puts without conditions move nothing, and get no
    credit: their batch can be the unrelated writes of many callers.
    """

    def __init__(self) -> None:
        self._credit = _CREDIT_BYTES

    def accepts(
        self, machine: ShardStateMachine, layout: Layout, group: WritingGroup, take: Callable[[Growth], bool]
    ) -> bool:
        """Whether every batch of the request group may be written. The changes of this turn are not considered.

        `take` charges a batch to the allowance of the table or the disks, and returns whether it fits.
        """
        credit, is_part = self._credit, isinstance(group, AtomicGroup) and group.is_part
        for operations in _batches_of(group):
            growth = Growth(machine, layout, operations)
            moves = growth.frees and (is_part or blind_puts_from(operations) > 0)
            if growth.data <= (credit if moves else 0) and take(growth):
                credit = min(credit - growth.data, _CREDIT_BYTES)
            elif not _is_outdated(machine, operations):
                return False
        self._credit = credit
        return True


def _batches_of(group: WritingGroup) -> Sequence[tuple[AtomicOperation, ...]]:
    """The operations of the request group that take effect together: each atomic batch, or each single operation."""
    if isinstance(group, AtomicGroup):
        return [batch.operations for batch in group.batches]
    return [(operation,) for operation in group.operations]


def _is_outdated(machine: ShardStateMachine, operations: Sequence[AtomicOperation]) -> bool:
    """Whether a row was replaced or deleted since the version that a condition requires.

    Then the batch writes nothing, and its caller must learn why. In this way, a worker learns that another worker has
    taken its job. A write that is repeated through another gateway learns that its first attempt has taken effect.
    """
    written: set[bytes] = set()
    for one in operations:
        if isinstance(one, CheckRange | CheckNoHistory) or (isinstance(one, CheckFirstByte) and one.or_absent):
            continue  # these can hold without the version that they name
        if isinstance(one, PutIf | PutWithTtl | CheckVersion | Delete) and one.version >= 0 and one.key not in written:
            row = machine.rows.get({}, machine.partition(one.key))
            if row is None and 0 < one.version <= machine.counter:  # no later write gets this version
                return True
            if row is not None and int.from_bytes(row[:VERSION_BYTES], "big") > one.version:
                return True
        written.add(one.key)
    return False
