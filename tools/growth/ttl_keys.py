"""Many keys with a TTL through the Redis gateway, against a tenth of them: `python -m tools.growth.ttl_keys`.

Each size gets a new cluster. The larger one must reach 0.75 of the rate of writes, with at most 1.5 times the memory of
a node. All replicas must delete its keys after they expire.

All keys of the larger size expire at one time, which is fixed before the first write. The writes stop shortly before
it. So a slow machine reports the figures of fewer keys, within the same time.
"""

import argparse
import socket
import sys
import time
from concurrent.futures import ThreadPoolExecutor, wait
from typing import Any, NamedTuple
from urllib.parse import urlsplit

import msgspec

from tools.criteria import report
from zkv.core.protocol.messages import StatsRequest, StatusAnswer
from zkv.gateway.redis.model.tables import table_name
from zkv.net.direct_request import ask_directly
from zkv.testing import Cluster

_RATE_MIN = 0.75
_RATE_ALLOWED = 0.3  # the keys expire late enough for this part of the rate of the smaller size
_MEMORY_MAX = 1.5
_CONNECTIONS = 4
_PIPELINE = 1_000
_OK = b"+OK\r\n"
_MARGIN_S = 10.0  # from the start of the last pipeline to the expiry
_REPORT_S = 30.0


class Filled(NamedTuple):
    """The figures of one size. `memory_bytes`: the most that a node had."""

    keys: int
    rate: float
    memory_bytes: int


def connect(cluster: Cluster, timeout_s: float) -> socket.socket:
    """A connection to the Redis gateway."""
    return socket.create_connection(("127.0.0.1", urlsplit(cluster.redis_url).port or 0), timeout=timeout_s)


def write(cluster: Cluster, pipelines: list[range], value: bytes, expires_s: float, written: list[int]) -> None:
    """Write the keys with these numbers, and append the size of each pipeline to `written`."""
    expiry = b"%d" % (expires_s * 1_000)
    rest = b"\r\n$%d\r\n%b\r\n$4\r\nPXAT\r\n$%d\r\n%b\r\n" % (len(value), value, len(expiry), expiry)
    command = b"*5\r\n$3\r\nSET\r\n$18\r\nsession:%010d" + rest
    with connect(cluster, 60) as connection, connection.makefile("rb") as replies:
        for numbers in pipelines:
            pipeline = b"".join([command % number for number in numbers])
            while time.time() < expires_s - _MARGIN_S:
                connection.sendall(pipeline)
                errors = {replies.readline() for _ in numbers} - {_OK}
                if not errors:
                    written.append(len(numbers))
                    break
                print(f"a pipeline is repeated after {min(errors).decode().strip()}", flush=True)
            else:
                return


def node_figures(cluster: Cluster) -> list[dict[str, Any] | None]:
    """The statistics of each node; None: it has not replied."""
    nodes = [name for name in cluster.names if name.startswith("node")]
    answers = [ask_directly(cluster.address_of(name), StatsRequest(1), 10.0) for name in nodes]
    return [msgspec.msgpack.decode(one.metrics) if isinstance(one, StatusAnswer) else None for one in answers]


def fill(cluster: Cluster, keys: int, value: bytes, expires_s: float) -> Filled:
    """Write the keys, which all expire at that time of day."""
    pipelines = [range(start, min(start + _PIPELINE, keys)) for start in range(0, keys, _PIPELINE)]
    began_s = reported_s = time.monotonic()
    written, memory, is_done = list[int](), 0, False
    with ThreadPoolExecutor(_CONNECTIONS) as pool:
        writers = [
            pool.submit(write, cluster, pipelines[first::_CONNECTIONS], value, expires_s, written)
            for first in range(_CONNECTIONS)
        ]
        while not is_done:
            is_done, now_s, count = not wait(writers, timeout=1).not_done, time.monotonic(), sum(written)
            memory = max([memory, *[one["memory_bytes"] for one in node_figures(cluster) if one]])
            filled = Filled(count, count / (now_s - began_s), memory)
            if is_done or now_s >= reported_s + _REPORT_S:
                reported_s = now_s
                print(
                    f"{count:,} of {keys:,} keys: {filled.rate:,.0f} writes/s, {memory / 1e6:.0f} MB a node", flush=True
                )
        for writer in writers:
            writer.result()
    return filled


def rows_left(cluster: Cluster, until_s: float) -> int | None:
    """The rows of the database in all replicas, by their own counts: when there are none, or at that time of day.

    None: a node has not replied. The gateway's own rows in other tables stay.
    """
    with cluster.client(timeout_s=30) as client:
        shard_map = client.shard_map()
    table = next(one.table for one in shard_map.tables if one.name == table_name(0))
    others, reported_s = {str(info.shard) for info in shard_map.shards if info.table != table}, time.time()
    while True:
        nodes = node_figures(cluster)
        shards = [shard for node in nodes if node for name, shard in node["shards"].items() if name not in others]
        left = None if None in nodes else sum([abs(shard["rows"]) for shard in shards])  # -1: not counted yet
        if left == 0 or time.time() >= until_s:
            return left
        if time.time() >= reported_s + _REPORT_S:
            reported_s = time.time()
            print(f"{left} rows are left in {len(shards)} replicas", flush=True)
        time.sleep(1)


def main() -> int:
    """Run the benchmark. The exit code says whether all targets are met."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--keys", type=int, default=5_000_000)
    parser.add_argument("--value-bytes", type=int, default=100)
    parser.add_argument("--nodes", type=int, default=3)
    parser.add_argument("--write-s", type=float, default=900, help="the most time for the writes of the larger size")
    parser.add_argument(
        "--delete-s", type=float, default=300, help="the most time from the expiry to the last deletion"
    )
    options = parser.parse_args()
    keys, value = options.keys, b"x" * options.value_bytes
    with Cluster(nodes=options.nodes, gateways=1) as cluster:
        few = fill(cluster, keys // 10, value, time.time() + options.write_s + _MARGIN_S)
    with Cluster(nodes=options.nodes, gateways=1) as cluster:
        ttl_s = min(keys / (few.rate * _RATE_ALLOWED), options.write_s) + _MARGIN_S
        print(f"the next keys expire in {ttl_s:.0f} s", flush=True)
        expires_s = time.time() + ttl_s
        many = fill(cluster, keys, value, expires_s)
        time.sleep(max(0.0, expires_s - time.time()))
        left = rows_left(cluster, expires_s + options.delete_s)
        deleted_s = time.time() - expires_s
    rate, memory = many.rate / few.rate, many.memory_bytes / few.memory_bytes
    targets = {
        f"{many.keys:,} of {keys:,} keys are written before their expiry": many.keys == keys,
        f"rate of writes {rate:.2f}, at least {_RATE_MIN}": rate >= _RATE_MIN,
        f"memory of a node {memory:.2f}, at most {_MEMORY_MAX}": memory <= _MEMORY_MAX,
        f"{left} rows are left {deleted_s:.0f} s after the expiry": left == 0,
    }
    return report(targets)


if __name__ == "__main__":
    sys.exit(main())
