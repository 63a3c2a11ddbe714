"""Counts the requests to the led shards, and samples the partition keys of some operations.

The distance between two sampled operations is random, from 1 to 2 * SAMPLE_INTERVAL - 1. With a fixed distance, batches
of one size would always be sampled at the same position. The random numbers have their own generator and seed, so that
sampling changes no other random decision.
"""

from bisect import bisect_left
from typing import Final

from zkv.core.formats.documents import DOCUMENTS
from zkv.core.formats.redis import is_redis_database
from zkv.core.node.stats.key_sampler import KeySampler
from zkv.core.node.stats.load_split import ENOUGH, Commits, load_split_key
from zkv.core.shard.atomic_batch import (
    AtomicBatch,
    AtomicGroup,
    CheckRange,
)
from zkv.core.shard.commands import ReadGroup, ScanGroup, WriteGroup
from zkv.core.shard.request_groups import LeaderGroup
from zkv.core.shard.state_machine import ShardStateMachine
from zkv.core.shardmap.messages import Partitioner
from zkv.ids import ShardId

_SampledGroup = WriteGroup | AtomicGroup | ReadGroup | ScanGroup
SAMPLE_INTERVAL: Final = 32  # mean number of operations for each sampled one
REMEMBERED_INTERVALS: Final = 300  # ten minutes of reports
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
        # Both get one key for each sampled write to a range table: the lowest and the highest of its commit.
        self._lowest = KeySampler()
        self._highest = KeySampler()
        self._remembered: dict[ShardId, tuple[Commits, int]] = {}  # with the number of intervals for which it stays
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

    def look(self, led: dict[ShardId, int]) -> None:
        """Begin the next interval of all samples. `led`: the shards to sample, with their range versions."""
        self.samples.look(led)
        written = {shard: led[shard] for shard in self._lowest.with_keys() if shard in led}
        self._lowest.look(written)
        self._highest.look(written)
        before = self._remembered.items()
        self._remembered = {shard: (commits, left - 1) for shard, (commits, left) in before if left and shard in led}

    def split_key(self, shard: ShardId, table: str, delimiter: bytes, cut: tuple[bytes, ...]) -> tuple[int, bytes]:
        """The number of sampled keys (0: too few), and the key for a split by load, or b"" if there is none."""
        keys = sorted(self.samples.units(shard, delimiter, cut))
        if len(keys) < ENOUGH:
            return 0, b""
        # A Redis gateway combines unrelated writes in one batch, so its batches do not show which keys belong together.
        commits = Commits() if is_redis_database(table) else self._commits(shard, delimiter, cut)
        if table == DOCUMENTS:
            commits = self._or_remembered(shard, commits)
        return len(keys), load_split_key(keys, commits, has_apps=table == DOCUMENTS)

    def _or_remembered(self, shard: ShardId, commits: Commits) -> Commits:
        """Return the last sample with many transactions, so that reads between two bursts of them divide no app."""
        if commits.joins_groups:
            self._remembered[shard] = (commits, REMEMBERED_INTERVALS)
        return self._remembered[shard][0] if shard in self._remembered else commits

    def _commits(self, shard: ShardId, delimiter: bytes, cut: tuple[bytes, ...]) -> Commits:
        """The sampled commits of a shard. A hash table has none, because its keys share a shard only by chance."""
        lowest, highest = self._lowest.units(shard, delimiter, cut), self._highest.units(shard, delimiter, cut)
        return Commits(zip(lowest, highest, strict=True))

    def _note(self, group: _SampledGroup, count: int, machine: ShardStateMachine) -> None:
        written = group.operations if isinstance(group, WriteGroup | AtomicGroup) else ()
        lot, left, chance, width = self.samples.lot(group.shard), self._left, self._chance, 2 * self.every - 1
        places: list[int] = []
        while left <= 0:
            place = left + count - 1
            if isinstance(group, ReadGroup):
                lot.add(machine.partition(group.keys[place]))
            elif isinstance(group, ScanGroup):
                lot.add(group.start)
            else:
                operation = written[place]
                places.append(place)
                lot.add(operation.start if isinstance(operation, CheckRange) else machine.partition(operation.key))
            chance = (chance * _FACTOR + _SUMMAND) & _MASK
            left += 1 + (chance >> 16) % width
        self._left, self._chance = left, chance
        if places and machine.descriptor.partitioner == Partitioner.RANGE:
            self._note_commits(group, places)

    def _note_commits(self, group: _SampledGroup, places: list[int]) -> None:
        """Sample the commits of the operations at these ascending places of a writing request group."""
        spans: list[tuple[bytes, bytes]] = []
        if isinstance(group, WriteGroup):
            spans = [(group.operations[place].key, group.operations[place].key) for place in places]
        elif isinstance(group, AtomicGroup):
            end = 0
            for batch in group.batches:
                end += len(batch.operations)
                if sampled := bisect_left(places, end) - len(spans):
                    spans += [_span(batch)] * sampled
        lowest, highest = self._lowest.lot(group.shard), self._highest.lot(group.shard)
        for first, last in spans:
            lowest.add(first)
            highest.add(last)


def _span(batch: AtomicBatch) -> tuple[bytes, bytes]:
    """The lowest and the highest key of a batch. One that has two phases already counts as a single key."""
    operations = batch.operations[:1] if batch.is_part else batch.operations
    keys = [one.start if isinstance(one, CheckRange) else one.key for one in operations]
    return min(keys), max(keys)
