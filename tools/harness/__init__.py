"""Runs all benchmarks. A benchmark is a module with a load and its criteria, in a function `measure`:

    @benchmark
    def measure(bench: Bench, rows: Annotated[int, "the help of --rows"] = 1_000) -> None:
        client = bench.client(bench.cluster(nodes=3))
        client.mput({str(row): "" for row in range(rows)})
        bench.at_least("stored rows", len(list(client.scan())), rows)

The harness starts and ends the processes, alternates the rounds, takes the medians, prints the table and decides the
exit code. Begin with `command`, then read `bench` and `results`. To compare stores or trees of zkv, give each its own
process by `Bench.sides`, and pass their calls to `Bench.compare`. `rows` does both for a table of short calls.

A process of another tree imports this package too, so it may use only what the last release of zkv has.
It needs Linux and the package psutil.
"""

from tools.harness.bench import Bench, Sources
from tools.harness.command import benchmark
from tools.harness.remote import Remote
from tools.harness.results import Figures

__all__ = ["Bench", "Figures", "Remote", "Sources", "benchmark"]
