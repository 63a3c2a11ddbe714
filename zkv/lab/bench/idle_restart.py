"""Measures the CPU use of an idle cluster and the restart time of a killed node, each on a new cluster."""

import time
from collections.abc import Iterator

from zkv.client.client import Client
from zkv.errors import ZkvError
from zkv.lab.bench.goals import Effort, Goal, Report
from zkv.lab.bench.load import fill
from zkv.lab.bench.plan import Plan, Workload
from zkv.lab.bench.resource_usage import sample
from zkv.testing.cluster import Cluster

IDLE_SHARE_WANTED = 0.03
RESTART_S_WANTED = 3.0
_IDLE_S = 10.0
_SETTLE_S = 5.0
_RESTART_KEYS = 1_000_000
_TIMEOUT_S = 120.0


def idle(cluster: Cluster, effort: Effort, report: Report) -> Iterator[Goal]:
    """Create a table with many shards, leave it idle, and yield the goal for the CPU use of the busiest node."""
    report(f"idle with {effort.many_shards} shards")
    with cluster.client() as client:
        client.create_table("idle", shards=effort.many_shards, timeout_s=60.0)
        time.sleep(_SETTLE_S)  # for elections and registrations; there is no condition to wait for
        before = sample(client)
        time.sleep(_IDLE_S)
        after = sample(client)
        client.drop_table("idle", timeout_s=60.0)
    seconds = after.at - before.at
    shares = [(after.counters[name].cpu_s - before.counters[name].cpu_s) / seconds for name in cluster.names[1:]]
    figure = f"idle, {effort.many_shards} shards: CPU cores used by the busiest node"
    yield Goal(figure=figure, measured=round(max(shares), 4), wanted=IDLE_SHARE_WANTED, at_most=True)


def restart(cluster: Cluster, effort: Effort, report: Report) -> Iterator[Goal]:
    """Fill a table, kill and restart a node, and yield the goal for the time until its own replica serves a read.

    The measurement ends after two minutes if no read succeeds.
    """
    keys = _RESTART_KEYS * effort.many_keys // 2_000_000
    report(f"restart: storing {keys:,} keys")
    with cluster.client() as client:
        client.create_table("restart", shards=1, timeout_s=60.0)
    fill(cluster.address, "restart", Plan(workload=Workload.get, keys=keys))
    cluster.kill("node2")
    begin = time.perf_counter()
    cluster.start("node2")
    while not _answers(cluster.address_of("node2")):
        if time.perf_counter() - begin > _TIMEOUT_S:
            break
    took = round(time.perf_counter() - begin, 2)
    with cluster.client() as client:
        client.drop_table("restart", timeout_s=60.0)
    figure = f"restart after kill -9 with {keys:,} keys, s"
    yield Goal(figure=figure, measured=took, wanted=RESTART_S_WANTED, at_most=True)


def _answers(address: str) -> bool:
    try:
        with Client(address, timeout_s=0.5, direct=False) as client:
            return client.get(b"user%012d" % 0, table="restart", r="any") is not None
    except ZkvError:
        return False
