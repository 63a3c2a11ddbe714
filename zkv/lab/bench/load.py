"""The load of `zkv bench`: creates and fills a table, and runs load processes while this process takes samples."""

import os
import time
from collections import Counter
from collections.abc import Iterator
from contextlib import contextmanager

import msgspec

from zkv.client.callback_client import CallbackClient
from zkv.client.client import Client
from zkv.core.client import operations
from zkv.errors import ZkvError
from zkv.lab.bench.histogram import Histogram
from zkv.lab.bench.plan import BATCH, Plan, Second, Task, Workload, key_of
from zkv.lab.bench.resource_usage import Usage, sample, usage
from zkv.lab.bench.worker import drive

_LOAD_BATCHES = 8
_TABLE_S = 60.0


class Result(msgspec.Struct, frozen=True, kw_only=True):
    """The parameters and the result of a measurement. Percentiles count requests, `ops_per_s` counts rows."""

    workload: str
    outstanding: int
    clients: int
    processes: int
    shell: str
    rate: float
    w: str
    r: str
    seconds: float  # the measured duration
    keys: int
    value_bytes: int
    batch: int
    nodes: int
    shards: int
    leaders: dict[str, int]  # shards of the table by leader, at the end
    ops_per_s: int
    p50_ms: float
    p90_ms: float
    p99_ms: float
    p999_ms: float
    max_ms: float
    errors: dict[str, int]
    usage: Usage
    timeline: list[Second]


class LoadedTable:
    """A table with the keys of a plan, for one or more measurements."""

    def __init__(self, addresses: str, client: Client, name: str) -> None:
        self._addresses = addresses
        self._client = client
        self.name = name
        self._nodes = len(client.shard_map().nodes)

    def measure(self, plan: Plan) -> Result:
        """Run one measurement of a plan with the keys of this table. Raises Unavailable if a load process exits."""
        shares = [(plan.clients + later) // plan.processes for later in reversed(range(plan.processes))]
        tasks = [
            Task(addresses=self._addresses, table=self.name, clients=clients, part=part, plan=plan)
            for part, clients in enumerate(shares)
        ]
        outcomes, (before, after) = drive("zkv.lab.bench.load_worker", tasks, plan, lambda: sample(self._client))
        latencies = Histogram()
        errors: Counter[str] = Counter()
        for outcome in outcomes:
            latencies.merge(Histogram(outcome.latencies))
            errors.update(outcome.errors)
        ops_per_s = sum(outcome.rows / outcome.seconds for outcome in outcomes)
        load_cpu = sum(outcome.cpu_s / outcome.seconds for outcome in outcomes)
        leaders = self.leaders()
        return Result(
            workload=plan.workload,
            outstanding=plan.outstanding,
            clients=plan.clients,
            processes=plan.processes,
            shell=plan.shell,
            rate=plan.rate,
            w=plan.w,
            r=plan.r,
            seconds=round(max(outcome.seconds for outcome in outcomes), 3),
            keys=plan.keys,
            value_bytes=plan.value_bytes,
            batch=plan.workload.operations,
            nodes=self._nodes,
            shards=sum(leaders.values()),
            leaders=leaders,
            ops_per_s=round(ops_per_s),
            p50_ms=latencies.quantile_ms(0.5),
            p90_ms=latencies.quantile_ms(0.9),
            p99_ms=latencies.quantile_ms(0.99),
            p999_ms=latencies.quantile_ms(0.999),
            max_ms=round(latencies.maximum * 1e3, 3),
            errors=dict(sorted(errors.items())),
            usage=usage(before, after, ops_per_s, load_cpu, min(3, self._nodes)),
            timeline=_merged([outcome.timeline for outcome in outcomes]),
        )

    def leaders(self) -> dict[str, int]:
        """Return how many shards of this table each node leads. Nodes that lead none are left out."""
        shard_map = self._client.shard_map()
        number = next(info.table for info in shard_map.tables if info.name == self.name)
        counts: dict[str, int] = {}
        for shard in shard_map.shards:
            leader = shard.leader_member() if shard.table == number else None
            if leader is not None:
                counts[leader.node] = counts.get(leader.node, 0) + 1
        return dict(sorted(counts.items()))


@contextmanager
def loaded_table(addresses: str, plan: Plan) -> Iterator[LoadedTable]:
    """Create a table with the keys of the plan, and drop it at the end of the block.

    Scans get a range table, other workloads a hash table. Raises ZkvError if a write fails.
    """
    plan.check()
    name = f"bench-{os.getpid()}-{time.time_ns()}"
    with Client(addresses) as client:
        replicas = min(3, len(client.shard_map().nodes))
        if plan.workload is Workload.scan:
            splits = [key_of(plan.keys * cut // plan.shards) for cut in range(1, plan.shards)]
            client.create_table(name, "range", replicas=replicas, splits=splits, timeout_s=_TABLE_S)
        else:
            client.create_table(name, replicas=replicas, shards=plan.shards or None, timeout_s=_TABLE_S)
        try:
            fill(addresses, name, plan)
            yield LoadedTable(addresses, client, name)
        finally:
            client.drop_table(name, timeout_s=_TABLE_S)


def run_load(addresses: str, plan: Plan) -> Result:
    """Create and fill a table, run the plan's measurement on it, drop it, and return the result."""
    with loaded_table(addresses, plan) as table:
        return table.measure(plan)


def fill(addresses: str, table: str, plan: Plan) -> None:
    """Write each of the plan's keys to the table, in batches. Raises the first error after all batches have ended."""
    failed: list[ZkvError] = []
    value = b"v" * plan.value_bytes

    def check(result: object) -> None:
        if isinstance(result, ZkvError):
            failed.append(result)

    with CallbackClient(addresses, timeout_s=30.0) as driver:
        driver.ready()
        for first in range(0, plan.keys, BATCH):
            numbers = range(first, min(first + BATCH, plan.keys))
            rows = dict.fromkeys([key_of(number) for number in numbers], value)
            driver.submit(operations.mput(rows, table=table), check)
            while driver.outstanding >= _LOAD_BATCHES:
                driver.turn()
        driver.drain()
    if failed:
        raise failed[0]


def _merged(timelines: list[list[Second]]) -> list[Second]:
    """Merge the timelines of the processes. Requests are added up; percentiles are the highest of any process."""
    merged: list[Second] = []
    for seconds in zip(*timelines, strict=False):
        merged.append(
            Second(
                at=seconds[0].at,
                requests=sum(second.requests for second in seconds),
                errors=sum(second.errors for second in seconds),
                p50=max(second.p50 for second in seconds),
                p99=max(second.p99 for second in seconds),
                p999=max(second.p999 for second in seconds),
            )
        )
    return merged
