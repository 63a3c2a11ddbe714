"""Many keys with a TTL through the Redis gateway, against a tenth of them: `python -m tools.growth.ttl_keys`.

Each size gets a new cluster. The larger one must reach 0.75 of the rate of writes, with at most 1.5 times the memory of
a node. All replicas must delete its keys after they expire.

All keys of the larger size expire at one time, which is fixed before the first write. The writes stop shortly before
it. So a slow machine reports the figures of fewer keys, within the same time.
"""

import time
from typing import Annotated

import zkv
from tools.growth.pipelined_sets import set_keys
from tools.harness import Bench, Figures, benchmark
from tools.harness.usage import (
    node_statuses,
    usage_by_pid,
)
from zkv.gateway.redis.model.tables import table_name
from zkv.testing import Cluster

_RATE_MIN = 0.75
_RATE_ALLOWED = 0.3  # the keys expire late enough for this part of the rate of the smaller size
_MEMORY_MAX = 1.5
_MARGIN_S = 10.0  # from the start of the last pipeline to the expiry


def fill(bench: Bench, cluster: Cluster, keys: int, value: bytes, expires_s: float) -> Figures:
    """Write the keys, which all expire at that time of day. `memory_mb` is the most that a node has had."""
    began_s, written = time.monotonic(), set_keys(cluster, range(keys), value, expires_s, expires_s - _MARGIN_S)
    figures = {"per_s": written / (time.monotonic() - began_s), "keys": written}
    figures["memory_mb"] = max(usage.peak_bytes for usage in usage_by_pid(cluster, "node").values()) / 1e6
    bench.record(f"{keys:,} keys", figures)
    return figures


def rows_left(client: zkv.Client, until_s: float) -> int | None:
    """The rows of the database in all replicas, by their own counts: when there are none, or at that time of day.

    None: a node has not replied. The gateway's own rows in other tables stay.
    """
    shard_map = client.shard_map()
    table = next(one.table for one in shard_map.tables if one.name == table_name(0))
    others = {str(info.shard) for info in shard_map.shards if info.table != table}
    while True:
        nodes = node_statuses(client)
        shards = [shard for node in nodes for name, shard in node["shards"].items() if name not in others]
        left = (
            None if len(nodes) < len(shard_map.nodes) else sum([abs(shard["rows"]) for shard in shards])
        )  # -1: not counted yet
        if left == 0 or time.time() >= until_s:
            return left
        time.sleep(1)


@benchmark
def measure(
    bench: Bench,
    keys: int = 5_000_000,
    value_bytes: int = 100,
    write_s: Annotated[float, "the most time for the writes of the larger size"] = 900,
    delete_s: Annotated[float, "the most time from the expiry to the last deletion"] = 300,
) -> None:
    """Write both sizes, and wait for the deletion of the larger."""
    with bench.scope():
        few = fill(bench, bench.cluster(gateways=1), keys // 10, b"x" * value_bytes, time.time() + write_s + _MARGIN_S)
    cluster, ttl_s = bench.cluster(gateways=1), min(keys / (few["per_s"] * _RATE_ALLOWED), write_s) + _MARGIN_S
    bench.log(f"the next keys expire in {ttl_s:.0f} s")
    many = fill(bench, cluster, keys, b"x" * value_bytes, expires_s := time.time() + ttl_s)
    bench.at_least("keys that are written before their expiry", many["keys"], keys)
    bench.at_least("rate of writes, over that of a tenth", many["per_s"] / few["per_s"], _RATE_MIN)
    bench.at_most("memory of a node, over that of a tenth", many["memory_mb"] / few["memory_mb"], _MEMORY_MAX)
    time.sleep(max(0.0, expires_s - time.time()))
    left = rows_left(bench.client(cluster), expires_s + delete_s)
    bench.holds(f"{left} rows are left {time.time() - expires_s:.0f} s after the expiry", left == 0)
