"""Measures how much more a cluster serves with more nodes, with real processes on one idle Linux machine.

    python -m tools.scaling --plot scaling.svg
    python -m tools.scaling --nodes 3 12 24 --loads orders tenant_orders

Each real node gets only a part of a core beyond its use at rest, so that all can be saturated. That is 1/42, but 1/28
for TPC-C, and by the same rule less among more than 12 nodes. The rates are multiplied by that slow-down. The manual's
run with 24 nodes had `--slower 64 --seconds 6`.

zkv places the shards itself, those of tenants under their load at full speed. For that, its timers are four to eight
times shorter, and `--hot` is 20. Then the shards stay, the nodes put off their reports and row counts, and the clusters
and loads take turns. A rate or ratio is the median of the rounds. For a load that has run three times, the manual has
the median rate and the range of the ratios, and its plot has the lowest gains.

For each three nodes, one client has 48 callers, or 9 for TPC-C, and one worker has 48 slots. One operation is:

- `get`, `put`: it reads or writes a value of 100 bytes at a random key of a hash table.
- `orders`: a transaction inserts a document, adds a job and invalidates a cached result.
- `jobs`: a worker finishes an empty job of a backlog.
- `tpcc`: a transaction uses one or two of 36 small warehouses. With tenants, each warehouse is one, and has a copy of
  the items. TPC-C's invariants are checked afterwards. This is no TPC result.

A figure is refused if the machine or a client was nearly fully used, or if no node was.
The exit status is 1 if an operation has failed, an invariant is broken, or a figure is refused.
"""

from collections.abc import Sequence
from itertools import groupby
from pathlib import Path
from typing import Annotated

from tools.harness import Bench, benchmark
from tools.scaling import results
from tools.scaling.loads import LOADS
from tools.scaling.measurement import Measurement
from tools.scaling.plot import draw
from tools.scaling.rig import NODES_PER_PROCESS

_USUAL = tuple(load for load in LOADS if load not in ("hot_put", "ascending"))


@benchmark
def measure(
    bench: Bench,
    nodes: Annotated[Sequence[int], range(NODES_PER_PROCESS, 25, NODES_PER_PROCESS)] = (3, 12),
    loads: Annotated[Sequence[str], LOADS] = _USUAL,
    rounds: Annotated[int, "turns of each load; their median counts"] = 3,
    seconds: Annotated[float, "length of a turn"] = 4,
    slower: Annotated[float, "the slow-down; by default it suits the load and two cores"] = 0,
    quiet: Annotated[float, "seconds without a move before the first turn"] = 17,
    plot: Annotated[Path | None, "the SVG file to write"] = None,
) -> None:
    """Measure the loads, and tabulate and draw their gains."""
    sizes, by_load = sorted(set(nodes)), dict[str, list[results.Round]]()
    for placed_by, sharing in groupby(LOADS, lambda load: LOADS[load].placed_by):
        if chosen := [load for load in sharing if load in loads]:
            with bench.scope():
                slow_down = slower or LOADS[chosen[0]].slower * max(sizes[-1], 12)
                measurement = Measurement(bench, sizes, placed_by, slow_down)
                measurement.place(quiet)
                for group in [list(some) for _, some in groupby(chosen, lambda load: LOADS[load].group)]:
                    by_load |= dict.fromkeys(group, measurement.rounds(group, rounds, seconds))
    for table in results.tables(by_load, sizes):
        bench.add_table(table)
        bench.none(f"{table[0][0]}: refused figures", [row[0] for row in table if "refused" in row])
    if plot:
        gains = {
            LOADS[load].title: [results.gain(own, load, size, sizes[0]) for size in sizes]
            for load, own in by_load.items()
        }
        draw(gains, sizes, plot)
