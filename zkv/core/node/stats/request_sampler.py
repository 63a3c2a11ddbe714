"""Counts the operations of the led shards, and samples some of them.

An operation is a row that is read or written. A page of a scan is one, and one more for each SCANNED_ROWS of its rows.

The distance between two sampled operations is random, from 1 to 2 * SAMPLE_INTERVAL - 1. With a fixed distance, batches
of one size would always be sampled at the same position. The random numbers have their own generator and seed, so that
sampling changes no other random decision.
"""

from collections.abc import Callable, Sequence
from functools import partial
from typing import Final, NamedTuple

from zkv.core.formats.redis import is_divisible
from zkv.core.node.stats.key_sampler import KeySample, KeySampler, Sampled
from zkv.core.node.stats.load_split import ENOUGH, READ, TWO_PHASES, WRITE, Work, load_split_key
from zkv.core.shard.atomic_batch import (
    AtomicBatch,
    AtomicGroup,
    AtomicOperation,
    CheckRange,
)
from zkv.core.shard.commands import ReadGroup, ScanGroup, WriteGroup
from zkv.core.shard.request_groups import LeaderGroup
from zkv.core.shard.state_machine import ShardStateMachine
from zkv.core.shardmap.key_groups import unit_start
from zkv.core.shardmap.messages import Partitioner
from zkv.ids import ShardId

_SampledGroup = WriteGroup | AtomicGroup | ReadGroup | ScanGroup
SAMPLE_INTERVAL: Final = 32  # mean number of operations for each sampled one
REMEMBERED_INTERVALS: Final = 300  # ten minutes of reports
SCANNED_ROWS: Final = 4  # a scan reads a row more cheaply than a get does
_HASHED_KEYS_MAX: Final = 8  # so many keys of a commit in a hash table show how far its keys lie apart
_SIMILAR: Final = 0.75  # a sample with this part of a burst's share of commits continues the burst
_FACTOR, _SUMMAND, _MASK = 1_103_515_245, 12_345, 0x7FFF_FFFF  # the generator in the C standard


class _Burst(NamedTuple):
    """A sample with many commits of several key groups. `peak` is the highest share of the work that they have had."""

    work: Work
    peak: float
    last_interval: int  # in which it is remembered


class RequestSampler:
    """Counts the operations of each led shard, and samples their keys.

    `counts` has the operations by shard, until `RequestRates` clears it. `every` is SAMPLE_INTERVAL, but smaller in
    tests.
    """

    def __init__(self) -> None:
        self.counts: dict[ShardId, int] = {}
        self.written: dict[ShardId, int] = {}  # bytes of proposed writes; `RequestRates` clears it, too
        self.samples = KeySampler()
        self._bursts: dict[ShardId, _Burst] = {}
        self._interval = 0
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

    def scanned[R](self, shard: ShardId, rows: Sequence[R], key_of: Callable[[R], bytes]) -> None:
        """Count the rows that the leader has read for a scan or a tally. `key_of` gives their partition keys."""
        count = len(rows) // SCANNED_ROWS
        self.counts[shard] = self.counts.get(shard, 0) + count
        self._left -= count
        if self._left > 0:
            return
        lot = self.samples.lot(shard)
        lowest, highest = sorted([key_of(rows[0]), key_of(rows[-1])])
        while (place := self._next_place(lot, count)) >= 0:
            lot.add(key_of(rows[place * SCANNED_ROWS]), lowest, highest, READ, READ)

    def proposed(self, shard: ShardId, size: int) -> None:
        """Count a log entry of writes with so many bytes."""
        self.written[shard] = self.written.get(shard, 0) + size

    def look(self, led: dict[ShardId, int]) -> None:
        """Begin the next interval of all samples. `led`: the shards to sample, with their range versions."""
        self.samples.look(led)
        self._interval += 1
        before = self._bursts.items()
        self._bursts = {shard: one for shard, one in before if shard in led and one.last_interval >= self._interval}

    def writes_among(self, shard: ShardId, operations: int) -> int:
        """Estimate how many of the shard's operations are writes; -1 if their number is -1, which means unknown."""
        works = [one.work for one in self.samples.of(shard)]
        return operations * works.count(WRITE) // max(len(works), 1) if operations >= 0 else -1

    def split_key(self, shard: ShardId, table: str, delimiter: bytes, cut: tuple[bytes, ...]) -> tuple[int, bytes]:
        """The number of sampled keys (0: too few), and the key for a split by load, or b"" if there is none."""
        sample = self.samples.of(shard)
        if len(sample) < ENOUGH:
            return 0, b""
        unit_of = partial(unit_start, delimiter=delimiter, cut=cut)
        burst = self._last_burst(shard, sample, unit_of)
        return len(sample), load_split_key(sample, unit_of, burst, table)

    def _last_burst(self, shard: ShardId, sample: list[Sampled], unit_of: Callable[[bytes], bytes]) -> Work | None:
        """Remember a sample with many commits, so that the reads between two bursts of them do not divide them."""
        joined = sum([one.lowest < unit_of(one.highest) for one in sample if one.work_if_divided == TWO_PHASES])
        burst = self._bursts.get(shard)
        if joined >= ENOUGH:
            share = joined * WRITE / sum([one.work for one in sample])
            peak = share if burst is None else max(share, burst.peak)
            if share >= _SIMILAR * peak:
                burst = self._bursts[shard] = _Burst(Work(sample), peak, self._interval + REMEMBERED_INTERVALS)
        return None if burst is None else burst.work

    def _next_place(self, lot: KeySample, count: int) -> int:
        """The place of the next operation for the sample among the last `count` ones, or -1 if none is left."""
        while (left := self._left) <= 0:
            self._chance = chance = (self._chance * _FACTOR + _SUMMAND) & _MASK
            self._left = left + 1 + (chance >> 16) % (2 * self.every - 1)
            if lot.wants_next():
                return left + count - 1
        return -1

    def _note(self, group: _SampledGroup, count: int, machine: ShardStateMachine) -> None:
        lot = self.samples.lot(group.shard)
        if isinstance(group, AtomicGroup):
            self._note_commits(lot, group, count, machine)
            return
        while (place := self._next_place(lot, count)) >= 0:
            if isinstance(group, ReadGroup):
                key, work = machine.partition(group.keys[place]), READ
            elif isinstance(group, ScanGroup):
                key, work = group.start, READ
            else:
                key, work = machine.partition(group.operations[place].key), WRITE
            lot.add(key, key, key, work, work)

    def _note_commits(self, lot: KeySample, group: AtomicGroup, count: int, machine: ShardStateMachine) -> None:
        """Sample atomic batches. A split saves nothing for a divided one that has two phases already."""
        place, end = self._next_place(lot, count), 0
        for batch in group.batches:
            if place < 0:
                return
            start, end = end, end + len(batch.operations)
            if place >= end:
                continue
            span = _span(batch, machine)
            if_divided = WRITE if batch.is_part else TWO_PHASES
            while 0 <= place < end:
                key = _key_of(batch.operations[place - start], machine)
                lowest, highest = span or (key, key)
                lot.add(key, lowest, highest, WRITE, if_divided)
                place = self._next_place(lot, count)


def _key_of(operation: AtomicOperation, machine: ShardStateMachine) -> bytes:
    return operation.start if isinstance(operation, CheckRange) else machine.partition(operation.key)


def _span(batch: AtomicBatch, machine: ShardStateMachine) -> tuple[bytes, bytes] | None:
    """The lowest and the highest partition key of a batch, or None if its keys need not stay together."""
    if machine.descriptor.partitioner == Partitioner.RANGE:
        keys = [one.start if isinstance(one, CheckRange) else one.key for one in batch.operations]
        if not batch.is_part and is_divisible(keys):
            return None
    else:
        keys = [_key_of(one, machine) for one in batch.operations[:_HASHED_KEYS_MAX]]
    return min(keys), max(keys)
