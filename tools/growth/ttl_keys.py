"""Many keys with a TTL through the Redis gateway, against a tenth of them: `python -m tools.growth.ttl_keys`.

Each size gets a new cluster. The larger one must reach 0.75 of the rate of writes, with at most 1.5 times the memory of
a node. DBSIZE must count its keys, and all replicas must delete them after they expire.
"""

import argparse
import socket
import sys
import time
from concurrent.futures import ThreadPoolExecutor, wait
from typing import Any, NamedTuple
from urllib.parse import urlsplit

import msgspec

from zkv.core.protocol.messages import StatsRequest, StatusAnswer
from zkv.net.direct_request import ask_directly
from zkv.testing import Cluster

_RATE_MIN = 0.75
_MEMORY_MAX = 1.5
_CONNECTIONS = 4
_PIPELINE = 1_000
_ATTEMPTS = 5
_OK = b"+OK\r\n"
_WAIT_S = 600.0  # for one reply


class Filled(NamedTuple):
    """The figures of one size. `memory_bytes`: the most that a node had."""

    rate: float
    memory_bytes: int
    counted: bytes
    count_s: float


def connect(cluster: Cluster) -> socket.socket:
    """A connection to the Redis gateway."""
    return socket.create_connection(("127.0.0.1", urlsplit(cluster.redis_url).port or 0), timeout=_WAIT_S)


def write(cluster: Cluster, starts: range, keys: int, value: bytes, expires_ms: int) -> None:
    """Write one pipeline for each start. Raises RuntimeError if one fails again and again."""
    rest = b"\r\n$%d\r\n%b\r\n$4\r\nPXAT\r\n$%d\r\n%d\r\n" % (len(value), value, len(str(expires_ms)), expires_ms)
    command = b"*5\r\n$3\r\nSET\r\n$18\r\nsession:%010d" + rest
    with connect(cluster) as connection, connection.makefile("rb") as replies:
        for start in starts:
            numbers = range(start, min(start + _PIPELINE, keys))
            pipeline = b"".join([command % number for number in numbers])
            for _ in range(_ATTEMPTS):
                connection.sendall(pipeline)
                errors = {replies.readline() for _ in numbers} - {_OK}
                if not errors:
                    break
                print(f"a pipeline is repeated after {min(errors).decode().strip()}")
            else:
                raise RuntimeError(f"a pipeline has failed {_ATTEMPTS} times")


def node_figures(cluster: Cluster) -> list[dict[str, Any]]:
    """The statistics of each node."""
    nodes = [name for name in cluster.names if name.startswith("node")]
    answers = [ask_directly(cluster.address_of(name), StatsRequest(1), 10.0) for name in nodes]
    return [msgspec.msgpack.decode(one.metrics) for one in answers if isinstance(one, StatusAnswer)]


def fill(cluster: Cluster, keys: int, value: bytes, expires_s: float) -> Filled:
    """Write the keys, which all expire at that time of day, and count them."""
    began_s, memory = time.monotonic(), 0
    step = _CONNECTIONS * _PIPELINE
    with ThreadPoolExecutor(_CONNECTIONS) as pool:
        writers = [
            pool.submit(write, cluster, range(first, keys, step), keys, value, int(expires_s * 1_000))
            for first in range(0, step, _PIPELINE)
        ]
        while wait(writers, timeout=1).not_done:
            memory = max(memory, *[one["memory_bytes"] for one in node_figures(cluster)])
        for writer in writers:
            writer.result()
    written_s = time.monotonic()
    memory = max(memory, *[one["memory_bytes"] for one in node_figures(cluster)])
    with connect(cluster) as connection, connection.makefile("rb") as replies:
        connection.sendall(b"DBSIZE\r\n")
        counted = replies.readline().strip()
    filled = Filled(keys / (written_s - began_s), memory, counted, time.monotonic() - written_s)
    print(f"{keys:,} keys: {filled.rate:,.0f} writes/s, {memory / 1e6:.0f} MB a node, DBSIZE in {filled.count_s:.1f} s")
    return filled


def rows_left(cluster: Cluster, until_s: float) -> int:
    """The stored rows of all replicas, by their own counts: when there are none, or at that time of day."""
    while True:
        left = sum(abs(shard["rows"]) for node in node_figures(cluster) for shard in node["shards"].values())
        if not left or time.time() >= until_s:
            return left
        time.sleep(1)


def main() -> int:
    """Run the benchmark. The exit code says whether all targets are met."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--keys", type=int, default=5_000_000)
    parser.add_argument("--value-bytes", type=int, default=100)
    parser.add_argument("--nodes", type=int, default=3)
    options = parser.parse_args()
    keys, value = options.keys, b"x" * options.value_bytes
    with Cluster(nodes=options.nodes, gateways=1) as cluster:
        few = fill(cluster, keys // 10, value, time.time() + 86_400)
    with Cluster(nodes=options.nodes, gateways=1) as cluster:
        ttl_s = keys / (few.rate * _RATE_MIN) + 12 * few.count_s  # all keys exist at once, if the rate is met
        expires_s = time.time() + ttl_s
        many = fill(cluster, keys, value, expires_s)
        time.sleep(max(0.0, expires_s - time.time()))
        left = rows_left(cluster, expires_s + 60 + ttl_s)
        deleted_s = time.time() - expires_s
    rate, memory = many.rate / few.rate, many.memory_bytes / few.memory_bytes
    targets = {
        f"rate of writes {rate:.2f}, at least {_RATE_MIN}": rate >= _RATE_MIN,
        f"memory of a node {memory:.2f}, at most {_MEMORY_MAX}": memory <= _MEMORY_MAX,
        f"DBSIZE replies {many.counted.decode()}": many.counted == b":%d" % keys,
        f"{left:,} rows are left {deleted_s:.0f} s after the expiry": not left,
    }
    for text, is_met in targets.items():
        print(f"{'met' if is_met else 'MISSED':7}{text}")
    return 0 if all(targets.values()) else 1


if __name__ == "__main__":
    sys.exit(main())
