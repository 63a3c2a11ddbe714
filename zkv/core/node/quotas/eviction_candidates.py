"""Finds the rows of a shard that are evicted next.

It reads a sample of adjacent rows, and takes the first quarter of them in the order of eviction. The next sample begins
where this one has ended. So the memory and the work for each evicted row do not grow with the shard.

LRU eviction skips rows that were read since their sample, and a few samples that are much newer than the earlier ones.
"""

from collections.abc import Iterator
from typing import Final, NamedTuple

from zkv import limits
from zkv.core.formats.layout import Layout
from zkv.core.multiraft.work_budget import WorkBudget, units_of
from zkv.core.node.quotas.recency import Recency
from zkv.core.node.quotas.shard_size import SLICE_ROWS, row_bytes
from zkv.core.shard.key_layout import (
    FLAGS_AT,
    HAS_EXPIRY,
    LARGE_PIECE,
    NEVER_EVICTED,
    ROW_HEADER_BYTES,
    SPACE_BYTES,
    VERSION_BYTES,
    KvReader,
    expiry_of,
)
from zkv.core.shard.large_values.rows import pieces_around
from zkv.core.shard.space_map import read_slice
from zkv.core.shard.state_machine import ShardStateMachine

_SAMPLE_BYTES: Final = 32 * 1024 * 1024
_PART: Final = 4


class Candidate(NamedTuple):
    """A row as it was read. `rank`: the time of its last use or of its expiry. `key`: its partition key."""

    rank: int
    version: int
    key: bytes
    size: int


def _scan(engine: KvReader, ranges: list[tuple[bytes, bytes]]) -> Iterator[tuple[bytes, bytes]]:
    """The rows of the ranges, with only the first piece of each key."""
    ranges.reverse()
    while ranges:
        start, end = ranges.pop()
        for key, stored in engine.scan(start, end):
            yield key, stored
            if stored[FLAGS_AT] & LARGE_PIECE:
                after = key[:SPACE_BYTES] + pieces_around(key[SPACE_BYTES:])[1]
                ranges += [(after, end)] if after < end else []
                break


class Candidates:
    """Samples the rows of one shard, and keeps those that should be evicted first.

    `found` has the candidates of the last sample, with the next one to evict at the end. With `needs_ttl`, only rows
    with a TTL are candidates. `barren_bytes` counts the bytes that were sampled since the last candidate was found.
    With a `recency`, the least recently used rows are first, and otherwise those that expire next.
    """

    def __init__(self, machine: ShardStateMachine, layout: Layout, recency: Recency | None, *, needs_ttl: bool) -> None:
        self.found: list[Candidate] = []
        self.barren_bytes = 0
        self.needs_ttl = needs_ttl
        self._machine = machine
        self._layout = layout
        self._recency = recency
        self._usual_age_ms = 0  # of the candidates of the last samples
        self._start = machine.descriptor.start
        self._rows: Iterator[tuple[bytes, bytes]] | None = None
        self._sample: list[Candidate] = []
        self._row_count = self._bytes = self._read_bytes = 0

    def read(self, budget: WorkBudget, now_ms: int) -> bool:
        """Read the next rows. Returns whether that has completed a sample."""
        machine = self._machine
        if self._rows is None:
            own, ranges = machine.descriptor, machine.spaces.ranges
            before = ranges(own.start, self._start) if self._start != own.start else []
            self._rows = _scan(machine.rows.engine, [*ranges(self._start, own.end), *before])
        rows, has_more = read_slice(self._rows, min(SLICE_ROWS, limits.EVICTION_SAMPLE_ROWS))
        budget.spend("eviction", units_of(rows), now_ms)
        self._add(rows)
        if has_more and self._row_count < limits.EVICTION_SAMPLE_ROWS and self._read_bytes < _SAMPLE_BYTES:
            return False
        self._start = rows[-1][0][SPACE_BYTES:] if has_more else self._start
        self._sample.sort()
        self.found = self._sample[: -(-len(self._sample) // _PART)][::-1]
        self.barren_bytes = 0 if self.found else self.barren_bytes + self._bytes
        if has_more and self.found and self._recency is not None:
            self._spare_recent_rows(now_ms)
        self.end_sample()
        return True

    def end_sample(self) -> None:
        """Drop the sample in progress. Its scan keeps the engine from freeing old data."""
        self._rows, self._sample = None, []
        self._row_count = self._bytes = self._read_bytes = 0

    def _spare_recent_rows(self, now_ms: int) -> None:
        """Drop the candidates with less than half the usual age: adjacent keys are often in use together.

        The usual age falls with each sample of recent rows, so only a few samples in a row are without candidates.
        """
        self._usual_age_ms = max(now_ms - self.found[0].rank, self._usual_age_ms * 3 // 4)
        self.found = [one for one in self.found if now_ms - one.rank >= self._usual_age_ms // 2]

    def _add(self, rows: list[tuple[bytes, bytes]]) -> None:
        self._row_count += len(rows)
        is_dependent, add = self._layout.is_dependent, self._sample.append
        for engine_key, stored in rows:
            key, flags = engine_key[SPACE_BYTES:], stored[FLAGS_AT]
            size = row_bytes(self._layout, key, stored)
            self._bytes += size
            self._read_bytes += len(stored)
            if flags & (LARGE_PIECE | NEVER_EVICTED) or is_dependent(key):
                continue
            if not flags and self._layout.is_marker(key, stored[ROW_HEADER_BYTES:]):  # no key, so no event
                continue
            version = int.from_bytes(stored[:VERSION_BYTES], "big")
            # A row with a TTL in an old record can be a lock.
            if flags & HAS_EXPIRY or not (self.needs_ttl or key in self._machine.expirations.old.by_key):
                rank = expiry_of(stored) if self._recency is None else self._recency.used_ms(key, version)
                add(Candidate(rank, version, key, size))
