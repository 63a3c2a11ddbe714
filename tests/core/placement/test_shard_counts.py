"""A hash table has no more shards than an even load on its nodes needs."""

from math import ceil

import pytest

from zkv.core.placement.shard_counts import DEFAULT_SHARDS, default_shards, slots_max
from zkv.core.shardmap.partitioner import HASH_SLOTS


@pytest.mark.parametrize(("nodes", "shards"), [(0, 6), (3, 6), (5, 12), (6, 6), (11, 24), (12, 12), (999, 384)])
def test_each_node_gets_exactly_one_shard_or_at_least_two(nodes: int, shards: int) -> None:
    assert default_shards(nodes) == shards


def test_grown_table_gets_as_many_shards_as_a_new_one() -> None:
    for nodes in range(1, 500):
        shards = DEFAULT_SHARDS
        while ceil(HASH_SLOTS / shards) > slots_max(DEFAULT_SHARDS, nodes):
            shards *= 2
        assert shards == default_shards(nodes)
