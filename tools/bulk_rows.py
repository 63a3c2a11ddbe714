"""Measures the rows a second of `SET` in bulk through the Redis gateway, without and with a TTL.

Each turn has a new cluster of three nodes whose leaders have gathered on one. Four connections send pipelines of 1,000
commands: first of `new` keys, and then of the same keys `again`. With redis-benchmark on the PATH, its 50 connections
then send a fifth as many single commands.
"""

import shutil
import time
from functools import partial
from urllib.parse import urlsplit

from tools.application.meter import settle
from tools.growth.pipelined_sets import set_keys
from tools.harness import Bench, Figures, Sources, benchmark
from tools.harness.stores import HOST, Store

_VALUE = b"x" * 100
_TTL_S = 3_600


def _turn(bench: Bench, rows: int, ttl_s: int) -> Figures:
    with bench.scope():
        store, figures = Store(bench, "zkv"), Figures()
        set_keys(store.cluster, range(rows, rows + 1), _VALUE)  # creates the database
        settle(store)
        for name in ("new_per_s", "again_per_s"):
            began_s, written = (
                time.monotonic(),
                set_keys(store.cluster, range(rows), _VALUE, ttl_s and time.time() + ttl_s),
            )
            figures[name] = written / (time.monotonic() - began_s)
        if shutil.which("redis-benchmark"):
            options = f"-h {HOST} -p {urlsplit(store.redis_url).port} -c 50 -n {rows // 5} -r {10**9} --csv"
            command = ["SET", "key:__rand_int__", _VALUE.decode(), *(["EX", str(ttl_s)] if ttl_s else [])]
            printed = bench.output("redis-benchmark", *options.split(), *command)
            figures["redis_benchmark_per_s"] = float(printed.splitlines()[-1].split(",")[1].strip('"'))
        return figures


def _own_bench(bench: Bench, _: str) -> Bench:
    return bench


@benchmark
def measure(bench: Bench, rows: int = 60_000, rounds: int = 3, source: Sources = ()) -> None:
    """Compare the writes without and with a TTL."""
    trees, ttls_s = bench.sides("zkv", source, _own_bench), {"without a TTL": 0, "with a TTL": _TTL_S}
    sides = {
        side + name: partial(tree.call, _turn, rows, ttls_s[side]) for side in ttls_s for name, tree in trees.items()
    }
    bench.compare("SET", sides, rounds)
