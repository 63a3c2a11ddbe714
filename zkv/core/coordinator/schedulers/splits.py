"""Splits shards that are too large or get too many requests.

The split size doubles as the cluster gets more shards (`split_size`), so that the map stays small. A shard above
`early_size` is still split if it is written so fast that a copy of it could not catch up. A range table with
few shards for the nodes splits at a smaller size (`spread_size`), unless balancing is off. That does not divide an
app or a Redis database, whose transactions and pipelines would then need two phases.

A shard is hot if its request rate exceeds both `split_requests` and HOT_SHARE of the average rate of a node. It must be
hot in every report of its leader for `hot_ms`, so a short burst causes no split. An evenly loaded table is split until
each node can lead its fair share of the load, and no further. A hash table with one shard for each node needs no
more, so its shards are hot only on a node that leads more than EVEN_SHARE of the average rate.

Each further shard makes the batches of tenants' commits smaller, and every replica applies them. So a shard that mostly
writes tenants is hot only above EVEN_SHARE of the average rate, and only if some node has no replica of it.

In a table with a delimiter, the split key moves to the beginning of a key group. A shard with one key group is not
split, unless that key group has been cut. In a hash table, the split key moves to the beginning of a slot, and a shard
with one slot is not split.

A hot shard is not split if there is one node, or if balancing is off. Nodes whose leaders gather count as one. Nor is
it split if no border would lower its leader's work: the leader then reports no key (`node.stats.load_split`).

Reports for an outdated range version are ignored. A shard is therefore never split twice for one report, and each half
needs reports of its own.
"""

from collections.abc import Callable, Collection, Iterable, Iterator
from typing import Final

from zkv import limits
from zkv.core.coordinator.operators.split import plan_split
from zkv.core.coordinator.schedulers.leader_gathering import Homes
from zkv.core.coordinator.state.changeset import Changeset
from zkv.core.coordinator.state.indexed_map import IndexedMap, MapCursor
from zkv.core.coordinator.state.merge_plan import shards_in_merge
from zkv.core.coordinator.state.replace_plan import Cause, roll_back
from zkv.core.coordinator.state.state import CoordinatorState
from zkv.core.formats.app_borders import can_divide_app
from zkv.core.formats.documents import DOCUMENTS
from zkv.core.formats.redis import is_redis_database
from zkv.core.placement.shard_counts import spread_size
from zkv.core.protocol import settings
from zkv.core.protocol.messages import ShardStats
from zkv.core.protocol.spreading import ShardSize
from zkv.core.shard.descriptor import ShardDescriptor
from zkv.core.shardmap.messages import NodeState, Partitioner
from zkv.core.shardmap.shard_map import ShardMap
from zkv.core.shardmap.slots import nearest_split_key
from zkv.core.staged_names import final_name
from zkv.ids import ShardId, TableId

CONCURRENT_SPLITS_MAX: Final = 4  # size and load splits that run at a time in the whole cluster
# At this many times the split size, a move for balance is rolled back, so that the shard can split.
OVERGROWN: Final = 2
HOT_SHARE: Final = 0.6  # of the average request rate of a node; two evenly loaded shards for each node stay below it
EVEN_SHARE: Final = 1.2  # of the same rate; a node that leads no more has its fair share
HOT_SHARDS_MAX: Final = 2_048  # a table with this number of shards is split by size only


class SplitScheduler:
    """Plans splits by size and load. `latest`: the last statistics of each shard."""

    def __init__(self) -> None:
        self.latest: dict[ShardId, ShardStats] = {}
        self.homes: Homes = {}
        # range version, and the times in ms of the first and last report above the threshold
        self._hot: dict[ShardId, tuple[int, int, int]] = {}
        # last known requests a second; after a split, the old value stands for both halves
        self._asked: dict[ShardId, int] = {}
        self._asked_sum = 0
        self._large: set[ShardId] = set()  # the shards of `latest` above `_split_size`
        self._split_size = 0
        self._early_size = 0  # doubles with the cluster, like `_split_size`
        self._too_fast: set[ShardId] = set()
        self._spreading: set[ShardId] = set()  # above the `spread_size` of their table at their last report
        self._cursor = MapCursor()

    def clear(self) -> None:
        """Forget all statistics."""
        self.latest.clear()
        self._hot.clear()
        self._asked.clear()
        self._large.clear()
        self._too_fast.clear()
        self._spreading.clear()
        self._asked_sum = 0

    def record_stats(
        self, sizes: Iterable[ShardStats], state: CoordinatorState, now_ms: int, too_fast: Collection[ShardId] = ()
    ) -> bool:
        """Record the sizes and request rates of all shards that a node leads. Return whether a split may be necessary.

        `too_fast` has the shards that are written faster than they can be copied.
        """
        self._follow(state)
        received = {
            size.shard: size for size in sizes if size.shard in state.map.shards and not self._is_outdated(size)
        }
        self.latest.update(received)
        large = [shard for shard, size in received.items() if self._is_large(size)]
        self._large.difference_update(received)
        self._large.update(large)
        fast = [shard for shard in too_fast if shard in received and 0 < state.early_size < received[shard].bytes]
        self._too_fast.difference_update(received)
        self._too_fast.update(fast)
        spreading = [shard for shard, size in received.items() if self._spreads(size, state.map)]
        self._spreading.difference_update(received)
        self._spreading.update(spreading)
        for shard, size in received.items():
            if size.requests >= 0:
                self._asked_sum += size.requests - self._asked.get(shard, 0)
                self._asked[shard] = size.requests
        above, is_hot = self._hot_threshold(state), False
        nodes = self._leading_nodes(state.map)
        is_even = nodes * sum([self._asked.get(shard, 0) for shard in received]) <= EVEN_SHARE * self._asked_sum
        for shard, size in received.items():
            version, first_ms, _ = self._hot.pop(shard, (-1, 0, 0))
            is_above = 0 < above < size.requests and not self._keeps_tenants(size, state.map, nodes)
            if is_above and not (is_even and _is_one_for_each_node(shard, state.map, nodes)):
                first_ms = first_ms if version == size.range_version else now_ms
                self._hot[shard] = (size.range_version, first_ms, now_ms)
                is_hot = is_hot or self._is_hot(size, state.setting(settings.HOT_MS))
        return bool(large or fast or spreading) or is_hot

    def schedule(self, changeset: Changeset, is_excluded: Callable[[ShardId], bool]) -> None:
        """Plan splits by size, largest first, then by load, up to CONCURRENT_SPLITS_MAX.

        It also rolls back moves for balance that keep an overgrown shard from splitting.
        """
        for shard in sorted(self._large):
            if self.latest[shard].bytes > OVERGROWN * self._split_size and not is_excluded(shard):
                _undo_balancing(changeset, self.latest[shard])
        plans = changeset.splits()
        busy = (
            {plan.shard for plan in plans} | {plan.split.shard for plan in plans} | shards_in_merge(changeset.merges())
        )
        parents = [info for plan in plans if (info := changeset.shard(plan.shard)) is not None]
        room = CONCURRENT_SPLITS_MAX - sum(_is_group_up(changeset, info) for info in parents)
        for size, at, why in self._wanted(changeset) if room > 0 and changeset.has_room() else ():
            info = changeset.shard(size.shard)
            if info is None or size.shard in busy or is_excluded(size.shard):
                continue
            key = nearest_split_key(info, at, changeset.delimiter_of(info))
            is_ready = is_valid_split_key(info, size, key) and _is_group_up(changeset, info)
            if is_ready and plan_split(changeset, info, key, why) is not None:
                busy.add(size.shard)
                room -= 1
            if not room:
                return

    def _wanted(self, changeset: Changeset) -> Iterator[tuple[ShardStats, bytes, str]]:
        """Yield the shards to split, the most urgent first, each with a key and the reason."""
        committed = changeset.committed
        self._early_size = split_size(changeset.early_size, committed)
        self._set_split_size(split_size(changeset.setting(settings.SPLIT_BYTES), committed))
        for size in sorted(map(self.latest.__getitem__, self._large), key=lambda size: (-size.bytes, size.shard)):
            yield size, size.size_split_key, f"its size is {size.bytes} bytes, above {self._split_size}"
        for shard in sorted(self._too_fast) if changeset.setting(settings.SPLIT_BYTES) else ():
            yield self.latest[shard], self.latest[shard].size_split_key, "it is written faster than it can be copied"
        for size in sorted(map(self.latest.__getitem__, self._spreading), key=lambda size: (-size.bytes, size.shard)):
            if self._spreads(size, committed, changeset):
                yield size, size.size_split_key, "its table needs more shards, so that each node gets a part"
        if (
            not changeset.setting(settings.SPLIT_REQUESTS)
            or not changeset.tuning.balance
            or self._leading_nodes(committed) < 2
        ):
            return
        hot = [
            self.latest[shard]
            for shard in self._hot
            if self._is_hot(self.latest[shard], changeset.setting(settings.HOT_MS))
        ]
        for size in sorted(hot, key=lambda size: (-size.requests, size.shard)):
            info = committed.shards.get(size.shard)
            if info is not None and _planned_shard_count(changeset, info.table) < HOT_SHARDS_MAX:
                why = f"it gets {size.requests} requests a second, too much of the load of one node"
                yield size, size.load_split_key, why

    def statistics(self, state: CoordinatorState) -> dict[str, float | list[int]]:
        """Return the threshold for hot shards in requests a second (0: off), and the hot shards that no split helps.

        `split_above`: the present split size. `one_group`: the shards whose bytes are all in one key group.
        """
        self._follow(state)
        above = self._hot_threshold(state)
        hot = [size for size in self.latest.values() if 0 < above < size.requests]
        nodes = self._leading_nodes(state.map)
        kept = {size.shard for size in hot if self._keeps_tenants(size, state.map, nodes)}
        return {
            "hot_above": round(above, 1),
            "split_above": self._split_size,
            "hot_keys": [
                size.shard for size in hot if size.shard in kept or (size.sampled and not size.load_split_key)
            ],
            "one_group": [size.shard for size in self.latest.values() if _is_one_group(size, state.map)],
        }

    def sizes_of(self, name: str, state: CoordinatorState) -> tuple[ShardSize, ...]:
        """Return the last reported sizes of the shards of a table."""
        self._follow(state)
        table = state.map.table(name)
        shards = state.map.shards_of(table.table) if table is not None else ()
        sizes = [size for info in shards if (size := self.latest.get(info.shard)) is not None]
        return tuple(ShardSize(size.shard, size.bytes, self._needs_cut(name, size, state)) for size in sizes)

    def _needs_cut(self, table: str, size: ShardStats, state: CoordinatorState) -> bool:
        """Whether the shard has one key group, which has outgrown it.

        A cut makes each write of documents a two-phase commit. So a bucket stays whole while its shard can be copied.
        """
        is_late = table == DOCUMENTS and not state.is_split_size_set and size.shard not in self._too_fast
        above = max(limits.BUCKET_CUT_BYTES, self._split_size) if is_late else self._early_size
        return 0 < above < size.bytes and _is_one_group(size, state.map)

    def kept_and_recomputed(self, state: CoordinatorState) -> tuple[dict[str, object], dict[str, object]]:
        """Return the values that each report updates, and the same values computed afresh.

        They must be equal (rule 57).
        """
        self._follow(state)
        known = [size for size in self.latest.values() if size.shard in state.map.shards]
        large = {size.shard for size in known if self._is_large(size)}
        asked = sum(self._asked.get(size.shard, 0) for size in known)
        return {"large": self._large, "asked": self._asked_sum}, {"large": large, "asked": asked}

    def _follow(self, state: CoordinatorState) -> None:
        """Forget the shards that have left the map, and adapt the split size to the map and the thresholds."""
        changes = self._cursor.advance(state.map)
        for shard in list(self.latest) if changes is None else [shard for shard, _ in changes]:
            if shard not in state.map.shards:
                self.latest.pop(shard, None)
                self._hot.pop(shard, None)
                self._large.discard(shard)
                self._too_fast.discard(shard)
                self._spreading.discard(shard)
                self._asked_sum -= self._asked.pop(shard, 0)
        self._early_size = split_size(state.early_size, state.map)
        self._set_split_size(split_size(state.setting(settings.SPLIT_BYTES), state.map))

    def _set_split_size(self, size: int) -> None:
        if size != self._split_size:
            self._split_size = size
            self._large = {shard for shard, stats in self.latest.items() if self._is_large(stats)}

    def _is_large(self, size: ShardStats) -> bool:
        return 0 < self._split_size < size.bytes

    def _spreads(self, size: ShardStats, shard_map: IndexedMap, planned: Changeset | None = None) -> bool:
        """Whether the shard must split because its range table has too few shards, also with the `planned` splits."""
        info = shard_map.shards.get(size.shard) if size.size_split_key and shard_map.tuning.balance else None
        if info is None or info.partitioner != Partitioner.RANGE:
            return False
        name = final_name(shard_map.tables[info.table].name)
        if is_redis_database(name) or (name == DOCUMENTS and can_divide_app(size.size_split_key)):
            return False
        shards = _planned_shard_count(planned, info.table) if planned else shard_map.shard_count(info.table)
        above = spread_size(self._early_size, self._split_size, shards, shard_map.accepting_nodes)
        return 0 < above < min(size.bytes, self._split_size)

    def _is_outdated(self, size: ShardStats) -> bool:
        """Whether these statistics have an older range version than the latest ones of their shard."""
        last = self.latest.get(size.shard)
        return last is not None and last.range_version > size.range_version

    def _is_hot(self, size: ShardStats, hot_ms: int) -> bool:
        """Whether the shard has a split key, and its reports have been above the hot threshold for `hot_ms`.

        The time since the last report does not count.
        """
        version, first_ms, last_ms = self._hot.get(size.shard, (-1, 0, 0))
        return version == size.range_version and last_ms - first_ms >= hot_ms and bool(size.load_split_key)

    def _keeps_tenants(self, size: ShardStats, shard_map: IndexedMap, nodes: int) -> bool:
        """Whether the shard mostly writes tenants, and its smaller batches would cost more than a split gains."""
        if not size.writes_tenants:
            return False
        is_on_all_nodes = len(shard_map.shards[size.shard].membership.voters) >= shard_map.accepting_nodes
        return is_on_all_nodes or nodes * size.requests <= EVEN_SHARE * self._asked_sum

    def _leading_nodes(self, shard_map: IndexedMap) -> int:
        return shard_map.accepting_nodes - sum(map(len, self.homes.values()))

    def _hot_threshold(self, state: CoordinatorState) -> float:
        """Return the threshold for hot shards in requests a second. 0: off."""
        nodes, asked = self._leading_nodes(state.map), self._asked_sum
        return hot_above(state.setting(settings.SPLIT_REQUESTS), asked, nodes) if state.map.tuning.balance else 0.0


def split_size(first_bytes: int, shard_map: ShardMap) -> int:
    """Return the size above which a shard of this cluster is split. 0: off.

    `first_bytes` is that size in a cluster with few shards.
    """
    per_nodes = limits.SPLIT_DOUBLING_SHARDS_PER_NODE * max(len(shard_map.nodes), 1)
    doublings = len(shard_map.shards) // min(per_nodes, limits.SPLIT_DOUBLING_SHARDS_MAX)
    return max(first_bytes, min(first_bytes << doublings, limits.SPLIT_BYTES_DOUBLED_MAX))


def _planned_shard_count(changeset: Changeset, table: TableId) -> int:
    new = [info for info in changeset.shards_among(()) if info.shard not in changeset.committed.shards]
    splitting = [changeset.shard(plan.shard) for plan in changeset.splits() if not plan.is_applied]
    more = sum(info is not None and info.table == table for info in (*new, *splitting))
    return changeset.committed.shard_count(table) + more


def _is_one_for_each_node(shard: ShardId, shard_map: IndexedMap, nodes: int) -> bool:
    """Whether the shard belongs to a hash table with as many shards as `nodes`."""
    info = shard_map.shards[shard]
    return info.partitioner == Partitioner.HASH and shard_map.shard_count(info.table) == nodes


def _is_one_group(size: ShardStats, shard_map: ShardMap) -> bool:
    info = shard_map.shards.get(size.shard) if size.bytes > 0 and not size.size_split_key else None
    return info is not None and bool(shard_map.tables[info.table].delimiter)


def _is_group_up(changeset: Changeset, info: ShardDescriptor) -> bool:
    """Whether all voters are up. A split waits until each of them has applied it."""
    homes = ((changeset.node(voter.node), voter.incarnation) for voter in info.membership.voters)
    return all(
        node is not None and node.state == NodeState.UP and node.incarnation == incarnation
        for node, incarnation in homes
    )


def hot_above(split_requests: int, asked: float, nodes: int) -> float:
    """Return the request rate above which a shard is hot, given the total rate `asked` and the number of nodes.

    0: no shard is hot, because `split_requests` is 0 or there is at most one node.
    """
    return max(float(split_requests), HOT_SHARE * asked / nodes) if split_requests and nodes > 1 else 0.0


def is_valid_split_key(info: ShardDescriptor, size: ShardStats, at: bytes) -> bool:
    """Whether the key lies in the shard after its start, and the range has not changed since the report `size`."""
    return size.range_version == info.range_version and info.owns(at) and at != info.start and bool(at)


def _undo_balancing(changeset: Changeset, size: ShardStats) -> None:
    """Roll back a move for balance that keeps an overgrown shard from splitting.

    A split waits until the shard is copied to its learner. Each failure restarts that copy, and the shard grows
    meanwhile.
    """
    info = changeset.shard(size.shard)
    if info is None or not info.membership.learners or not changeset.has_room():
        return
    can_split = is_valid_split_key(
        info, size, nearest_split_key(info, size.size_split_key, changeset.delimiter_of(info))
    )
    for plan in changeset.operators_of(info.shard) if can_split else ():
        is_copying = plan.cause == Cause.BALANCE and plan.new_replica in info.membership.learners
        if is_copying and (undone := roll_back(plan, info.membership)) is not None:
            changeset.put_operator(undone)
