"""Halves the shards of hash tables that have too many slots for the number of nodes (`hash_borders`)."""

from collections.abc import Callable
from typing import Final

from zkv.core.coordinator.nodes.node_eligibility import NodeEligibility
from zkv.core.coordinator.operators.split import can_split, plan_split
from zkv.core.coordinator.schedulers.hash_borders import HashBorders, serving_nodes
from zkv.core.coordinator.schedulers.replica_index import ReplicaIndex
from zkv.core.coordinator.state.changeset import Changeset
from zkv.core.coordinator.state.state import CoordinatorState
from zkv.core.shard.descriptor import ShardDescriptor
from zkv.core.shardmap.messages import Partitioner
from zkv.core.shardmap.slots import slot_start, slots_of
from zkv.ids import ShardId

CONCURRENT_MAX: Final = 4  # splits of hash shards for nodes that run at a time in the whole cluster
_WHY: Final = "its table needs more shards, so that each node can lead"


class NodeSplits:
    """Finds the hash shards with too many slots, and plans their splits."""

    def __init__(self, state: CoordinatorState, index: ReplicaIndex) -> None:
        self._state = state
        self._index = index
        self._wanted: list[ShardDescriptor] = []

    def clear(self) -> None:
        """Plan no more splits until the next `find`."""
        self._wanted = []

    def find(self, eligibility: NodeEligibility, is_excluded: Callable[[ShardId], bool]) -> set[int]:
        """Find the hash shards with too many slots, and keep them for `schedule`.

        Return all shards of their tables, which are not balanced until these splits are done. A shard that cannot split
        now does not count, so it keeps no other shard from moving.
        """
        changeset, index, waiting = eligibility.changeset, self._index, set[int]()
        nodes, self._wanted = serving_nodes(changeset.nodes()), []
        for table in changeset.tables():
            loads = index.tables.get(table.table)
            if table.partitioner != Partitioner.HASH or loads is None or table.table not in self._state.map.tables:
                continue
            slots_max = HashBorders.of(self._state, table.table, nodes).slots_max
            if max(loads.sizes) <= slots_max:
                continue
            wide = [index.shards[ShardId(shard)] for shard, placed in loads.shards.items() if placed.size > slots_max]
            ready = [info for info in wide if _is_ready(info, eligibility) and not is_excluded(info.shard)]
            if ready and changeset.has_room():
                self._wanted += sorted(ready, key=lambda info: info.start)
                waiting.update(loads.shards)
        return waiting

    def schedule(self, changeset: Changeset, is_excluded: Callable[[ShardId], bool]) -> None:
        """Plan to halve the shards from the last `find`, with at most CONCURRENT_MAX such splits at a time."""
        plans = changeset.splits() if self._wanted else []
        busy = {shard for plan in plans for shard in (plan.shard, plan.split.shard)}
        room = CONCURRENT_MAX - sum(plan.why == _WHY and not plan.is_applied for plan in plans)
        for found in self._wanted:
            if room <= 0:
                return
            info, slots = changeset.shard(found.shard), slots_of(found)
            if info is None or info.end != found.end or info.shard in busy or is_excluded(info.shard):
                continue
            room -= plan_split(changeset, info, slot_start(slots[len(slots) // 2]), _WHY) is not None


def _is_ready(info: ShardDescriptor, eligibility: NodeEligibility) -> bool:
    """Whether the shard can split and all its voters are up. A split waits until each voter has applied it."""
    voters = info.membership.voters
    return can_split(eligibility.changeset, info) and all(
        eligibility.is_up(one.node) and not eligibility.is_lost(one) for one in voters
    )
