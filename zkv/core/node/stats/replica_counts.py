"""Decides whether the rows of a replica are counted exactly, or estimated from its sample.

An exact count makes each write read its old row. So only three kinds of replica have one:

- Those of a table with a quota, and large ones of a Redis database, keep it permanently, also as followers.
- A leader keeps it for an hour after a client has asked for its number of keys.
- A small replica keeps it during few writes. After many writes, it is counted again, but not during a bulk load.
  While the writes go on, a follower counts less often than the leader, which reports the shard's size.
"""

from collections.abc import Callable
from typing import Final, NamedTuple

from zkv import limits
from zkv.core.multiraft.multiraft import LocalReplica, MultiRaft
from zkv.core.node.stats.exact_count import ExactCount, QuotaTable
from zkv.core.node.stats.garbage_index import GarbageIndex
from zkv.core.node.stats.size_histogram import SizeHistogram
from zkv.core.shard.commands import Page, ScanGroup
from zkv.core.shard.derived.size_sample import bytes_per_sample
from zkv.core.shard.key_counts import encode_counts
from zkv.core.shard.key_layout import KvReader, WriteBatch
from zkv.core.shard.large_values.rows import owner_of
from zkv.core.shard.records import ReplicaRecord
from zkv.core.shard.state_machine import ShardStateMachine
from zkv.core.shardmap.messages import Partitioner
from zkv.core.shardmap.partitioner import partition_of, user_key_of
from zkv.ids import ReplicaId, ShardId

_ASKED_MS: Final = 3_600_000
_BUSY_MS: Final = 2_000  # between two counts of a small replica under constant writes, plus:
_BUSY_MS_PER_ROW: Final = 4
_FOLLOWER_MS: Final = 60_000  # a follower waits so much longer
_BULK_WRITES: Final = 500  # between two plans; with more, a count would be outdated within seconds
_NOISE_SAMPLES: Final = 3  # a smaller change of the sample may come from a few small rows
_SPREAD_PART: Final = 32  # the distribution is computed again when this part of the sample has changed


class Size(NamedTuple):
    """The rows of a replica, and the bytes of their keys and values; -1: not known yet."""

    rows: int = -1
    size: int = -1
    is_estimate: bool = True


class ReplicaCounts:
    """The counts of one replica. `has_sample` is set once all of its rows are known to be sampled."""

    def __init__(self, machine: ShardStateMachine) -> None:
        self.machine = machine
        self.has_sample = False
        self.evicted_keys = 0  # as the leader, in its present term
        self.count = ExactCount.load(machine)
        self._earlier: ExactCount | None = None  # is reported while `count` is incomplete
        self._asked_until_ms = self._again_ms = 0
        self._counter = machine.counter  # at the last call of `plan`
        self._spread = SizeHistogram()
        self._spread_changes = 0

    @property
    def is_counting(self) -> bool:
        """Whether `count` has rows left to scan."""
        return self.count is not None and self.count.position is not None and self.count.is_current

    def garbage_index(self) -> GarbageIndex | None:
        """Return the index for sweepers, unless the replica is not counted exactly at present."""
        count = self.count
        if count is None or not count.is_current or count.position is not None or count.garbage.unstored:
            return None
        return count.garbage

    def size(self) -> Size:
        """Return the exact size if it is known, and otherwise the best estimate."""
        count, sample = self._best_count(), self.machine.rows.sample
        if count is not None:
            return Size(count.rows, count.size, not count.is_following)
        if not self.has_sample or (sample.is_small and len(sample.sizes) <= _NOISE_SAMPLES):
            return Size()
        return Size(max(round(sample.rows), len(self.machine.uploads.by_row)), sample.size)

    def spread(self) -> SizeHistogram:
        """Return the distribution of the bytes over the keys."""
        count, sample = self._best_count(), self.machine.rows.sample
        if count is not None and (sample.is_small or not self.has_sample):
            return count.spread
        if (sample.changes - self._spread_changes) * _SPREAD_PART > len(sample.sizes):
            self._spread, self._spread_changes = SizeHistogram(), sample.changes
            for key, size in sorted(sample.sizes.items()):
                self._spread.add(owner_of(key), bytes_per_sample(size))
        return self._spread

    def plan(self, turn: WriteBatch, now_ms: int, table: QuotaTable | None, *, is_redis: bool, leads: bool) -> None:
        """Begin or stop the exact count, as the replica needs it now. `table` is None if it has no quota."""
        machine, count = self.machine, self.count
        is_small = self.has_sample and machine.rows.sample.is_small
        writes, self._counter = machine.counter - self._counter, machine.counter
        is_bulk = writes > _BULK_WRITES and len(machine.rows.sample.sizes) > _NOISE_SAMPLES
        is_due = now_ms >= self._again_ms + (0 if leads else _FOLLOWER_MS)
        if count is not None and count.garbage.unstored and count.is_current:  # a request has counted rows
            count.store(turn)
        if count is not None and table is None:
            count.table = count.quota = None
        if table is not None or (is_redis and not is_small) or now_ms < self._asked_until_ms:
            self.permanent(table)
        elif count is not None and count.is_current:
            count.is_permanent = False
            self._again_ms = now_ms + _BUSY_MS + count.rows * _BUSY_MS_PER_ROW
            if not is_small:
                count.stop(turn)
        elif is_small and not is_bulk and (not writes or is_due or self.size().rows < 0):
            self._again_ms = now_ms + _BUSY_MS + self.size().rows * _BUSY_MS_PER_ROW
            self._begin(None)

    def permanent(self, table: QuotaTable | None) -> ExactCount:
        """Return a count that follows all changes, and that has the sizes for a quota if `table` is given."""
        count = self.count
        if count is None or not count.is_current or (table is not None and count.table is None):
            count = self._begin(table)
        count.is_permanent = True
        return count

    def page(self, group: ScanGroup, now_ms: int) -> Page:
        """Return the reply to CountKeys. While the count is incomplete, count further rows and return an empty page."""
        self._asked_until_ms = now_ms + _ASKED_MS
        count = self.permanent(None)
        count.scan(limits.COUNTED_ROWS)
        if count.position is not None:
            return Page(group.id, (), True, group.start)
        row = self.machine.descriptor.start, self.evicted_keys, encode_counts(count.counts())
        return Page(group.id, (row,), False, b"")

    def _begin(self, table: QuotaTable | None) -> ExactCount:
        earlier = self._earlier = self._best_count()
        if earlier is not None and earlier.is_following:
            earlier.stop({})  # the new count replaces its record with the next change
        count = self.count = ExactCount(self.machine, table, self.machine.descriptor.start)
        return count

    def _best_count(self) -> ExactCount | None:
        """Return the last complete count, unless the sample gives a better estimate."""
        count, sample = self.count, self.machine.rows.sample
        if count is not None and count.position is not None:
            count = self._earlier
        if count is None or not count.has_same_range:
            return None
        is_near = abs(sample.size - count.sampled_size) <= _NOISE_SAMPLES * limits.SIZE_SAMPLE_BYTES
        return count if count.is_following or (sample.is_small and is_near) else None


def counts_of(machine: ShardStateMachine) -> ReplicaCounts:
    """The counts of a node's replica."""
    counts = machine.local_counts
    assert isinstance(counts, ReplicaCounts)
    return counts


def shard_bytes(host: MultiRaft[ShardStateMachine], shard: ShardId) -> int:
    """The exact or estimated bytes of keys and values of a local shard; -1: unknown."""
    hosted = host.hosted.get(shard)
    return -1 if hosted is None or hosted.machine is None else counts_of(hosted.machine).size().size


def count_keys(host: MultiRaft[ShardStateMachine], hosted: LocalReplica[ShardStateMachine], group: ScanGroup) -> Page:
    """Return a leader's reply to CountKeys."""
    assert hosted.machine is not None
    return counts_of(hosted.machine).page(group, host.now_ms)


def counted_machine(
    rows: KvReader, host: Callable[[], MultiRaft[ShardStateMachine]], replica: ReplicaId, record: ReplicaRecord
) -> ShardStateMachine:
    """Build the state machine of one replica from its rows, with its stored counts. The host can be built later."""
    partitioner = Partitioner(record.descriptor.partitioner)
    machine = ShardStateMachine(replica, record, rows, partition_of(partitioner), user_key_of(partitioner))
    machine.discard = lambda turn, old: host().discard(turn, old)
    machine.rows.on_block = lambda block: host().note_block(block)
    machine.local_counts = ReplicaCounts(machine)
    return machine
