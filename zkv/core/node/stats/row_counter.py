"""Counts the rows of each local shard in the background, in slices that are smaller under load.

The hot path keeps no count: to know whether a put adds a row, every replica would have to read the row first. A count
is valid for the time of its start, and busy shards are counted rarely. For led shards, sampled writes estimate the
growth since then (`size_delta`). Without that, a shard under full write load would be split too late: counting it is
slower than filling it.

A count continues by key, so a shard of any size is counted, alternating with the others. A large shard is counted again
when an eighth of it has changed, which includes the deletion of expired rows, or else rarely.
"""

from collections import deque
from collections.abc import Mapping

from zkv.core.multiraft.multiraft import LocalReplica, MultiRaft
from zkv.core.node.stats.size_histogram import SizeHistogram
from zkv.core.shard.descriptor import ShardDescriptor
from zkv.core.shard.key_layout import KvReader
from zkv.core.shard.large_values.rows import USER_ENGINE_KEY_BYTES_MAX, owner_of
from zkv.core.shard.resumable_scan import ResumableScan
from zkv.core.shard.state_machine import ShardStateMachine
from zkv.ids import ShardId

_SLICE_ROWS = 500  # 0.8 ms
_BUSY_ROWS = 250  # 0.3 ms
_AGAIN_MS = 5_000
_BUSY_AGAIN_MS = 20_000  # the start of a count takes 8 ms while the memtable is large
_SCAN_MS = 250  # how often all shards are checked for due counts
_SHARE_MS = 10_000  # then a count closes its iterator, and the other shards come first
_ROWS_PER_MS = 10  # a shard with few changes waits so long for its next count
_BYTES_PER_MS = 10_000
_RUN_BYTES = 4 * 1024  # adjacent rows are added to the histogram together
_PREFIX_BYTES = 9  # of an engine's key: kind and space


class _Count:
    """A count in progress. `growth`: what writes have added to the rows that it has read, or has an iterator for."""

    def __init__(self, rows: KvReader, machine: ShardStateMachine) -> None:
        self.state = _state_of(machine)
        self.rows = 0
        self.histogram = SizeHistogram()
        self.growth = SizeHistogram()
        self.scan = ResumableScan(rows, machine.row_ranges(), machine.rows.tombstones)

    def go_on(self, most: int) -> bool:
        """Count the next slice. Returns whether there may be more."""
        if self.scan.is_paused:  # the new iterator shows the writes after this key
            self.growth = self.growth.split(self.scan.next_key)[0]
        rows, is_more = self.scan.read(most)
        self.rows += len([None for key, _ in rows if len(key) <= USER_ENGINE_KEY_BYTES_MAX])
        first, size = b"", 0
        for key, value in rows:
            if not size:
                first = key
            size += len(key) + len(value) - _PREFIX_BYTES
            if size >= _RUN_BYTES:
                self.histogram.add(owner_of(first[_PREFIX_BYTES:]), size)
                size = 0
        if size:
            self.histogram.add(owner_of(first[_PREFIX_BYTES:]), size)
        return is_more


class RowCounter:
    """Counts the rows of one node's shards, one slice at a time.

    `counted` has the rows of each shard at its last count, and `spreads` the distribution of its bytes over its keys.
    """

    def __init__(self, rows: KvReader) -> None:
        self.counted: dict[ShardId, int] = {}
        self.spreads: dict[ShardId, tuple[int, SizeHistogram]] = {}  # range version; counted and estimated bytes
        self._rows = rows
        self._as_of: dict[ShardId, tuple[int, int, int]] = {}  # version counter, space and range at the last count
        self._began_ms: dict[ShardId, int] = {}
        self._bytes: dict[ShardId, int] = {}  # at the last count
        self._counts: dict[ShardId, _Count] = {}
        self._running: ShardId | None = None  # only its count has an open iterator
        self._running_since_ms = 0
        self._due: deque[ShardId] = deque()  # to be counted next
        self._scan_at_ms = 0

    def go_on(self, hosted: Mapping[ShardId, LocalReplica[ShardStateMachine]], now_ms: int, *, busy: bool) -> bool:
        """Count one slice, a small one if `busy`. Returns False if no count is due."""
        self.pause_long_count(now_ms)
        shard = self._running
        if shard is None:
            shard = self._running = self._next_shard(hosted, now_ms, _BUSY_AGAIN_MS if busy else _AGAIN_MS)
            self._running_since_ms = now_ms
        if shard is None:
            return False
        machine, count = hosted[shard].machine if shard in hosted else None, self._counts.get(shard)
        if machine is None:
            self._abandon(shard)
            return True
        if count is None or count.state[1:] != _state_of(machine)[1:]:
            count = self._counts[shard] = _Count(self._rows, machine)
            self._began_ms[shard] = now_ms
        if not count.go_on(_BUSY_ROWS if busy else _SLICE_ROWS):
            self._abandon(shard)
            self._as_of[shard], self.counted[shard], self._bytes[shard] = count.state, count.rows, count.histogram.bytes
            count.histogram.join(count.growth)
            self.spreads[shard] = (count.state[2], count.histogram)
        return True

    def bytes_of(self, shard: ShardId) -> int:
        """The estimated bytes of keys and values of a shard; -1: unknown."""
        held = self.spreads.get(shard)
        return max(held[1].bytes, 0) if held is not None else -1

    def add_estimate(self, shard: ShardId, key: bytes, size: int) -> None:
        """Add an estimated growth in bytes at a partition key. It may be negative."""
        if shard in self._counts:
            self._counts[shard].growth.add(key, size)
        if shard in self.spreads:
            self.spreads[shard][1].add(key, size)

    def follow(self, host: MultiRaft[ShardStateMachine]) -> None:
        """Update the counts for the splits and deletions of a turn."""
        for shard, right in host.split_shards:
            self._split(shard, right)
        for shard, _ in host.lifecycle.destroyed:
            if shard not in host.hosted:
                self._remove(shard)

    def pause_long_count(self, now_ms: int) -> None:
        """Pause a count that has run for long: its iterator keeps the engine from freeing old data."""
        if self._running is not None and now_ms - self._running_since_ms > _SHARE_MS:
            self._counts[self._running].scan.pause()
            self._running = None

    def _next_shard(
        self, hosted: Mapping[ShardId, LocalReplica[ShardStateMachine]], now_ms: int, again_ms: int
    ) -> ShardId | None:
        """Take the next shard that is due for a count, or None. The oldest count comes first, and paused ones last."""
        if not self._due and (now_ms >= self._scan_at_ms or self._counts):  # one scan finds all shards that are due
            self._scan_at_ms = now_ms + _SCAN_MS
            due = [
                shard
                for shard, one in hosted.items()
                if one.machine is not None
                and shard not in self._counts
                and self._is_due(shard, one.machine, now_ms - self._last_began(shard), again_ms)
            ]
            self._due.extend([*sorted(due, key=self._last_began), *self._counts])
        return self._due.popleft() if self._due else None

    def _is_due(self, shard: ShardId, machine: ShardStateMachine, age_ms: int, again_ms: int) -> bool:
        state, counted = _state_of(machine), self._as_of.get(shard)
        if state == counted or age_ms < again_ms:
            return False
        if counted is None or state[1:] != counted[1:]:
            return True
        rows, size = self.counted[shard], self._bytes[shard]
        has_changed = 8 * (state[0] - counted[0]) >= rows or 8 * abs(self.bytes_of(shard) - size) >= size
        return has_changed or age_ms >= max(rows // _ROWS_PER_MS, size // _BYTES_PER_MS)

    def _abandon(self, shard: ShardId) -> None:
        self._counts.pop(shard, None)
        if self._running == shard:
            self._running = None

    def _last_began(self, shard: ShardId) -> int:
        return self._began_ms.get(shard, -_BUSY_AGAIN_MS)

    def _split(self, shard: ShardId, right: ShardDescriptor) -> None:
        """Divide the estimate of a split shard between both halves. They are counted again later."""
        self._abandon(shard)
        version, spread = self.spreads.pop(shard, (0, SizeHistogram()))
        if version + 1 == right.range_version:
            left, rest = spread.split(right.start)
            self.spreads[shard] = (right.range_version, left)
            self.spreads[right.shard] = (right.range_version, rest)

    def _remove(self, shard: ShardId) -> None:
        self._abandon(shard)
        for known in (self.counted, self.spreads, self._as_of, self._began_ms, self._bytes):
            known.pop(shard, None)


def _state_of(machine: ShardStateMachine) -> tuple[int, int, int]:
    """The state that a count is valid for: version counter, space and range version."""
    return machine.counter, machine.spaces.space, machine.descriptor.range_version
