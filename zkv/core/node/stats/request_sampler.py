"""Counts the requests to the led shards, and samples some operations: their partition keys, and the growth.

The distance between two sampled operations is random, from 1 to 2 * SAMPLE_INTERVAL - 1. With a fixed distance, batches
of one size would always be sampled at the same position. The random numbers have their own generator and seed, so that
sampling changes no other random decision.
"""

from collections.abc import Callable
from typing import Final

from zkv.core.node.stats.key_sampler import KeySampler
from zkv.core.shard.atomic_batch import (
    ANY_VERSION,
    Append,
    AtomicGroup,
    AtomicOperation,
    CheckRange,
    IncrementWithTtl,
    PutPiece,
    PutWithTtl,
)
from zkv.core.shard.commands import Delete, Increment, Put, PutIf, ReadGroup, ScanGroup, WriteGroup
from zkv.core.shard.key_layout import ROW_HEADER_BYTES, VERSION_BYTES
from zkv.core.shard.request_groups import LeaderGroup
from zkv.core.shard.state_machine import ShardStateMachine
from zkv.ids import ShardId

Grown = Callable[[ShardId, bytes, int], None]
_SampledGroup = WriteGroup | AtomicGroup | ReadGroup | ScanGroup
SAMPLE_INTERVAL: Final = 32  # mean number of operations for each sampled one
_FACTOR, _SUMMAND, _MASK = 1_103_515_245, 12_345, 0x7FFF_FFFF  # the generator in the C standard


class RequestSampler:
    """Counts the operations of each led shard, and samples their keys and the bytes that they add.

    `counts` has the operations by shard, until `RequestRates` clears it. `every` is SAMPLE_INTERVAL, but smaller in
    tests.

    `grown` is called with a shard, a partition key, and the estimated growth there in bytes.
    """

    def __init__(self, grown: Grown) -> None:
        self._grown = grown
        self.counts: dict[ShardId, int] = {}
        self.written: dict[ShardId, int] = {}  # bytes of proposed writes; `RequestRates` clears it, too
        self.samples = KeySampler()
        self.every = SAMPLE_INTERVAL
        self._chance = 1
        self._left = 1  # operations until the next sampled one

    def take(self, group: LeaderGroup, machine: ShardStateMachine) -> None:
        """Count a request group that the shard serves. This is on the hot path: no work for each operation."""
        count = group.count
        self.counts[group.shard] = self.counts.get(group.shard, 0) + count
        if type(group) is AtomicGroup and type(group.batches[0].operations[0]) is PutPiece:
            self._weigh_pieces(group, machine)
        self._left -= count
        if self._left > 0:
            return
        if isinstance(group, _SampledGroup):
            self._note(group, count, machine)
        else:
            self._left = 1  # it waits or pauses, so the next request group is sampled

    def proposed(self, shard: ShardId, size: int) -> None:
        """Count a log entry of writes with so many bytes."""
        self.written[shard] = self.written.get(shard, 0) + size

    def _note(self, group: _SampledGroup, count: int, machine: ShardStateMachine) -> None:
        written = group.operations if isinstance(group, WriteGroup | AtomicGroup) else ()
        lot, left, chance, width = self.samples.lot(group.shard), self._left, self._chance, 2 * self.every - 1
        while left <= 0:
            place = left + count - 1
            if isinstance(group, ReadGroup):
                lot.add(machine.partition(group.keys[place]))
            elif isinstance(group, ScanGroup):
                lot.add(group.start)
            else:
                lot.add(self._weigh(written[place], machine))
            chance = (chance * _FACTOR + _SUMMAND) & _MASK
            left += 1 + (chance >> 16) % width
        self._left, self._chance = left, chance

    def _weigh_pieces(self, group: AtomicGroup, machine: ShardStateMachine) -> None:
        """Report the growth by every piece of a large value. Pieces are few and large, so a sample would be far off."""
        for operation in group.operations:
            if type(operation) is PutPiece:
                self._grown(machine.descriptor.shard, machine.partition(operation.key), len(operation.value))

    def _weigh(self, operation: AtomicOperation, machine: ShardStateMachine) -> bytes:
        """Report the growth by the operation, and return its partition key."""
        if isinstance(operation, CheckRange):
            return operation.start
        key, size = machine.partition(operation.key), size_delta(machine, operation)
        if size:
            self._grown(machine.descriptor.shard, key, size * self.every)
        return key


def size_delta(machine: ShardStateMachine, operation: AtomicOperation) -> int:
    """By how many bytes of keys and values the operation would change the shard; 0 if its condition fails.

    The row is read as of the last finished turn, without pending writes.
    """
    if isinstance(operation, Append):
        return len(machine.partition(operation.key)) + VERSION_BYTES + ROW_HEADER_BYTES + len(operation.value)
    if not isinstance(operation, Put | PutIf | PutWithTtl | Delete | Increment | IncrementWithTtl):
        return 0
    found = machine.read((operation.key,))
    if found is None:
        return 0
    (stored,) = found
    key_bytes = len(machine.partition(operation.key))
    held = key_bytes + len(stored) if stored is not None else 0
    version = int.from_bytes(stored[:VERSION_BYTES], "big") if stored is not None else 0
    match operation:
        case Put():
            return key_bytes + ROW_HEADER_BYTES + len(operation.value) - held
        case PutIf() | PutWithTtl():
            fits = operation.version in (ANY_VERSION, version)
            return key_bytes + ROW_HEADER_BYTES + len(operation.value) - held if fits else 0
        case Delete():
            return -held if operation.version in (ANY_VERSION, version) else 0
        case Increment() | IncrementWithTtl():
            return 0 if held else key_bytes + ROW_HEADER_BYTES + 1
