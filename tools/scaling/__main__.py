"""Measures how much more a cluster serves with more nodes, with real processes on one idle Linux machine.

    python -m tools.scaling --plot scaling.svg
    python -m tools.scaling --nodes 3 12 24 --loads orders tenant_orders

Each node gets only a part of a core, so that all can be saturated, and the rates are multiplied by that slow-down.
zkv places the shards itself, with shorter timers and a lower `--hot`. Then the clusters and loads take turns.
The exit status is 1 if an operation has failed, an invariant is broken, or a figure is refused.
"""

import argparse
import sys
from contextlib import ExitStack
from itertools import groupby
from pathlib import Path

from tools.scaling import plot, results
from tools.scaling.loads import LOADS
from tools.scaling.measurement import Measurement
from tools.scaling.rig import NODES_PER_PROCESS
from zkv.server.process_tuning import raise_open_files_limit

_USUAL = [load for load in LOADS if load not in ("hot_put", "ascending")]


def _options() -> argparse.Namespace:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    sizes = range(NODES_PER_PROCESS, 25, NODES_PER_PROCESS)
    parser.add_argument("--nodes", nargs="+", type=int, choices=sizes, default=[3, 12])
    parser.add_argument("--loads", nargs="+", choices=LOADS, default=_USUAL, metavar="LOAD", help=", ".join(LOADS))
    parser.add_argument("--rounds", type=int, default=3, help="turns of each load; their median counts")
    parser.add_argument("--seconds", type=float, default=4, help="length of a turn")
    parser.add_argument("--slower", type=float, help="the slow-down; by default it suits the load and two cores")
    parser.add_argument("--quiet", type=float, default=17, help="seconds without a move before the first turn")
    parser.add_argument("--plot", type=Path, help="the SVG file to write")
    return parser.parse_args()


def main() -> int:
    """Measure the loads, and print and draw their gains."""
    options = _options()
    raise_open_files_limit()
    sizes, by_load = sorted(set(options.nodes)), dict[str, list[results.Round]]()
    failures = []
    for placed_by, sharing in groupby(LOADS, lambda load: LOADS[load].placed_by):
        if loads := [load for load in sharing if load in options.loads]:
            slower = options.slower or LOADS[loads[0]].slower * max(sizes[-1], 12)
            with ExitStack() as stack:
                measurement = Measurement(stack, sizes, placed_by, slower, options.quiet)
                measurement.place()
                for group in [list(some) for _, some in groupby(loads, lambda load: LOADS[load].group)]:
                    by_load |= dict.fromkeys(group, measurement.rounds(group, options.rounds, options.seconds))
            failures += measurement.failures
    tables = results.tables(by_load, sizes)
    print("", tables, *failures, sep="\n")
    if options.plot:
        gains = {
            LOADS[load].title: [results.gain(rounds, load, nodes, sizes[0]) for nodes in sizes]
            for load, rounds in by_load.items()
        }
        plot.draw(gains, sizes, options.plot)
    return int(bool(failures) or "refused" in tables)


if __name__ == "__main__":
    sys.exit(main())
