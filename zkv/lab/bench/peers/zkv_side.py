"""zkv's side of the rows of `zkv bench ratios`: a cluster with a gateway, and its callers. Each build has a process."""

import re
import sys
import time
from collections.abc import Callable
from contextlib import closing
from functools import partial
from http.client import HTTPConnection
from typing import Final

import msgspec

from zkv.errors import Unavailable
from zkv.lab.bench.load import LoadedTable, loaded_table
from zkv.lab.bench.peers.callers import VALUE, Callers, Figure, Lookups
from zkv.lab.bench.peers.rows import ROWS, Calls, Operation, Pipelined, Row, Via
from zkv.lab.bench.plan import Plan, Workload
from zkv.lab.bench.worker import answer
from zkv.testing.cluster import Cluster
from zkv.testing.gateway import HOST, Gateway

_WARMUP_STEP_S: Final = 1.5
_CACHING_S: Final = 10.0  # a shard that has hibernated refuses the cache's first request for a lease
_LOOKUPS: Final = re.compile(r"^zkv_gateway_cache_(hits|misses)_total\S* (\S+)", re.MULTILINE)


class Round(msgspec.Struct, frozen=True):
    """The request to measure a row once.

    Before that, the load runs up to `warmup_s`, until the leaders have gathered.
    """

    row: str
    seconds: float
    warmup_s: float = 0.0


class _Side:
    def __init__(self, cluster: Cluster, table: LoadedTable, callers: Callers) -> None:
        self._cluster = cluster
        self._table = table
        self._callers = callers

    def take(self, request: Round) -> Figure:
        row, end = ROWS[request.row], time.monotonic() + request.warmup_s
        while time.monotonic() < end and len(self._table.leaders()) > 1:
            self._measure(row, _WARMUP_STEP_S)
        return msgspec.structs.replace(self._measure(row, request.seconds), leader_nodes=len(self._table.leaders()))

    def _measure(self, row: Row, seconds: float) -> Figure:
        load = row.own
        if isinstance(load, Pipelined):
            result = self._table.measure(load.plan(seconds))
            return Figure(checked_rate("zkv", result.ops_per_s, result.errors))
        if not isinstance(load, Calls):
            return Figure(self._wait_after_kill())
        address = self._cluster.redis_url.removeprefix("redis://") if load.via is Via.resp else self._cluster.address
        if load.via is Via.resp and load.operation in (Operation.get, Operation.mix):
            return self._callers.measure(load, address, seconds, gateway=partial(_lookups, self._cluster.gateway()))
        return self._callers.measure(load, address, seconds, self._table.name)

    def _wait_after_kill(self) -> float:
        """Return how many milliseconds a write takes after the death of a gateway that had its key cached.

        It starts a second gateway, lets it cache a new key, kills it, and writes the key through the first gateway.
        """
        import redis  # an optional extra

        key = f"killed:{time.time_ns()}"
        with redis.Redis.from_url(self._cluster.redis_url) as writer:
            writer.set(key, VALUE)
            self._cluster.start("gateway2")
            holder = self._cluster.gateway("gateway2")
            with redis.Redis.from_url(holder.redis_url) as reader:
                _read_until_cached(partial(reader.get, key), holder)
                killed_at = time.perf_counter()
                self._cluster.kill("gateway2")
            writer.set(key, b"new")
            return (time.perf_counter() - killed_at) * 1e3


def _lookups(gateway: Gateway) -> Lookups:
    with closing(HTTPConnection(HOST, gateway.http_port, timeout=30)) as connection:
        connection.request("GET", "/metrics")
        metrics = connection.getresponse().read().decode()
    return Lookups(**{name: int(float(count)) for name, count in _LOOKUPS.findall(metrics)})


def _read_until_cached(read: Callable[[], object], gateway: Gateway) -> None:
    """Read a key until the gateway's metrics show a cache hit.

    Raises Unavailable if they never do, because a write would then have nothing to wait for.
    """
    end = time.monotonic() + _CACHING_S
    while time.monotonic() < end:
        read()
        if _lookups(gateway).hits:
            read()  # the metrics can take longer than a lease
            return
    raise Unavailable(f"the gateway has not cached a key within {_CACHING_S:g} s")


def checked_rate(store: str, rate: int, errors: dict[str, int]) -> int:
    """Return the rate. Raises Unavailable if requests have failed, or none has succeeded."""
    if errors or not rate:
        raise Unavailable(f"{store} has served {rate} requests per second, with the errors {errors}")
    return rate


def main() -> None:
    """Measure the rounds that stdin requests, until it ends."""
    plan = Plan(workload=Workload.put, shards=0)
    with Cluster() as cluster, loaded_table(cluster.address, plan) as table, Callers() as callers:
        side = _Side(cluster, table, callers)
        answer("ready")
        for line in sys.stdin:
            answer(side.take(msgspec.json.decode(line, type=Round)))


if __name__ == "__main__":
    main()
