"""The result of one store under one load, and the median of several rounds."""

from functools import partial
from typing import Protocol

import msgspec

from zkv.lab.bench.plan import Plan
from zkv.lab.bench.rounds import alternating


class PeerResult(msgspec.Struct, frozen=True, kw_only=True):
    """The result for one store and workload. `rates` has the throughput of each round, in ascending order."""

    store: str
    workload: str
    outstanding: int
    ops_per_s: int
    p50_ms: float
    p99_ms: float
    p999_ms: float
    cpu_us_per_op: float  # the CPU time of the load process and all processes of the store
    load_cpu_us_per_op: float
    errors: dict[str, int]
    promises: str
    rates: list[int] = []


class Store(Protocol):
    """A running store."""

    @property
    def name(self) -> str:
        """The name in results."""
        ...

    def measure(self, plan: Plan) -> PeerResult:
        """Run the plan's load against this store once, and return its throughput, latencies and CPU use."""
        ...


def median_of(results: list[PeerResult]) -> PeerResult:
    """Return a copy of the result with the median throughput, whose `rates` lists the throughputs of all results."""
    ordered = sorted(results, key=lambda result: result.ops_per_s)
    middle = ordered[len(ordered) // 2]
    return msgspec.structs.replace(middle, rates=[result.ops_per_s for result in ordered])


def in_rounds(stores: list[Store], plan: Plan, rounds: int) -> list[PeerResult]:
    """Measure all stores in each round, every second round in reverse order. Returns the median of each store."""
    results = alternating({store.name: partial(store.measure, plan) for store in stores}, rounds)
    return [median_of(found) for found in results.values()]
