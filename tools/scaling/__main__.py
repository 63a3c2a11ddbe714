"""Measures how much more a cluster serves with more nodes, with real processes on one Linux machine.

    python -m tools.scaling --plot scaling.svg
    python -m tools.scaling --nodes 12 --loads redis_pipeline --adapt 15    # do zkv's own splits help this load?

Capacity is one second divided by the busiest node's CPU time for an operation: what the cluster would serve if each
node had a core of its own. The callers grow with the nodes, unless the load has one leader.
The exit status is 1 if a measured operation has failed.
"""

import argparse
import resource
import sys
from collections import defaultdict
from pathlib import Path
from statistics import median_high

from tools.scaling import plot
from tools.scaling.loads import LOADS, TIMEOUT_S
from tools.scaling.measurement import NODES_PER_PROCESS, Cost, Measurement
from zkv.lab.bench.worker import Worker
from zkv.testing import Cluster

_USUAL = ["put", "put_lone", "hot_put", "ascending", "queue", "app"]


def _options() -> argparse.Namespace:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    sizes = range(NODES_PER_PROCESS, 25, NODES_PER_PROCESS)
    parser.add_argument("--nodes", nargs="+", type=int, choices=sizes, default=[3, 6, 12])
    parser.add_argument("--loads", nargs="+", choices=LOADS, default=_USUAL, metavar="LOAD", help=", ".join(LOADS))
    parser.add_argument("--runs", type=int, default=3, help="runs of each load on one cluster; their median counts")
    parser.add_argument("--seconds", type=float, default=1, help="length of a run, for each three nodes")
    parser.add_argument("--quiet", type=float, default=12, help="seconds without a move before the first load")
    parser.add_argument("--adapt", type=float, help="allow load splits for so many seconds, and measure again")
    parser.add_argument("--plot", type=Path, help="the SVG file to write")
    return parser.parse_args()


def _median(measurement: Measurement, load: str, workers: list[Worker], options: argparse.Namespace) -> Cost:
    """Print and return the cost in the median run, with the errors of all runs."""
    runs = [measurement.cost(load, workers, options.seconds) for _ in range(options.runs)]
    cost = median_high(runs)._replace(errors=sum(run.errors for run in runs))
    each = " ".join(f"{run.busiest_us:.1f}" for run in runs)
    print(
        f"  {load:15} busiest node {cost.busiest_us:.1f} us ({each}), all nodes {cost.all_us:.0f} us, "
        f"{cost.messages:.2f} messages, {cost.flushes:.2f} flushes, {cost.shards} shards, {cost.errors} errors",
        flush=True,
    )
    return cost


def main() -> int:
    """Measure each load on a cluster of each size, and print and draw the capacities."""
    options = _options()
    _, files_max = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (files_max, files_max))
    sizes, errors = sorted(set(options.nodes)), 0
    capacities: plot.Capacities = defaultdict(dict)
    for nodes in sizes:
        print(f"{nodes} nodes, for each operation:", flush=True)
        with Cluster(nodes) as cluster, cluster.client(timeout_s=TIMEOUT_S) as client:
            measurement = Measurement(cluster, client, options.quiet)
            for load in dict.fromkeys(options.loads):
                with measurement.processes(load) as workers:
                    costs = [_median(measurement, load, workers, options)]
                    if options.adapt:
                        measurement.adapt(workers, options.adapt)
                        costs.append(_median(measurement, load, workers, options))
                        print(f"  {load:15} costs {costs[1].busiest_us / costs[0].busiest_us:.2f} times as much now")
                errors += sum(cost.errors for cost in costs)
                capacities[LOADS[load].title][nodes] = 1e6 / costs[-1].busiest_us
    print(f"\n{plot.table(capacities, sizes)}")
    if options.plot:
        plot.draw(capacities, sizes, options.plot)
    return int(errors > 0)


if __name__ == "__main__":
    sys.exit(main())
