"""A cache with a quota, written at full speed with five times as much: `python -m tools.growth.quota`.

It must stay within 20 % of the quota once it is full, and refuse no write. The sizes are those that the nodes report. A
scan checks the last one.
"""

import time
from collections import deque
from random import Random
from typing import Annotated

import zkv
from tools.harness import Bench, benchmark

_TABLE = "cache"
_TOLERANCE = 0.2
_BATCHES = 400  # fill the quota; with the default sizes, 4 MB are in flight
_IN_FLIGHT = 8
_SETTLE_S = 5.0


def write(client: zkv.Client, quota: int, total: int, value_bytes: int, ttl_s: int | None) -> tuple[int, list[int]]:
    """Write `total` bytes. Returns the number of refused batches, and the size of the table after each batch."""
    value, rows = Random(1).randbytes(value_bytes), max(quota // _BATCHES // value_bytes, 1)
    pending: deque[zkv.ResultFuture[dict[bytes, int]]] = deque()
    refused, sizes = 0, list[int]()
    batches = total // (rows * value_bytes)
    for batch in range(batches + _IN_FLIGHT):
        if batch < batches:
            keys = dict.fromkeys([b"%d" % (batch * rows + row) for row in range(rows)], value)
            pending.append(client.ask(zkv.requests.mput(keys, table=_TABLE, ttl_s=ttl_s)))
        if batch >= _IN_FLIGHT:
            try:
                pending.popleft().result()
            except zkv.ZkvError as error:
                print(f"refused: {error}")
                refused += 1
            sizes.append(client.quotas()[_TABLE].used_bytes)
    return refused, sizes


@benchmark
def measure(
    bench: Bench,
    quota_mb: int = 200,
    written_mb: int = 1_000,
    value_bytes: int = 2_000,
    ttl_s: Annotated[int | None, "of each row"] = None,
) -> None:
    """Write, and judge the sizes."""
    client, quota = bench.client(bench.cluster()), quota_mb * 10**6
    client.create_table(_TABLE)
    client.set_quota(_TABLE, quota, "evict")
    began_s, (refused, sizes) = time.monotonic(), write(client, quota, written_mb * 10**6, value_bytes, ttl_s)
    bench.record("writes", {"mb_per_s": written_mb / (time.monotonic() - began_s)})
    end_s = time.monotonic() + _SETTLE_S
    while client.quotas()[_TABLE].used_bytes > quota and time.monotonic() < end_s:
        time.sleep(0.05)
    scanned = sum(len(key) + len(value) for key, value in client.scan(table=_TABLE))
    full = sizes[next((place for place, size in enumerate(sizes) if size >= quota), len(sizes) - 1) :]
    bench.at_most("largest size over the quota", max(sizes) / quota, 1 + _TOLERANCE)
    bench.at_least("smallest size after it was full, over the quota", min(full) / quota, 1 - _TOLERANCE)
    bench.holds(f"keys and values at the end: {scanned / quota:.1%}", abs(scanned / quota - 1) <= _TOLERANCE)
    bench.at_most("refused writes", refused, 0)
