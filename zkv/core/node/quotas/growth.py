"""What a batch of writes would add to its shard, and how much a full table or disk needs it (rule 6)."""

from collections.abc import Sequence
from enum import Enum
from typing import Final, assert_never

from zkv.core.formats.layout import Layout, Weight
from zkv.core.node.quotas.shard_size import stored_weight, value_of, weight_of
from zkv.core.shard.atomic_batch import (
    Append,
    AppendUnique,
    AtomicOperation,
    CheckRange,
    CheckVersion,
    EndUpload,
    ExtendTtl,
    IncrementWithTtl,
    PutBlock,
    PutLarge,
    PutPiece,
    PutWithTtl,
    RaiseClock,
    RaiseVersion,
    ReleaseLocks,
    appended_key,
)
from zkv.core.shard.block_puts import unpacked
from zkv.core.shard.commands import Delete, Increment, Put, PutIf
from zkv.core.shard.key_layout import FLAGS_AT, NEVER_EVICTED
from zkv.core.shard.large_values.messages import HEADER_BYTES
from zkv.core.shard.state_machine import ShardStateMachine

_ROW_BYTES: Final = 128  # of a row in the engine and its indexes, beside its key and value
_LEASE_BYTES_MAX: Final = 4_096  # a longer row is no lease


class Priority(Enum):
    """The purpose of a write. The value is the percentage of a full disk's allowance up to which it passes."""

    OVERWRITE = 25  # of data
    BOOKKEEPING = 50
    RENEWAL = 60  # of any small row, which a program may use as a lease
    DELETION = 85  # also the steps before one, such as the claim of a job
    VITAL = 100  # the rows of gateways, and renewals of locks and leases


class Growth:
    """Compares a batch with the applied rows of its shard.

    `data` and `bookkeeping` are the weight that it adds. `frees`: it deletes or shrinks the data of a row.
    `before` and `after` have the space of each row that it changes, by key. `unnamed` is the space of its appended rows
    and pieces, whose keys it does not name.
    """

    def __init__(self, machine: ShardStateMachine, layout: Layout, operations: Sequence[AtomicOperation]) -> None:
        self.data = 0
        self.bookkeeping = 0
        self.frees = False
        self.before: dict[bytes, int] = {}
        self.after: dict[bytes, int] = {}
        self.unnamed = 0
        self._frees_in_queue = False
        self._machine = machine
        self._layout = layout
        self._weights: dict[bytes, Weight] = {}
        self._priorities = {Priority.VITAL}
        self._extended = {one.key for one in operations if isinstance(one, ExtendTtl) and one.ttl_ms}
        for operation in unpacked(operations):
            self._add(operation)

    @property
    def shrinks(self) -> bool:
        """Whether the rows weigh less or take less space afterwards."""
        space = sum(self.after.values()) + self.unnamed - sum(self.before.values())
        return self.data < 0 or self.data + self.bookkeeping < 0 or space < 0

    @property
    def priority(self) -> Priority:
        """The lowest priority among the written rows, but at least DELETION for a step that empties the table."""
        lowest = min([one.value for one in self._priorities])
        empties = self.shrinks or self._frees_in_queue
        return Priority(max(lowest, Priority.DELETION.value) if empties else lowest)

    def _add(self, one: AtomicOperation) -> None:
        if isinstance(one, CheckVersion | CheckRange | ReleaseLocks | RaiseVersion | RaiseClock | EndUpload):
            return
        assert not isinstance(one, PutBlock), "it is unpacked"
        layout = self._layout.of_group(one.key)
        if isinstance(one, Delete):
            self._replace(one.key, Weight(), 0)
        elif isinstance(one, Put | PutIf | PutWithTtl):
            self._put(one.key, one.value)
        elif isinstance(one, Increment | IncrementWithTtl):
            stored = live_row(self._machine, one.key) if self.after.get(one.key) != 0 else None
            self._put(one.key, b"1" if stored is None else value_of(stored))
        elif isinstance(one, ExtendTtl):
            self._renew(one.key)
        elif isinstance(one, Append | AppendUnique):
            self._append(layout, one)
        elif isinstance(one, PutPiece):
            self._add_piece(layout, one)
        elif isinstance(one, PutLarge):
            self.data += one.value.size if layout.is_temporary(one.key) else 0
            self.after[one.key] = _space(one.key, HEADER_BYTES)
            self._priorities.add(Priority.OVERWRITE)
        else:
            assert_never(one)

    def _append(self, layout: Layout, append: Append | AppendUnique) -> None:
        """Count an appended row. Its key is not known yet, so it is data unless it is the record of a job."""
        key = appended_key(append.key, 0)
        weight = layout.weight(key, append.value)
        bookkeeping = weight.bookkeeping if layout.is_record(key, append.value) else 0
        self.data += sum(weight) - bookkeeping
        self.bookkeeping += bookkeeping
        self.unnamed += _space(append.key, len(append.value))

    def _add_piece(self, layout: Layout, piece: PutPiece) -> None:
        """Count a piece of a large value. Under a temporary key, the whole value counts at its PutLarge instead."""
        self.unnamed += _space(piece.key, len(piece.value))
        if layout.is_large_bookkeeping(piece.key):
            self._priorities.add(Priority.BOOKKEEPING)
        elif not layout.is_temporary(piece.key):
            self.data += len(piece.key) + len(piece.value)

    def _put(self, key: bytes, value: bytes) -> None:
        layout = self._layout.of_group(key)
        weight = weight_of(layout, key, value, is_never_evicted=key in self._extended)
        self._replace(key, weight, _space(key, len(value)))
        if layout.precedes_deletion(key, value):
            self._priorities.add(Priority.DELETION)
        elif not layout.is_of_gateway(key):
            self._priorities.add(Priority.OVERWRITE if weight.data and not weight.bookkeeping else Priority.BOOKKEEPING)

    def _renew(self, key: bytes) -> None:
        """Count a change of a TTL, which writes the whole row again, unless the batch has written it."""
        stored = None if key in self.after else live_row(self._machine, key)
        if stored is None:
            return
        self.before[key] = self.after[key] = space_of(key, stored)
        if len(stored) > _LEASE_BYTES_MAX:
            self._priorities.add(Priority.OVERWRITE)
        elif not stored[FLAGS_AT] & NEVER_EVICTED and stored_weight(self._layout, key, stored).data:
            self._priorities.add(Priority.RENEWAL)

    def _replace(self, key: bytes, weight: Weight, space: int) -> None:
        old = self._weights.get(key)
        if old is None:
            stored = live_row(self._machine, key)
            old, self.before[key] = stored_weight(self._layout, key, stored), space_of(key, stored)
        self._weights[key], self.after[key] = weight, space
        self.data += weight.data - old.data
        self.bookkeeping += weight.bookkeeping - old.bookkeeping
        if weight.data < old.data:
            self.frees = True
            self._frees_in_queue |= self._layout.of_group(key).has_queues


def _space(key: bytes, value_bytes: int) -> int:
    return _ROW_BYTES + len(key) + value_bytes


def space_of(key: bytes, stored: bytes | None) -> int:
    """The bytes that a stored row takes on a disk, without its pieces and dependents."""
    return 0 if stored is None else _space(key, len(value_of(stored)))


def live_row(machine: ShardStateMachine, key: bytes) -> bytes | None:
    """Return the stored row with a user's key, or None if it is absent or has expired.

    If a transaction's lock keeps an expired row, that row is still returned.
    """
    partition_key = machine.partition(key)
    stored = machine.rows.stored({}, partition_key)
    return None if stored is None or machine.rows.is_gone(partition_key, stored) else stored
