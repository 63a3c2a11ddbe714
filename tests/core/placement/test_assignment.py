"""Shards of unequal sizes on the ring: the bound on bytes, and the replicas that a change of nodes moves."""

from itertools import pairwise
from random import Random

import pytest

from zkv.core.placement.assignment import Assignment, PlacedShard, TableLoads
from zkv.core.placement.hash_ring import TOKENS, Ring, RingNode
from zkv.core.placement.shard_counts import DEFAULT_SHARDS, slots_max
from zkv.core.shardmap.partitioner import HASH_SLOTS


def split(table: TableLoads, shard: int, part: float) -> None:
    token, size, owners = table.shards[shard]
    left = int(size * part)
    table.remove(shard)
    table.add(shard, PlacedShard(token, left, owners))
    table.add(len(table.shards), PlacedShard(token + left * TOKENS // HASH_SLOTS, size - left, owners))


def change_nodes(table: TableLoads, nodes: list[RingNode]) -> int:
    """Split and place the table for these nodes. Return the slots of all replicas that have moved."""
    while wide := [shard for shard, one in table.shards.items() if one.size > slots_max(DEFAULT_SHARDS, len(nodes))]:
        split(table, wide[0], 0.5)
    ring, moved = Ring(nodes), 0
    assignment = Assignment(ring, table, 3)
    for shard, placed in table.shards.items():
        assignment.put(shard, tuple(node for node in placed.owners if node in ring.nodes))
    assignment.fill(table.shards)
    assignment.rebalance(1_000)
    for shard, owners in assignment.changed.items():
        placed = table.shards[shard]
        moved += placed.size * len(set(owners) - set(placed.owners))
        table.remove(shard)
        table.add(shard, placed._replace(owners=owners))
    return moved


@pytest.mark.parametrize("seed", range(6))
def test_each_node_is_near_its_fair_share_after_few_moves(seed: int) -> None:
    rng, table = Random(seed), TableLoads()
    nodes = [RingNode(f"host{rng.getrandbits(30)}") for _ in range(9)]
    borders = [number * HASH_SLOTS // DEFAULT_SHARDS for number in range(DEFAULT_SHARDS + 1)]
    for shard, (start, end) in enumerate(pairwise(borders)):
        table.add(shard, PlacedShard(start * TOKENS // HASH_SLOTS, end - start, tuple(node.id for node in nodes[:3])))
    for _ in range(3 * seed):
        split(table, rng.randrange(len(table.shards)), rng.uniform(0.3, 0.7))
    for count in (4, 5, 6, 7, 8, 9, 8, 7):
        fair = 3 * HASH_SLOTS / count
        assert change_nodes(table, nodes[:count]) <= 1.5 * fair
        assert list(table.loads.values()) == pytest.approx([fair] * count, rel=0.15)


def test_joining_node_takes_replicas_only_from_its_zone() -> None:
    nodes, table = [RingNode(f"{zone}{number}", 1, zone) for number in range(3) for zone in "abc"], TableLoads()
    for shard in range(64):
        table.add(shard, PlacedShard(shard * TOKENS // 64, HASH_SLOTS // 64, ()))
    change_nodes(table, nodes)
    others = {node: load for node, load in table.loads.items() if node[0] != "a"}
    change_nodes(table, [*nodes, RingNode("a3", 1, "a")])
    assert table.loads["a3"] == pytest.approx(HASH_SLOTS / 4, rel=0.1)
    assert others.items() <= table.loads.items()
    assert not table.twice_in_a_zone({node: node[0] for node in table.loads})
