"""The hit rate of a cache with a tenth of the keys of a Zipf load: `python -m tools.growth.hit_rate redis-server`.

Two gateways and a real Redis get the same reads at the same time, with `allkeys-lru`. Redis records uses in whole
seconds, so it would do worse at its own speed. Its `maxmemory` is adjusted until it has as many keys as zkv.
"""

import argparse
import os
import sys
from random import Random
from statistics import mean
from typing import Any

from redis import Redis

from tests.differential import real_servers
from tools.criteria import report
from zkv.gateway.redis.model.rows import SLOT_BYTES, metadata_key
from zkv.testing import Cluster

_VALUE = bytes(1_000)
_ROW_BYTES = 1_040
_BATCH = 20
_COUNT_EVERY = 20  # batches
_SPLITS = sorted(metadata_key(name)[:SLOT_BYTES] for name in (b"b", b"c"))  # three shards of different sizes
_POINTS = 0.03


def read(server: Any, names: list[int]) -> float:
    """Read these keys and write the missing ones. Returns the hit rate."""
    pipeline = server.pipeline(transaction=False)
    for name in names:
        pipeline.get(name)
    missing = [name for name, value in zip(names, pipeline.execute(), strict=True) if value is None]
    for name in missing:
        pipeline.set(name, _VALUE, ex=86_400)
    pipeline.execute()
    return 1 - len(missing) / len(names)


def compare(gateways: list[Any], redis: Any, keys: int) -> int:
    """Run the load, print the results of its last two thirds, and return the exit code."""
    gateways[0].config_set("maxmemory", keys // 10 * _ROW_BYTES, "maxmemory-policy", "allkeys-lru")
    redis.config_set("maxmemory-policy", "allkeys-lru")
    names = Random(1).choices(range(keys), [1 / (rank + 1) for rank in range(keys)], k=2 * keys)
    rounds, sizes = list[tuple[float, ...]](), [0, 0]
    for turn in range(len(names) // _BATCH):
        servers = gateways[turn % len(gateways)], redis
        if turn % _COUNT_EVERY == 0:
            sizes = [server.dbsize() for server in servers]
            room = (max(sizes[0], keys // 10) - sizes[1]) * _ROW_BYTES
            redis.config_set("maxmemory", redis.info("memory")["used_memory"] + room)
        rounds.append((*[read(server, names[turn * _BATCH : (turn + 1) * _BATCH]) for server in servers], *sizes))
    own, other, own_keys, other_keys = map(mean, zip(*rounds[len(rounds) // 3 :], strict=True))
    print(f"evicted keys: zkv {gateways[0].info()['evicted_keys']}, Redis {redis.info()['evicted_keys']}")
    rates = f"zkv {own:.1%} with {own_keys:.0f} keys, Redis {other:.1%} with {other_keys:.0f}"
    return report({f"hit rates: {rates}": own >= other - _POINTS})


def main() -> int:
    """Run the benchmark. The exit code says whether the target is met."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("redis_server", help="path of the program")
    parser.add_argument("--keys", type=int, default=20_000)
    parser.add_argument("--cache", help="size of the read cache of each gateway; default: none")
    options = parser.parse_args()
    caches = {name: ["--cache", options.cache] for name in ("gateway1", "gateway2") if options.cache}
    os.environ[real_servers.VARIABLES["redis-server"]] = options.redis_server
    with (
        real_servers.redis_server() as port,
        Cluster(gateways=2, options=caches) as cluster,
        cluster.client() as client,
    ):
        client.create_table("redis-0", "range", delimiter=b"/", splits=_SPLITS)
        gateways = [Redis.from_url(gateway.redis_url) for gateway in cluster.gateways]
        return compare(gateways, Redis("127.0.0.1", port), options.keys)


if __name__ == "__main__":
    sys.exit(main())
