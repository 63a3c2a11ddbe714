"""The hit rate of a cache with a tenth of the keys of a Zipf load: `python -m tools.growth.hit_rate`.

Two gateways and a real Redis get the same reads at the same time, with `allkeys-lru`. Redis records uses in whole
seconds, so it would do worse at its own speed. Its `maxmemory` is adjusted until it has as many keys as zkv.
It needs redis-server.
"""

from random import Random
from statistics import mean
from typing import Annotated, Any

from redis import Redis

from tools.harness import Bench, benchmark
from tools.harness.stores import redis_server
from zkv.gateway.redis.model.rows import SLOT_BYTES, metadata_key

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


@benchmark
def measure(
    bench: Bench, keys: int = 20_000, cache: Annotated[str, "size of the read cache of each gateway, or none"] = ""
) -> None:
    """Run the load, and compare the results of its last two thirds."""
    cluster = bench.cluster(
        gateways=2, options={name: ["--cache", cache] for name in ("gateway1", "gateway2") if cache}
    )
    bench.client(cluster).create_table("redis-0", "range", delimiter=b"/", splits=_SPLITS)
    gateways = [Redis.from_url(gateway.redis_url) for gateway in cluster.gateways]
    redis = Redis.from_url(redis_server(bench, "--save", ""))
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
    for side, server, rate, kept in (("redis", redis, other, other_keys), ("zkv", gateways[0], own, own_keys)):
        bench.record("reads", {"hit_rate": rate, "keys": kept, "evicted": server.info()["evicted_keys"]}, side)
    bench.at_least("the hit rate of zkv", own, other - _POINTS)
