"""Measures zkv and the ceiling in alternation, so that both see the same machine, and compares the medians."""

from collections.abc import Callable
from statistics import median, median_high

import msgspec

from zkv.lab.bench import ceiling
from zkv.lab.bench.load import Result
from zkv.lab.bench.plan import Plan, Workload
from zkv.lab.bench.rounds import alternating

_READS = (Workload.b, Workload.c, Workload.get, Workload.mget, Workload.scan)


def ceiling_of(workload: Workload) -> ceiling.Kind:
    """Return the bare pyzmq benchmark to compare with: `get` for workloads that mostly read, otherwise `durable`."""
    return ceiling.Kind.get if workload in _READS else ceiling.Kind.durable


def shape_of(plan: Plan) -> ceiling.Shape:
    """Return a load for bare pyzmq with the plan's duration, keys and value size.

    The load has one client with `plan.outstanding` requests in flight, however many clients the plan has.
    """
    return ceiling.Shape(
        outstanding=plan.outstanding, seconds=plan.seconds, keys=plan.keys, value_bytes=plan.value_bytes
    )


def in_rounds(measure: Callable[[], Result], plan: Plan, rounds: int) -> tuple[Result, dict[str, object]]:
    """Measure bare pyzmq (the ceiling) and zkv once in each round, and return zkv's median result.

    The second value is a JSON object with the throughputs of both, and zkv's share of the ceiling.
    """
    kind, shape = ceiling_of(plan.workload), shape_of(plan)
    results: list[Result] = []

    def own_rate() -> int:
        results.append(measure())
        return results[-1].ops_per_s

    ceilings, rates = alternating(
        {"bare": lambda: ceiling.measure(kind, shape).ops_per_s, "zkv": own_rate}, rounds
    ).values()
    top = median(ceilings)
    return results[rates.index(median_high(rates))], {
        "ceiling": kind.value,
        "ceiling_ops_per_s": round(top),
        "share": round(median(rates) / top, 3),
        "rates": sorted(rates),
        "ceilings": sorted(ceilings),
    }


def fields_of(result: Result) -> dict[str, object]:
    """Return the result as a JSON object without the timeline, and with the fields of `usage` at the top level."""
    fields: dict[str, object] = msgspec.structs.asdict(result)
    del fields["timeline"], fields["usage"]
    return fields | msgspec.structs.asdict(result.usage)
