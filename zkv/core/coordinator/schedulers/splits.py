"""Splits shards that are too large or get too many requests.

A shard is hot if its request rate exceeds both `split_requests` and HOT_SHARE of the average rate of a node. It must be
hot in every report of its leader for `hot_ms`, so a short burst causes no split. An evenly loaded table is split until
each node can lead its fair share of the load, and no further.

In a table with a delimiter, the split key moves to the beginning of a key group. A shard with one group is not split.
The same holds for the slots of a hash table.

A hot shard is not split if one key gets most of its requests, if there is one node, or if balancing is off.

Reports for an outdated range version are ignored. A shard is therefore never split twice for one report, and each half
needs reports of its own.
"""

from collections import Counter
from collections.abc import Callable, Container, Iterable
from typing import Final

from zkv import limits
from zkv.core.coordinator.operators.split import plan_split
from zkv.core.coordinator.state.changeset import Changeset
from zkv.core.coordinator.state.merge_plan import shards_in_merge
from zkv.core.coordinator.state.state import CoordinatorState
from zkv.core.protocol.messages import ShardStats
from zkv.core.shard.descriptor import ShardDescriptor
from zkv.core.shardmap.messages import NodeState
from zkv.core.shardmap.shard_map import ShardMap
from zkv.core.shardmap.slots import nearest_split_key
from zkv.ids import ShardId

CONCURRENT_SPLITS_MAX: Final = 4  # size and load splits that run at a time in the whole cluster
HOT_SHARE: Final = 0.5  # of the average request rate of a node, so a node's fair share has at least two shards
HOT_SHARDS_MAX: Final = limits.SHARDS_PER_TABLE_MAX // 2  # a table with this number of shards is split by size only


class SplitScheduler:
    """Plans splits by size and load. `latest`: the last statistics of each shard."""

    def __init__(self) -> None:
        self.latest: dict[ShardId, ShardStats] = {}
        # range version, and the times in ms of the first and last report above the threshold
        self._hot: dict[ShardId, tuple[int, int, int]] = {}
        # last known requests a second; after a split, the old value stands for both halves
        self._asked: dict[ShardId, int] = {}
        self._version = 0  # version of the map that the shards were last compared with

    def clear(self) -> None:
        """Forget all statistics."""
        self.latest.clear()
        self._hot.clear()
        self._asked.clear()

    def record_stats(self, sizes: Iterable[ShardStats], state: CoordinatorState, now_ms: int) -> bool:
        """Record statistics of shard leaders. Return whether a split may be necessary."""
        if state.map.version != self._version:
            self._version = state.map.version
            self._keep_only(state.map.shards)
        received = {
            size.shard: size for size in sizes if size.shard in state.map.shards and not self._is_outdated(size)
        }
        self.latest.update(received)
        self._asked.update((shard, size.requests) for shard, size in received.items() if size.requests >= 0)
        bounds, above = state.thresholds, self._hot_threshold(state)
        for shard, size in received.items():
            version, first_ms, _ = self._hot.pop(shard, (-1, 0, 0))
            if 0 < above < size.requests:
                first_ms = first_ms if version == size.range_version else now_ms
                self._hot[shard] = (size.range_version, first_ms, now_ms)
        large = bounds.split_bytes and any(size.bytes > bounds.split_bytes for size in received.values())
        return bool(large) or any(self._is_hot(size, bounds.hot_ms) for size in received.values())

    def schedule(self, changeset: Changeset, is_excluded: Callable[[ShardId], bool]) -> None:
        """Plan splits by size, largest first, then by load, up to CONCURRENT_SPLITS_MAX."""
        plans, bounds = changeset.splits(), changeset.bounds
        busy = (
            {plan.shard for plan in plans} | {plan.split.shard for plan in plans} | shards_in_merge(changeset.merges())
        )
        shards = {info.shard: info for info in changeset.shards()}
        busy |= {shard for shard in self.latest if is_excluded(shard)}
        free = [size for shard, size in self.latest.items() if shard in shards and shard not in busy]
        wanted: list[tuple[ShardStats, bytes, str, int]] = []
        if bounds.split_bytes:
            large = sorted((size for size in free if size.bytes > bounds.split_bytes), key=lambda size: -size.bytes)
            why = "its size is {0.bytes} bytes, above " + str(bounds.split_bytes)
            wanted += [(size, size.size_split_key, why.format(size), limits.SHARDS_PER_TABLE_MAX) for size in large]
        if bounds.split_requests and changeset.tuning.balance:
            hot = [size for size in free if self._is_hot(size, bounds.hot_ms)]
            hot.sort(key=lambda size: -size.requests)
            why = "it gets {0.requests} requests a second, too much of the load of one node"
            wanted += [(size, size.load_split_key, why.format(size), HOT_SHARDS_MAX) for size in hot]
        under_way = sum(_is_group_up(changeset, shards[plan.shard]) for plan in plans if plan.shard in shards)
        room = CONCURRENT_SPLITS_MAX - under_way if wanted and changeset.has_room() else 0
        counts = Counter(info.table for info in shards.values())
        counts.update(shards[plan.shard].table for plan in plans if not plan.is_applied and plan.shard in shards)
        for size, at, why, most in wanted:
            info = shards[size.shard]
            key = nearest_split_key(info, at, changeset.delimiter_of(info))
            is_free = room > 0 and size.shard not in busy and counts[info.table] < most
            is_ready = is_free and _is_group_up(changeset, info) and is_valid_split_key(info, size, key)
            if is_ready and plan_split(changeset, info, key, why) is not None:
                busy.add(size.shard)
                counts[info.table] += 1
                room -= 1

    def statistics(self, state: CoordinatorState) -> dict[str, float | list[int]]:
        """Return the threshold for hot shards in requests a second (0: off), and the hot shards without a split key.

        `one_group`: the shards whose bytes are all in one key group.
        """
        above = self._hot_threshold(state)
        hot = [size for size in self.latest.values() if 0 < above < size.requests]
        return {
            "hot_above": round(above, 1),
            "hot_keys": [size.shard for size in hot if size.sampled and not size.load_split_key],
            "one_group": [size.shard for size in self.latest.values() if _is_one_group(size, state.map)],
        }

    def _keep_only(self, there: Container[ShardId]) -> None:
        self.latest = {shard: size for shard, size in self.latest.items() if shard in there}
        self._asked = {shard: requests for shard, requests in self._asked.items() if shard in there}
        self._hot = {shard: times for shard, times in self._hot.items() if shard in there}

    def _is_outdated(self, size: ShardStats) -> bool:
        """Whether a former leader sent the statistics before it applied a change of the range."""
        last = self.latest.get(size.shard)
        return last is not None and last.range_version > size.range_version

    def _is_hot(self, size: ShardStats, hot_ms: int) -> bool:
        """Whether all reports for `hot_ms` were above the threshold. Missing reports do not count."""
        version, first_ms, last_ms = self._hot.get(size.shard, (-1, 0, 0))
        return version == size.range_version and last_ms - first_ms >= hot_ms and bool(size.load_split_key)

    def _hot_threshold(self, state: CoordinatorState) -> float:
        """Return the threshold for hot shards in requests a second. 0: off."""
        nodes, asked = sum(node.accepts_replicas for node in state.map.nodes.values()), sum(self._asked.values())
        return hot_above(state.thresholds.split_requests, asked, nodes) if state.map.tuning.balance else 0.0


def _is_one_group(size: ShardStats, shard_map: ShardMap) -> bool:
    info = shard_map.shards.get(size.shard)
    has_delimiter = info is not None and bool(shard_map.tables[info.table].delimiter)
    return has_delimiter and size.bytes > 0 and not size.size_split_key


def _is_group_up(changeset: Changeset, info: ShardDescriptor) -> bool:
    """Whether all voters are up. A split waits until each of them has applied it."""
    homes = ((changeset.node(voter.node), voter.incarnation) for voter in info.membership.voters)
    return all(
        node is not None and node.state == NodeState.UP and node.incarnation == incarnation
        for node, incarnation in homes
    )


def hot_above(split_requests: int, asked: float, nodes: int) -> float:
    """Return the request rate above which a shard is hot, given the total rate and the number of nodes. 0: off."""
    return max(float(split_requests), HOT_SHARE * asked / nodes) if split_requests and nodes > 1 else 0.0


def is_valid_split_key(info: ShardDescriptor, size: ShardStats, at: bytes) -> bool:
    """Whether the key lies inside the shard, and its range has not changed since the report."""
    return size.range_version == info.range_version and info.owns(at) and at != info.start and bool(at)
