"""The most requested keys of a node, estimated from the samples that choose split keys."""

from collections import Counter
from collections.abc import Callable
from typing import Final

from zkv.core.node.stats.key_sampler import KEY_BYTES_MAX, KeySampler
from zkv.core.node.stats.request_rate import RequestRates
from zkv.core.shardmap.partitioner import user_key
from zkv.core.shardmap.shard_map import ShardMap

HOT_KEYS_MAX: Final = 20
_SHARDS_MAX: Final = 32  # the busiest ones; their samples are counted for each status
SAMPLED_MIN: Final = 3  # fewer samples of a key can be chance

HotKey = tuple[int, str, str]  # requests per second, table, key in hexadecimal


def hot_keys(
    samples: KeySampler, rates: RequestRates, shard_map: ShardMap | None, may_read: Callable[[str], bool]
) -> list[HotKey]:
    """Return the most requested keys of the node, the hottest first. Long keys are left out.

    Keys are data, so only tables that the caller may read are included.
    """
    if shard_map is None:
        return []
    found: list[HotKey] = []
    for shard in sorted(samples.shards(), key=rates.of, reverse=True)[:_SHARDS_MAX]:
        info, rate = shard_map.shards.get(shard), rates.of(shard)
        table = shard_map.tables.get(info.table) if info is not None else None
        if table is None or rate <= 0 or not may_read(table.name):
            continue
        sample = samples.keys(shard)
        for partition, count in Counter(sample).most_common(HOT_KEYS_MAX):
            key = user_key(table.partitioner, partition)
            if count >= SAMPLED_MIN and key and len(partition) < KEY_BYTES_MAX:
                found.append((max(rate * count // len(sample), 1), table.name, key.hex()))
    return sorted(found, reverse=True)[:HOT_KEYS_MAX]
