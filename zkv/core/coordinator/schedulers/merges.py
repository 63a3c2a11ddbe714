"""Merges neighbouring shards that have been small and idle for a long time.

To avoid alternating splits and merges, both shards together must be far below the split thresholds for `cold_ms`, an
hour by default. Borders from the creation of a table are kept, and so are those that a hash table needs for its nodes.
One merge runs at a time. The statistics are not replicated, so a new leader waits for the whole time again.
"""

from collections.abc import Callable, Iterator, Mapping, Sequence
from functools import partial
from itertools import takewhile
from typing import Final

from zkv.core.coordinator.operators.merge import plan_merge
from zkv.core.coordinator.schedulers.hash_borders import HashBorders, serving_nodes
from zkv.core.coordinator.state.changeset import Changeset
from zkv.core.coordinator.state.state import CoordinatorState
from zkv.core.placement.shard_counts import spread_size
from zkv.core.placement.sliced_work import SlicedWork, Steps, in_slices
from zkv.core.protocol import settings
from zkv.core.protocol.messages import ShardStats
from zkv.core.shard.descriptor import ShardDescriptor
from zkv.core.shardmap.messages import Partitioner, TableInfo
from zkv.ids import ShardId

COLD_REQUESTS: Final = 10  # requests a second of both shards together; above it they are not idle
CHECK_MS: Final = 10_000
PARTS: Final = 4  # both shards together may have 1 / PARTS of the split thresholds

_Pair = tuple[ShardId, ShardId, int, int]  # both shards and their range versions
_KeepsBorder = Callable[[ShardDescriptor, ShardDescriptor], object]


def bytes_together_max(merge_bytes: int, split_bytes: int) -> int:
    """Return the most bytes that two shards may have together for an automatic merge. 0: no shards are merged."""
    return min(merge_bytes, split_bytes // PARTS) if split_bytes else merge_bytes


def requests_together_max(split_requests: int) -> float:
    """Return the request rate that two shards together must stay below for an automatic merge."""
    return min(COLD_REQUESTS, split_requests / PARTS) if split_requests else COLD_REQUESTS


class MergeScheduler:
    """Tracks since when each pair of neighbours has been small and idle."""

    def __init__(self) -> None:
        self._since_ms: dict[_Pair, int] = {}
        self._ready: list[tuple[ShardId, ShardId]] = []
        self._check_at_ms = 0
        self._search: SlicedWork[list[_Pair]] = SlicedWork()

    def clear(self) -> None:
        """Forget all pairs."""
        self._since_ms.clear()
        self._search.steps = None
        self._ready = []

    def check(self, state: CoordinatorState, sizes: Mapping[ShardId, ShardStats], now_ms: int) -> bool:
        """Search for small and idle neighbours every CHECK_MS, over several calls in a large cluster.

        Return True if a search has just ended, a pair has been idle for `cold_ms`, and no merge is running.
        """
        if self._search.steps is None and now_ms >= self._check_at_ms:
            self._check_at_ms = now_ms + CHECK_MS
            self._search.steps = _cold_pairs(state, sizes)
        cold = self._search.advance()
        if cold is None:
            return False
        self._since_ms = {pair: self._since_ms.get(pair, now_ms) for pair in cold}
        cold_ms = state.setting(settings.COLD_MS)
        self._ready = [pair[:2] for pair, since_ms in self._since_ms.items() if now_ms - since_ms >= cold_ms]
        return bool(self._ready) and not state.merges

    def schedule(self, changeset: Changeset, map_version: int, is_excluded: Callable[[ShardId], bool]) -> None:
        """Plan the merge of at most one pair that the last `check` has found ready, and forget all these pairs.

        If a merge is running, nothing is planned.
        A pair is skipped if its shards are no longer neighbours, if either is excluded, or if `plan_merge` refuses it.
        """
        ready, self._ready = self._ready, []
        for left, right in takewhile(lambda _: not changeset.merges(), ready):
            left_info, right_info = changeset.shard(left), changeset.shard(right)
            if left_info is None or right_info is None or left_info.end != right_info.start:
                continue
            if is_excluded(left) or is_excluded(right):
                continue
            plan_merge(changeset, left_info, right_info, "both shards are small and idle", map_version)


def _cold_pairs(state: CoordinatorState, sizes: Mapping[ShardId, ShardStats]) -> Steps[list[_Pair]]:
    """Return the small and idle neighbours, except those at a border that their table keeps."""
    requests_max = requests_together_max(state.setting(settings.SPLIT_REQUESTS))
    nodes = serving_nodes(state.map.nodes.values())

    def search(
        shards: Sequence[ShardDescriptor], keeps: _KeepsBorder, bytes_max: int, places: Sequence[int]
    ) -> Iterator[_Pair]:
        for left, right in ((shards[place - 1], shards[place]) for place in places):
            if _is_cold(sizes, left, right, bytes_max, requests_max) and not keeps(left, right):
                yield left.shard, right.shard, left.range_version, right.range_version

    found: list[_Pair] = []
    for table in list(state.map.tables.values()):
        if bytes_max := _bytes_max(state, table, nodes):
            shards, keeps = state.map.shards_of(table.table), _kept_borders(state, table, nodes)
            found += yield from in_slices(range(1, len(shards)), partial(search, shards, keeps, bytes_max))
    return found


def _bytes_max(state: CoordinatorState, table: TableInfo, nodes: int) -> int:
    """Return the largest size of a merged shard of the table: far below the size at which it would split again."""
    split_bytes = state.setting(settings.SPLIT_BYTES)
    if table.partitioner == Partitioner.RANGE and state.map.tuning.balance:
        split_bytes = spread_size(state.early_size, split_bytes, state.map.shard_count(table.table) - 1, nodes)
    return bytes_together_max(state.setting(settings.MERGE_BYTES), split_bytes)


def _kept_borders(state: CoordinatorState, table: TableInfo, nodes: int) -> _KeepsBorder:
    if table.partitioner == Partitioner.HASH:
        return HashBorders.of(state, table.table, nodes).reason_to_keep
    settings = state.settings.get(table.table)
    wanted = frozenset(settings.splits if settings is not None else ())
    return lambda _, right: right.start in wanted


def _is_cold(
    sizes: Mapping[ShardId, ShardStats],
    left: ShardDescriptor,
    right: ShardDescriptor,
    bytes_max: int,
    requests_max: float,
) -> bool:
    """Whether both leaders have reported low sizes and rates for the current ranges."""
    stats = [(info, sizes.get(info.shard)) for info in (left, right)]
    known = [size for info, size in stats if size is not None and size.range_version == info.range_version]
    if len(known) < 2 or any(size.bytes < 0 or size.requests < 0 for size in known):
        return False
    return sum(size.bytes for size in known) <= bytes_max and sum(size.requests for size in known) < requests_max
