"""Counts the rows of each local shard in the background, in slices that are smaller under load.

The hot path keeps no count: to know whether a put adds a row, every replica would have to read the row first. A count
is valid for the time of its start, and busy shards are counted rarely. For led shards, sampled writes estimate the
growth since then (`size_delta`). Without that, a shard under full write load would be split too late: counting it is
slower than filling it.
"""

from collections import deque
from collections.abc import Iterator, Mapping

from zkv.core.multiraft.multiraft import LocalReplica, MultiRaft
from zkv.core.node.stats.size_histogram import SizeHistogram
from zkv.core.shard.descriptor import ShardDescriptor
from zkv.core.shard.key_layout import KvReader
from zkv.core.shard.large_values.rows import USER_ENGINE_KEY_BYTES_MAX, owner_of
from zkv.core.shard.space_map import read_slice, scan
from zkv.core.shard.state_machine import ShardStateMachine
from zkv.ids import ShardId

_SLICE_ROWS = 500  # 0.8 ms
_BUSY_ROWS = 250  # 0.3 ms
_AGAIN_MS = 5_000
_BUSY_AGAIN_MS = 20_000  # the start of a count takes 8 ms while the memtable is large
_SCAN_MS = 250  # how often all shards are checked for due counts
_LATE_MS = 60_000
_RUN_BYTES = 4 * 1024  # adjacent rows are added to the histogram together
_PREFIX_BYTES = 9  # of an engine's key: kind and space


class RowCounter:
    """The rows of each shard at its last count, and the distribution of their bytes."""

    def __init__(self, rows: KvReader) -> None:
        self.counted: dict[ShardId, int] = {}
        self.spreads: dict[ShardId, tuple[int, SizeHistogram]] = {}  # range version; counted and estimated bytes
        self._rows = rows
        self._as_of: dict[ShardId, tuple[int, int, int]] = {}  # version counter, space and range at the last count
        self._began_ms: dict[ShardId, int] = {}
        self._running: tuple[ShardId, Iterator[tuple[bytes, bytes]]] | None = None
        self._due: deque[ShardId] = deque()  # to be counted next
        self._scan_at_ms = 0
        self._rows_counted = 0
        self._histogram = SizeHistogram()
        self._growth = SizeHistogram()  # growth since the start of the running count

    def go_on(self, hosted: Mapping[ShardId, LocalReplica[ShardStateMachine]], now_ms: int, *, busy: bool) -> bool:
        """Count one slice, a small one if `busy`. Returns False if no count is due."""
        if self._running is None and not self._begin(hosted, now_ms, _BUSY_AGAIN_MS if busy else _AGAIN_MS):
            return False
        assert self._running is not None
        shard, rows = self._running
        slice_rows, is_more = read_slice(rows, _BUSY_ROWS if busy else _SLICE_ROWS)
        self._add(slice_rows)
        if not is_more:
            self.counted[shard] = self._rows_counted
            self._histogram.join(self._growth)
            self.spreads[shard] = (self._as_of[shard][2], self._histogram)
            self._running = None
        return True

    def bytes_of(self, shard: ShardId) -> int:
        """The estimated bytes of keys and values of a shard; -1: unknown."""
        held = self.spreads.get(shard)
        return max(held[1].bytes, 0) if held is not None else -1

    def add_estimate(self, shard: ShardId, key: bytes, size: int) -> None:
        """Add an estimated growth in bytes at a partition key. It may be negative."""
        if self._running is not None and self._running[0] == shard:
            self._growth.add(key, size)
        if shard in self.spreads:
            self.spreads[shard][1].add(key, size)

    def follow(self, host: MultiRaft[ShardStateMachine]) -> None:
        """Update the counts for the splits and deletions of a turn."""
        for shard, right in host.split_shards:
            self._split(shard, right)
        for shard, _ in host.lifecycle.destroyed:
            if shard not in host.hosted:
                self._remove(shard)

    def give_up_late(self, now_ms: int) -> None:
        """Abort a count that has run for too long: its iterator keeps the engine from freeing old data."""
        if self._running is not None and now_ms - self._began_ms[self._running[0]] > _LATE_MS:
            self._as_of.pop(self._running[0], None)
            self._running = None

    def _begin(self, hosted: Mapping[ShardId, LocalReplica[ShardStateMachine]], now_ms: int, again_ms: int) -> bool:
        """Start the next count. The shard with the oldest count comes first."""
        if not self._due and now_ms >= self._scan_at_ms:  # one scan finds all shards that are due
            self._scan_at_ms = now_ms + _SCAN_MS
            machines = {shard: one.machine for shard, one in hosted.items() if one.machine is not None}
            changed = [shard for shard, machine in machines.items() if self._as_of.get(shard) != _state_of(machine)]
            due = [shard for shard in changed if now_ms - self._last_began(shard) >= again_ms]
            self._due.extend(sorted(due, key=self._last_began))
        machine = None
        while machine is None and self._due:
            shard = self._due.popleft()
            machine = hosted[shard].machine if shard in hosted else None
        if machine is None:
            return False
        self._as_of[shard] = _state_of(machine)
        self._began_ms[shard] = now_ms
        self._running = (shard, scan(self._rows, machine.row_ranges()))
        self._rows_counted, self._histogram, self._growth = 0, SizeHistogram(), SizeHistogram()
        return True

    def _last_began(self, shard: ShardId) -> int:
        return self._began_ms.get(shard, -_BUSY_AGAIN_MS)

    def _split(self, shard: ShardId, right: ShardDescriptor) -> None:
        """Divide the estimate of a split shard between both halves. They are counted again later."""
        if self._running is not None and self._running[0] == shard:
            self._running = None
        version, spread = self.spreads.pop(shard, (0, SizeHistogram()))
        if version + 1 == right.range_version:
            left, rest = spread.split(right.start)
            self.spreads[shard] = (right.range_version, left)
            self.spreads[right.shard] = (right.range_version, rest)

    def _remove(self, shard: ShardId) -> None:
        if self._running is not None and self._running[0] == shard:
            self._running = None
        for known in (self.counted, self.spreads, self._as_of, self._began_ms):
            known.pop(shard, None)

    def _add(self, rows: list[tuple[bytes, bytes]]) -> None:
        self._rows_counted += len([None for key, _ in rows if len(key) <= USER_ENGINE_KEY_BYTES_MAX])
        first, size = b"", 0
        for key, value in rows:
            if not size:
                first = key
            size += len(key) + len(value) - _PREFIX_BYTES
            if size >= _RUN_BYTES:
                self._histogram.add(owner_of(first[_PREFIX_BYTES:]), size)
                size = 0
        if size:
            self._histogram.add(owner_of(first[_PREFIX_BYTES:]), size)


def _state_of(machine: ShardStateMachine) -> tuple[int, int, int]:
    """The state that a count is valid for: version counter, space and range version."""
    return machine.counter, machine.spaces.space, machine.descriptor.range_version
