"""A cache with a quota, written at full speed with five times as much: `python -m tools.growth.quota`.

It must stay within 20 % of the quota once it is full, and refuse no write. The sizes are those that the nodes report. A
scan checks the last one.
"""

import argparse
import sys
import time
from collections import deque
from random import Random

import zkv
from tools.criteria import report
from zkv.testing import Cluster

_TABLE = "cache"
_TOLERANCE = 0.2
_BATCHES = 400  # fill the quota; with the default sizes, 4 MB are in flight
_IN_FLIGHT = 8
_SETTLE_S = 5.0


def write(client: zkv.Client, options: argparse.Namespace) -> tuple[int, list[int]]:
    """Write all rows. Returns the number of refused batches, and the size of the table after each batch."""
    value, rows = (
        Random(1).randbytes(options.value_bytes),
        max(options.quota_mb * 10**6 // _BATCHES // options.value_bytes, 1),
    )
    pending: deque[zkv.ResultFuture[dict[bytes, int]]] = deque()
    refused, sizes = 0, list[int]()
    batches = options.written_mb * 10**6 // (rows * options.value_bytes)
    for batch in range(batches + _IN_FLIGHT):
        if batch < batches:
            keys = dict.fromkeys([b"%d" % (batch * rows + row) for row in range(rows)], value)
            pending.append(client.ask(zkv.requests.mput(keys, table=_TABLE, ttl_s=options.ttl_s)))
        if batch >= _IN_FLIGHT:
            try:
                pending.popleft().result()
            except zkv.ZkvError as error:
                print(f"refused: {error}")
                refused += 1
            sizes.append(client.quotas()[_TABLE].used_bytes)
    return refused, sizes


def main() -> int:
    """Run the benchmark. The exit code says whether all targets are met."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--quota-mb", type=int, default=200)
    parser.add_argument("--written-mb", type=int, default=1_000)
    parser.add_argument("--value-bytes", type=int, default=2_000)
    parser.add_argument("--ttl-s", type=int, help="of each row; default: none")
    parser.add_argument("--nodes", type=int, default=3)
    options = parser.parse_args()
    quota = options.quota_mb * 10**6
    with Cluster(nodes=options.nodes) as cluster, cluster.client(timeout_s=30) as client:
        client.create_table(_TABLE)
        client.set_quota(_TABLE, quota, "evict")
        began_s = time.monotonic()
        refused, sizes = write(client, options)
        took_s, end_s = time.monotonic() - began_s, time.monotonic() + _SETTLE_S
        while client.quotas()[_TABLE].used_bytes > quota and time.monotonic() < end_s:
            time.sleep(0.05)
        scanned = sum(len(key) + len(value) for key, value in client.scan(table=_TABLE))
    full = sizes[next((place for place, size in enumerate(sizes) if size >= quota), len(sizes) - 1) :]
    print(f"{options.written_mb} MB in {took_s:.1f} s, {options.written_mb / took_s:.1f} MB/s")
    targets = {
        f"largest size {max(sizes) / quota:.1%} of the quota": max(sizes) <= quota * (1 + _TOLERANCE),
        f"smallest size after it was full {min(full) / quota:.1%}": min(full) >= quota * (1 - _TOLERANCE),
        f"keys and values at the end {scanned / quota:.1%}": abs(scanned / quota - 1) <= _TOLERANCE,
        f"{refused} refused writes": not refused,
    }
    return report(targets)


if __name__ == "__main__":
    sys.exit(main())
