"""The shard map with which a simulation of capacity begins: a hash table and a range table, evenly placed."""

from collections.abc import Iterator, Sequence
from random import Random

from zkv import limits
from zkv.core.coordinator.state.state import CoordinatorState, Counters, MapCommand, TableSettings
from zkv.core.raft.messages import Member, Membership
from zkv.core.shard.descriptor import ShardDescriptor
from zkv.core.shardmap.messages import ClusterSettings, MapDelta, NodeInfo, Partitioner, TableInfo
from zkv.core.shardmap.partitioner import HASH_SLOTS, SLOT_BYTES
from zkv.ids import NodeId, ReplicaId, ShardId, TableId

HASH_TABLE = TableInfo(TableId(1), "default", Partitioner.HASH, limits.DEFAULT_REPLICAS)
RANGE_TABLE = TableInfo(TableId(2), "ordered", Partitioner.RANGE, limits.DEFAULT_REPLICAS)
# With the default settings, the repair and the drain of a node would need minutes of simulated time.
_SETTINGS = ClusterSettings(grace_ms=2_000, moves_per_node=16)


def node_info(number: int, rng: Random) -> NodeInfo:
    """Return a node whose name, address and incarnation have a realistic length."""
    return NodeInfo(NodeId(f"n{number}"), f"10.0.{number // 256}.{number % 256}:7411", rng.getrandbits(62) + 1)


def first_command(state: CoordinatorState, nodes: Sequence[NodeInfo], shards: int, rng: Random) -> MapCommand:
    """Return the command that adds the nodes and tables to an empty cluster. Each table has half of the shards."""
    hashed = max(1, shards // 2)
    slots = [(HASH_SLOTS * number // hashed).to_bytes(SLOT_BYTES, "big") for number in range(1, hashed)]
    keys = [b"user/%011d" % (number * 1_000) for number in range(1, shards - hashed)]
    descriptors: list[ShardDescriptor] = []
    for table, borders in ((HASH_TABLE, slots), (RANGE_TABLE, keys)):
        for start, end, owners in zip([b"", *borders], [*borders, b""], _owners(nodes, rng), strict=False):
            first = len(descriptors) * table.replicas + 1
            voters = [Member(ReplicaId(number), on.node, on.incarnation) for number, on in enumerate(owners, first)]
            shard, members = ShardId(len(descriptors) + 1), Membership(1, tuple(voters))
            leader, by = voters[0].replica, table.partitioner
            descriptors.append(ShardDescriptor(shard, table.table, start, end, 1, members, leader, 1, partitioner=by))
    tables = (HASH_TABLE, RANGE_TABLE)
    delta = MapDelta(
        state.map.incarnation, state.map.version + 1, tables, tuple(nodes), tuple(descriptors), tuning=_SETTINGS
    )
    counters = Counters(len(tables) + 1, len(descriptors) + 1, len(descriptors) * limits.DEFAULT_REPLICAS + 1)
    settings = tuple(
        TableSettings(table.table, table.name, 0, table.partitioner, table.replicas, 0, ()) for table in tables
    )
    return MapCommand(delta, counters, settings=settings)


def _owners(nodes: Sequence[NodeInfo], rng: Random) -> Iterator[list[NodeInfo]]:
    """Yield the nodes of one shard after the other. In each round, each node leads one shard, with new partners."""
    while True:
        distances = [0, *rng.sample(range(1, len(nodes)), limits.DEFAULT_REPLICAS - 1)]
        for first in range(len(nodes)):
            yield [nodes[(first + distance) % len(nodes)] for distance in distances]
