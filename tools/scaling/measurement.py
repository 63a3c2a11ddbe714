"""Lets zkv place the shards for one load, and then gives each load, cluster and number of callers its turns."""

import asyncio
import os
import time
from contextlib import ExitStack
from functools import partial
from operator import sub
from typing import Final

from tools.harness import Bench
from tools.harness.results import quantile
from tools.scaling import rows, shop, warehouses
from tools.scaling.loads import LOADS, Task
from tools.scaling.results import Cell, Round, Turn
from tools.scaling.rig import NODES_PER_PROCESS, Rig, wait_for_rest
from zkv.lab.bench.resource_usage import cpu_s_of, sample, usage

_WAREHOUSES_PER_NODE: Final = 3  # of the largest cluster; with one, two in a partition would be the limit
_PLACING_S_MAX: Final = 150
_REST_SAMPLES: Final = 3
_REST_S: Final = 1.0


def _spin(_: Bench) -> None:
    os.sched_setscheduler(0, os.SCHED_IDLE, os.sched_param(0))
    parent = os.getppid()
    while os.getppid() == parent:
        sum(range(10_000))


class Measurement:
    """Starts a cluster of each size.

    A process with the lowest priority spins on each core, because a core that has been idle is slower. The CPU time of
    these processes is what the machine had left.
    """

    def __init__(self, bench: Bench, sizes: list[int], placed_by: str, slower: float) -> None:
        self._bench = bench
        self._spinners = []
        for _ in os.sched_getaffinity(0):
            spinner = bench.process(_spin).process
            bench.stack.callback(spinner.kill)
            self._spinners.append(spinner.pid)
        self._rigs = {nodes: Rig(bench, nodes) for nodes in sizes}
        self._placed_by = placed_by
        self._slower = slower
        self._cores_at_rest: dict[int, float] = {}

    def rounds(self, loads: list[str], count: int, seconds: float) -> list[Round]:
        """Measure loads of one group. The smallest cluster also gets the callers of each larger one."""
        sizes = sorted(self._rigs)
        for rig in self._rigs.values() if "tpcc" in loads else ():  # only now, or its bytes would move the tenants
            self._create("tpcc", rig)
        pairs = sorted({(nodes, nodes) for nodes in sizes} | {(sizes[0], nodes) for nodes in sizes})
        cells = [Cell(load, *pair) for pair in pairs for load in loads]
        for cell in cells:
            self._warm_up(cell)
        self._measure_rest()
        turns = self._bench.rounds({str(cell): partial(self._turn, cell, seconds) for cell in cells}, count)
        for rig in self._rigs.values():
            self._check(rig, loads)
        return [dict(zip(cells, one_round, strict=True)) for one_round in zip(*turns.values(), strict=True)]

    def _task(self, load: str, rig: Rig) -> Task:
        return Task(load, rig.cluster.address, _WAREHOUSES_PER_NODE * max(self._rigs), self._slower)

    def place(self, quiet_s: float) -> None:
        """Create the data, and let zkv place its shards. They then stay. A hash table needs no load for that."""
        load, rigs = self._placed_by, list(self._rigs.values())
        for rig in rigs:
            self._create(load, rig)
        loaded = [rig for rig in rigs if load]
        workers = [rig.warm(self._task(load, rig), len(rig.nodes) // NODES_PER_PROCESS) for rig in loaded]
        with ExitStack() as stack:
            for rig, own in zip(loaded, workers, strict=True):
                stack.enter_context(rig.sending(load, own))
            for rig in rigs:
                rig.control.set(is_placing=True)
                stack.callback(rig.control.set)
            took_s = wait_for_rest(rigs, quiet_s, _PLACING_S_MAX)
            print("shards still move" if took_s is None else f"shards are placed after {took_s:.0f} s", flush=True)
            for rig in loaded:
                print(f"  {len(rig.nodes)} nodes: {rig.spread()}", flush=True)

    def _create(self, load: str, rig: Rig) -> None:
        if not load:
            rows.create(rig.client)
        elif load == "tenant_orders":
            asyncio.run(shop.create(rig.cluster.address))
        else:
            asyncio.run(warehouses.create(self._task(load, rig)))

    def _warm_up(self, cell: Cell) -> None:
        """Fill the caches of the processes. Those of TPC-C also learn what each transaction reads."""
        rig = self._rigs[cell.nodes]
        with rig.sending(cell.load, rig.warm(self._task(cell.load, rig), cell.callers_of // NODES_PER_PROCESS)):
            time.sleep(cell.callers_of / NODES_PER_PROCESS if LOADS[cell.load].group == "tpcc" else 0.05)

    def _measure_rest(self) -> None:
        """Keep the lowest use of the median node, because background work can follow the last writes."""
        for rig in self._rigs.values():
            rig.control.set(share=1)
        for _ in range(_REST_SAMPLES):
            before, began = {nodes: rig.cpu_s() for nodes, rig in self._rigs.items()}, time.monotonic()
            time.sleep(_REST_S)
            for nodes, rig in self._rigs.items():
                cores = quantile([*map(sub, rig.cpu_s(), before[nodes])], 0.5) / (time.monotonic() - began)
                self._cores_at_rest[nodes] = min(cores, self._cores_at_rest.get(nodes, cores))
        for rig in self._rigs.values():
            rig.control.set()
        print("  cores of a node at rest:", *[f"{cores:.4f}" for cores in self._cores_at_rest.values()], flush=True)

    def _turn(self, cell: Cell, seconds: float) -> Turn:
        """Send the load while each node has its share of a core, beyond what it uses at rest."""
        rig, at_rest, slower = self._rigs[cell.nodes], self._cores_at_rest[cell.nodes], self._slower
        workers = rig.warm(self._task(cell.load, rig), cell.callers_of // NODES_PER_PROCESS)
        first = sample(rig.client)
        rig.control.set(share=1 / slower + at_rest)
        before, left_s, began = rig.cpu_s(), cpu_s_of(*self._spinners), time.monotonic()
        with rig.sending(cell.load, workers) as results:
            time.sleep(seconds)
        after, left_s, took = rig.cpu_s(), cpu_s_of(*self._spinners) - left_s, time.monotonic() - began
        rig.control.set()
        last, done = sample(rig.client), sum(result.ended("done", "rolled back") for result in results)
        used = [((end - start) / took - at_rest) * slower for start, end in zip(before, after, strict=True)]
        turn = Turn(
            per_s=done / took * slower / max(*used, 1),  # a node still owes the sleep for its last batch
            busiest=max(used),
            mean=sum(used) / len(used),
            machine=1 - left_s / took / len(self._spinners),
            client=max(result.cpu_s for result in results) / took,
            messages=usage(first, last, done / (last.at - first.at), load_cpu=0, replicas=1).messages_per_op,
        )
        print(f"  {cell}: {turn}", flush=True)
        return turn

    def _check(self, rig: Rig, loads: list[str]) -> None:
        for load in sorted({self._placed_by, *loads} & rig.outcomes.keys()):
            outcomes, where = rig.outcomes.pop(load), f"{load} on {len(rig.nodes)} nodes"
            failed = sum(count for (_, outcome), count in outcomes.items() if outcome in ("failed", "unknown"))
            self._bench.at_most(f"{where}: failed operations", failed, 0)
            if LOADS[load].group == "tpcc":
                broken = asyncio.run(warehouses.broken_invariants(self._task(load, rig), outcomes))
                self._bench.none(f"{where}: broken invariants", broken)
