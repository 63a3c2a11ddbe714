"""Measures what an operation costs the nodes of one cluster."""

import os
import time
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager, suppress
from typing import Final, NamedTuple
from urllib.parse import urlsplit

import zkv
from tools.scaling import layout
from tools.scaling.loads import KEYS, LOADS, TABLE, VALUE, Task
from zkv.core.client import admin
from zkv.lab.bench.plan import Outcome
from zkv.lab.bench.resource_usage import cpu_s_of, sample, usage
from zkv.lab.bench.worker import Worker, begin_together
from zkv.testing import Cluster

NODES_PER_PROCESS: Final = 3  # so many nodes get one load process, and one gateway
_PROCESSES_OF_ONE_LEADER: Final = 4  # for any number of nodes, or larger batches would look like a gain from nodes
_WARM_UP_S: Final = 0.5  # for each load process
_REST_SAMPLES: Final = 3  # the lowest counts, because background work can follow the first writes
_REST_PART_MAX: Final = 0.5  # of a node's CPU time in a run
_HOT: Final = 20  # `zkv tune --hot`: one core cannot make the load at which a large cluster splits by default
_HOT_FOR_S: Final = 2


class Cost(NamedTuple):
    """The cost of one operation, and the shards and errors of its run. Costs sort by the busiest node's CPU time."""

    busiest_us: float
    all_us: float
    messages: float
    flushes: float
    shards: int
    errors: int


class Measurement:
    """Fills a new cluster, waits for its balance, and then runs loads on it.

    All processes share one core, and none preempts another. So requests queue, roughly as in a saturated cluster.
    """

    def __init__(self, cluster: Cluster, client: zkv.Client, quiet_s: float) -> None:
        self._cluster = cluster
        self._client = client
        self._nodes = cluster.names[1:]
        client.ask(admin.set_gathering(is_on=False)).result()  # as if each node had its own machine
        client.ask(admin.set_load_split(0)).result()
        client.drop_table("default")  # its shards depend on when each node has joined
        client.create_table(TABLE)
        for first in range(0, KEYS, 1_000):
            client.mput({b"key%d" % number: VALUE for number in range(first, first + 1_000)}, table=TABLE)
        layout.wait_for_balance(client, quiet_s)
        rests = [self._use_at_rest() for _ in range(_REST_SAMPLES)]
        self._cores_at_rest = {node: min(rest[node] for rest in rests) for node in self._nodes}

    @contextmanager
    def processes(self, load: str) -> Iterator[list[Worker]]:
        """Prepare the load, and yield its processes after a warm-up."""
        cluster, count = self._cluster, len(self._nodes) // NODES_PER_PROCESS
        if LOADS[load].has_one_leader:
            count = _PROCESSES_OF_ONE_LEADER
        layout.prepare(self._client, load, self._nodes)
        ports: list[int | None] = [None] * count
        if load.startswith("redis"):
            gateways = [f"gateway{number + 1}" for number in range(count)]
            cluster.start(*[name for name in gateways if name not in cluster.running()])
            ports = [urlsplit(cluster.gateway(name).redis_url).port for name in gateways]
        with ExitStack() as stack:
            tasks = [Task(load, cluster.address, len(self._nodes), port) for port in ports]
            workers = [stack.enter_context(Worker("tools.scaling.loads", task)) for task in tasks]
            for worker in workers:
                worker.receive(str)
            self._pin()
            _run(workers, _WARM_UP_S * count)
            yield workers

    def adapt(self, workers: list[Worker], seconds: float) -> None:
        """Run the load while zkv may split and move shards for it."""
        self._client.ask(admin.change_settings(balance=True)).result()
        self._client.ask(admin.set_load_split(_HOT, _HOT_FOR_S)).result()
        _run(workers, seconds)
        self._client.ask(admin.set_load_split(0)).result()
        _run(workers, _WARM_UP_S * len(workers))

    def cost(self, load: str, workers: list[Worker], seconds: float) -> Cost:
        """Run the load for `seconds` for each of its processes. What a node uses at rest does not count."""
        first, before, began = sample(self._client), self._cpu_s(), time.monotonic()
        outcomes = _run(workers, seconds * len(workers))
        after, took, last = self._cpu_s(), time.monotonic() - began, sample(self._client)
        done = sum(outcome.requests for outcome in outcomes)
        used_s = []
        for node in self._nodes:
            whole_s = after[node] - before[node]
            used_s.append(whole_s - min(self._cores_at_rest[node] * took, whole_s * _REST_PART_MAX))
        rate = done / (last.at - first.at)
        counts = usage(first, last, rate, load_cpu=0, replicas=1)
        return Cost(
            busiest_us=max(used_s) / done * 1e6,
            all_us=sum(used_s) / done * 1e6,
            messages=counts.messages_per_op,
            flushes=counts.flushes_per_s / rate,
            shards=len(layout.shards_of(self._client, LOADS[load].table)),
            errors=sum(sum(outcome.errors.values()) for outcome in outcomes),
        )

    def _use_at_rest(self) -> dict[str, float]:
        before = self._cpu_s()
        time.sleep(1)
        return {node: used - before[node] for node, used in self._cpu_s().items()}

    def _cpu_s(self) -> dict[str, float]:
        return {node: cpu_s_of(self._cluster.pid(node)) for node in self._nodes}

    def _pin(self) -> None:
        for name in self._cluster.running():
            for thread in map(int, os.listdir(f"/proc/{self._cluster.pid(name)}/task")):
                with suppress(ProcessLookupError):
                    os.sched_setaffinity(thread, {max(os.sched_getaffinity(0))})
                    os.sched_setscheduler(thread, os.SCHED_BATCH, os.sched_param(0))


def _run(workers: list[Worker], seconds: float) -> list[Outcome]:
    begin_together(workers, 0, seconds)
    outcomes = [worker.receive(Outcome) for worker in workers]
    for worker in workers:
        worker.receive(str)  # it is ready for the next run
    return outcomes
