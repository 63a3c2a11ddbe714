"""Decides which borders between the shards of a hash table must exist.

A table keeps the borders of its creation, and needs enough shards for the nodes (`shard_counts`). Splits add the
missing borders, and no merge removes a required one.
"""

from collections.abc import Iterable
from functools import lru_cache
from typing import NamedTuple

from zkv.core.coordinator.state.state import CoordinatorState
from zkv.core.placement.shard_counts import DEFAULT_SHARDS, slots_max
from zkv.core.shard.descriptor import ShardDescriptor
from zkv.core.shardmap.messages import NodeAdminState, NodeInfo, Partitioner
from zkv.core.shardmap.partitioner import initial_ranges
from zkv.core.shardmap.slots import slots_of
from zkv.ids import TableId


class HashBorders(NamedTuple):
    """The required borders of one hash table.

    `created` is the number of shards at its creation, and `nodes` the result of `serving_nodes`.
    """

    created: int
    nodes: int

    @classmethod
    def of(cls, state: CoordinatorState, table: TableId, nodes: int) -> "HashBorders":
        """Return the required borders of a hash table.

        If the creation request is missing, the present number of shards, up to the default, replaces it.
        """
        settings = state.settings.get(table)
        if settings is None:
            return cls(min(len(state.map.shards_of(table)), DEFAULT_SHARDS), nodes)
        return cls(settings.shards or DEFAULT_SHARDS, nodes)

    @property
    def slots_max(self) -> int:
        """The most slots that a shard may have."""
        return slots_max(self.created, self.nodes)

    def reason_to_keep(self, left: ShardDescriptor, right: ShardDescriptor) -> str:
        """Return why the border between two neighbours stays. Empty: they may be merged."""
        if right.start in _starts(self.created):
            return "a hash table keeps the borders that it was created with"
        if len(slots_of(left)) + len(slots_of(right)) > self.slots_max:
            return f"on {self.nodes} nodes a shard has at most {self.slots_max} slots, so that each node can lead"
        return ""


def serving_nodes(nodes: Iterable[NodeInfo]) -> int:
    """Return the number of nodes that do not leave. One that is down counts, so that a failure causes no merge."""
    return sum(node.admin_state == NodeAdminState.SERVING for node in nodes)


@lru_cache(maxsize=16)
def _starts(shards: int) -> frozenset[bytes]:
    return frozenset(start for start, _ in initial_ranges(Partitioner.HASH, shards))
