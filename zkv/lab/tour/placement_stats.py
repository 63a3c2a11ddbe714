"""Statistics on the placement of keys: replicas and leaders by node, and the share that moved between two maps."""

from collections import Counter
from collections.abc import Iterable, Mapping
from zlib import crc32

import zkv
from zkv.core.shard.descriptor import leader_of
from zkv.core.shardmap.partitioner import partition_of
from zkv.core.shardmap.shard_map import ShardMap
from zkv.ids import NodeId, ShardId

NO_LEADER = "no leader"


def nodes_of_keys(shard_map: ShardMap, table: str, keys: Iterable[bytes]) -> dict[bytes, frozenset[NodeId]]:
    """Return the nodes with a replica of each key. Raises KeyError if the table does not exist."""
    by_shard: dict[ShardId, frozenset[NodeId]] = {}
    by_key = {}
    for key, shard in shards_of(shard_map, table, keys):
        if shard not in by_shard:
            by_shard[shard] = frozenset(voter.node for voter in shard_map.shards[shard].membership.voters)
        by_key[key] = by_shard[shard]
    return by_key


def shards_of(shard_map: ShardMap, table: str, keys: Iterable[bytes]) -> Iterable[tuple[bytes, ShardId]]:
    """Yield each key with the shard that owns it."""
    info = shard_map.tables_by_name[table]
    partition = partition_of(info.partitioner)
    for key in keys:
        owner = shard_map.locate(info.table, partition(key))
        assert owner is not None, "the shards of a table cover all keys"
        yield key, owner.shard


def keys_by_leader(shard_map: ShardMap, table: str, keys: Iterable[bytes]) -> Counter[str]:
    """Return the number of keys that each node serves as leader."""
    counts: Counter[str] = Counter()
    for _, shard in shards_of(shard_map, table, keys):
        leader = shard_map.shards[shard].leader_member()
        counts[leader.node if leader is not None else NO_LEADER] += 1
    return counts


def has_even_leaders(shard_map: ShardMap) -> bool:
    """Whether no node leads more than one shard above the mean. That is where the coordinator stops balancing."""
    counts = Counter(leader_of(shard) for shard in shard_map.shards.values())
    return max(counts.values(), default=0) <= len(shard_map.shards) / len(shard_map.nodes) + 1


def moved_share(before: Mapping[bytes, frozenset[NodeId]], after: Mapping[bytes, frozenset[NodeId]]) -> float:
    """Return the share of the replicas that moved to another node."""
    return sum(len(after[key] - nodes) for key, nodes in before.items()) / sum(map(len, before.values()))


def moved_by_modulo(keys: Iterable[bytes], nodes_before: int, nodes_after: int) -> float:
    """Return the share of keys that would move if a key were on node hash(key) % nodes."""
    moved = [crc32(key) % nodes_before != crc32(key) % nodes_after for key in keys]
    return sum(moved) / len(moved)


def replicas_by_node(placement: Mapping[bytes, frozenset[NodeId]]) -> Counter[str]:
    """Return the number of keys of which each node has a replica."""
    return Counter(node for nodes in placement.values() for node in nodes)


def share_of(shard_map: ShardMap, table: str, node: str) -> float:
    """Return the replicas of the table on the node, as a multiple of its fair share. All nodes count as equal."""
    shards = shard_map.shards_of(shard_map.tables_by_name[table].table)
    replicas = [voter.node for shard in shards for voter in shard.membership.voters]
    up = sum(info.accepts_replicas for info in shard_map.nodes.values())
    return replicas.count(NodeId(node)) / (len(replicas) / up) if up else 0.0


def operators(client: zkv.Client) -> int:
    """Return the number of operators that the leading coordinator reports. Raises ZkvError if it does not answer."""
    for status in client.status().values():
        if status and status.get("leading"):
            running = status.get("operators")
            return len(running) if isinstance(running, list) else 0
    raise zkv.Unavailable("no leading coordinator answers", effect="none")
