"""Keeps the shards of each table as placement needs them, so that no computation of moves starts from nothing."""

from itertools import islice

from zkv import limits
from zkv.core.coordinator.state.changeset import Changeset
from zkv.core.coordinator.state.indexed_map import MapCursor
from zkv.core.placement.assignment import PlacedShard, TableLoads
from zkv.core.placement.hash_ring import token_of
from zkv.core.placement.table_placement import shard_token
from zkv.core.shard.descriptor import ShardDescriptor, ShardState
from zkv.core.shardmap.messages import Partitioner
from zkv.core.shardmap.slots import slots_of
from zkv.ids import ShardId, TableId


class ReplicaIndex:
    """The placement of all shards, updated from the changes of the map.

    `shards` has all shards except those being dropped, and `tables` their loads by table. `version` rises whenever the
    range, membership or state of a shard changes, but not for a new leader.
    """

    def __init__(self) -> None:
        self.shards: dict[ShardId, ShardDescriptor] = {}
        self.tables: dict[TableId, TableLoads] = {}
        self.version = 0
        self._cursor = MapCursor()
        self._outdated: dict[ShardId, None] = {}  # a new leader of a large cluster builds its index in several turns
        self._pending: list[ShardId] = []  # taken from a changeset that may never be committed

    def update(self, changeset: Changeset) -> bool:
        """Update the index to the changeset's shards, with at most SHARDS_PER_TURN committed changes in a call.

        Return False if changes remain for the next call.
        """
        changes, pending = self._cursor.advance(changeset.committed), changeset.changed_shards()
        if changes is None:
            self._outdated.update(dict.fromkeys([*self.shards, *changeset.committed.shards]))
        self._outdated.update(dict.fromkeys([*self._pending, *[shard for shard, _ in changes or ()]]))
        self._pending = pending
        taken = list(islice(self._outdated, limits.SHARDS_PER_TURN))
        for shard in taken:
            del self._outdated[shard]
        for shard in (*taken, *pending):
            info = changeset.shard(shard)
            self.put(shard, info if info is not None and info.state != ShardState.DROPPING else None)
        return not self._outdated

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
    """Return the shard as the hash ring places it.

    The shards of a range table get pseudo-random tokens and equal sizes, because `range_balance` balances their bytes.
    """
    owners = tuple({voter.node: None for voter in info.membership.voters})  # a node can have a lost replica too
    if info.partitioner == Partitioner.HASH:
        return PlacedShard(shard_token(info.table, info.start), max(len(slots_of(info)), 1), owners)
    return PlacedShard(token_of(b"shard %d" % info.shard), 1, owners)
