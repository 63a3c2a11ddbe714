"""The shards of each table as placement sees them, kept from one computation of moves to the next."""

from collections.abc import Iterable
from typing import Final

from zkv.core.placement.assignment import PlacedShard, TableLoads
from zkv.core.placement.hash_ring import token_of
from zkv.core.placement.table_placement import shard_token
from zkv.core.shard.descriptor import ShardDescriptor, ShardState
from zkv.core.shardmap.messages import Partitioner
from zkv.core.shardmap.slots import slots_of
from zkv.ids import ShardId, TableId

SLICE_SHARDS: Final = 5_000  # about 25 ms; a new leader of a large cluster builds its index in several turns


class ReplicaIndex:
    """`shards`: all but those being dropped. `version` rises with each change of them, other than of a leader."""

    def __init__(self) -> None:
        self.shards: dict[ShardId, ShardDescriptor] = {}
        self.tables: dict[TableId, TableLoads] = {}
        self.version = 0

    def update(self, shards: Iterable[ShardDescriptor]) -> bool:
        """Take the changes from all present shards, at most SLICE_SHARDS. Return whether the index is complete."""
        known = self.shards
        present = {info.shard: info for info in shards if info.state != ShardState.DROPPING}
        changed = [shard for shard, info in present.items() if known.get(shard) is not info]
        changed += known.keys() - present.keys()
        for shard in changed[:SLICE_SHARDS]:
            self.put(shard, present.get(shard))
        return len(changed) <= SLICE_SHARDS

    def put(self, shard: ShardId, info: ShardDescriptor | None) -> None:
        """Add, replace or, with None, remove one shard."""
        before = self.shards.pop(shard, None)
        if info is not None:
            self.shards[shard] = info
        if _placement_of(before) == _placement_of(info):
            return
        self.version += 1
        if before is not None:
            self.tables[before.table].remove(shard)
            if not self.tables[before.table].shards:
                del self.tables[before.table]
        if info is not None:
            if info.table not in self.tables:
                self.tables[info.table] = TableLoads()
            self.tables[info.table].add(shard, _placed(info))


def _placement_of(info: ShardDescriptor | None) -> object:
    return info and (info.start, info.end, info.membership, info.state)


def _placed(info: ShardDescriptor) -> PlacedShard:
    """The shards of a range table have pseudo-random tokens and equal sizes: see `range_balance` for their bytes."""
    owners = tuple({voter.node: None for voter in info.membership.voters})  # a node can have a lost replica too
    if info.partitioner == Partitioner.HASH:
        return PlacedShard(shard_token(info.table, info.start), max(len(slots_of(info)), 1), owners)
    return PlacedShard(token_of(b"shard %d" % info.shard), 1, owners)
