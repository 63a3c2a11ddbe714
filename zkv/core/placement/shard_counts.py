"""How many shards a table needs for the number of nodes.

With SHARDS_PER_NODE shards for each node, every node can lead. With three replicas, a shard is then at most a sixth of
a node's fair share, so whole shards come close to it. But each further shard makes the batches of clients smaller. So a
hash table, whose shards are equal, stays at exactly one shard for each node: no other number would be more even.

A table that was created with fewer than DEFAULT_SHARDS shards is meant to be small: only size and load split it.

A range table can split only where it has rows, so it gets these shards as its data grows: see `spread_size`.
"""

from math import ceil
from typing import Final

from zkv.core.shardmap.partitioner import HASH_SLOTS

DEFAULT_SHARDS: Final = 6  # even over 1, 2, 3 and 6 nodes; each further one costs CPU (docs/operate/performance.md)
SHARDS_PER_NODE: Final = 2
NODE_SHARDS_MAX: Final = 384  # each table costs so many shards in a large cluster; size and load split it further
SPREAD_PARTS: Final = 8  # a range table with too few shards splits at this fraction of `early_bytes`


def default_shards(nodes: int) -> int:
    """Return the shard count of a new hash table: DEFAULT_SHARDS, doubled until there are enough for the nodes.

    It is at most NODE_SHARDS_MAX.
    """
    return _doubled(DEFAULT_SHARDS, nodes)


def slots_max(created: int, nodes: int) -> int:
    """Return the most slots that a hash shard may have on `nodes` nodes, in a table created with `created` shards.

    A table that was created with fewer than DEFAULT_SHARDS shards has no such limit, and gets HASH_SLOTS.
    """
    if created < DEFAULT_SHARDS:
        return HASH_SLOTS
    return ceil(HASH_SLOTS / min(_doubled(created, nodes), _shards_min(nodes)))


def spread_size(early_bytes: int, split_bytes: int, shards: int, nodes: int) -> int:
    """Return the size above which a shard is split in a range table of `shards` shards. 0: splits by size are off.

    It doubles from `early_bytes` to `split_bytes` as the table gains shards. So no shard has most of the table, even if
    keys are written in order.

    It is lower still while the table has too few shards for the nodes. Up to three nodes, each has a replica of every
    shard, so smaller shards would spread no data.
    """
    wanted = _shards_min(nodes)
    if wanted > max(shards, DEFAULT_SHARDS):
        return early_bytes // SPREAD_PARTS
    return min(early_bytes << (max(shards, 0) // wanted), split_bytes)


def _doubled(shards: int, nodes: int) -> int:
    """Double a number of equal shards until there are enough for the nodes, or exactly one for each."""
    while shards < _shards_min(nodes) and shards != nodes:
        shards *= 2
    return shards


def _shards_min(nodes: int) -> int:
    return min(max(SHARDS_PER_NODE * nodes, 1), NODE_SHARDS_MAX)
