"""Counts the requests to the led shards, and samples the partition keys of some operations.

The distance between two sampled operations is random, from 1 to 2 * SAMPLE_INTERVAL - 1. With a fixed distance, batches
of one size would always be sampled at the same position. The random numbers have their own generator and seed, so that
sampling changes no other random decision.
"""

from typing import Final

from zkv.core.node.stats.key_sampler import KeySampler
from zkv.core.shard.atomic_batch import (
    AtomicGroup,
    CheckRange,
)
from zkv.core.shard.commands import ReadGroup, ScanGroup, WriteGroup
from zkv.core.shard.request_groups import LeaderGroup
from zkv.core.shard.state_machine import ShardStateMachine
from zkv.ids import ShardId

_SampledGroup = WriteGroup | AtomicGroup | ReadGroup | ScanGroup
SAMPLE_INTERVAL: Final = 32  # mean number of operations for each sampled one
_FACTOR, _SUMMAND, _MASK = 1_103_515_245, 12_345, 0x7FFF_FFFF  # the generator in the C standard


class RequestSampler:
    """Counts the operations of each led shard, and samples their keys.

    `counts` has the operations by shard, until `RequestRates` clears it. `every` is SAMPLE_INTERVAL, but smaller in
    tests.
    """

    def __init__(self) -> None:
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
                operation = written[place]
                lot.add(operation.start if isinstance(operation, CheckRange) else machine.partition(operation.key))
            chance = (chance * _FACTOR + _SUMMAND) & _MASK
            left += 1 + (chance >> 16) % width
        self._left, self._chance = left, chance
