"""The cost of listing one task's jobs, and of `requeue --all`: `python -m tools.growth.job_lists`. Linux only.

With `--others 0`, the Python of an earlier release can run this file, and gives that release's cost of `requeue`.
"""

import argparse
import io
import sys
import time
from collections.abc import Callable
from contextlib import redirect_stdout
from itertools import islice

import zkv
from zkv.cli.main import run
from zkv.client.queues.blocking import surroundings, wall_ms
from zkv.core.apps.queues.held_job import dead_letter
from zkv.core.apps.queues.task_rows import TaskRows
from zkv.core.apps.tasks.jobs import new_job
from zkv.core.apps.tasks.options import task_options
from zkv.core.shard.atomic_batch import AtomicOperation
from zkv.lab.bench.resource_usage import cpu_s_of
from zkv.testing import Cluster

_BATCH = 250
_FEW = 2_000
_RARE = 20  # fewer than a page, so that the list must cover the whole queue
_REPEATS = 30


def fill(app: zkv.App, task: str, count: int, *, are_dead: bool = False) -> None:
    """Store jobs in the form that `enqueue` or a worker gives them, but many in each commit."""
    app.queue("tasks:unused").counts()  # creates the table
    rows, options, around = TaskRows(app.name, "default"), task_options(task), surroundings()
    for first in range(0, count, _BATCH):
        operations: list[AtomicOperation] = []
        for _ in range(min(_BATCH, count - first)):
            record, body = new_job(rows, options, around, b"{}", ready_ms=wall_ms())
            operations += [
                body,
                *([dead_letter(rows, record, "error", wall_ms())] if are_dead else rows.to_end(record)),
            ]
        app.client.ask(rows.batch(*operations)).result()


def cpu_ms(cluster: Cluster, work: Callable[[], object], repeats: int = 1) -> float:
    """Return the CPU time of one call, in this process and the cluster."""
    pids = [cluster.pid(name) for name in cluster.running()]
    before_s = time.process_time() + cpu_s_of(*pids)
    for _ in range(repeats):
        work()
    return (time.process_time() + cpu_s_of(*pids) - before_s) * 1_000 / repeats


def page_ms(cluster: Cluster, app: zkv.App, others: int) -> tuple[float, float]:
    """Return the cost of the first page in the queue's first list, and in later lists of other tasks."""
    names = [f"rare{number}" for number in range(1 + _REPEATS)]
    fill(app, "common", others)
    for name in names:
        fill(app, name, _RARE)

    def first_page() -> None:
        assert len(list(islice(app.jobs(task=names.pop()), 100))) == _RARE

    first_ms, later_ms = cpu_ms(cluster, first_page), cpu_ms(cluster, first_page, _REPEATS)
    print(f"beside {others:,} jobs: {first_ms:.0f} ms of CPU for the first list, {later_ms:.1f} ms for each later one")
    return first_ms, later_ms


def requeue(cluster: Cluster, app: zkv.App, letters: int) -> None:
    """Print the cost of requeuing all dead letters."""
    words = ["queues", "requeue", "tasks:default", "--all", "--app", app.name, "--address", cluster.address]
    fill(app, "mail", 1, are_dead=True)
    with redirect_stdout(io.StringIO()):
        run(words)  # imports the command
        fill(app, "mail", letters, are_dead=True)
        each_ms = cpu_ms(cluster, lambda: run(words)) / letters
    assert app.queue("tasks:default").counts() == (letters + 1, 0, 0, 0)
    print(f"requeue --all of {letters:,}: {each_ms:.3f} ms of CPU for each")


def main() -> int:
    """Run the measurement, and return the exit code."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--others", type=int, default=200_000)
    parser.add_argument("--letters", type=int, default=100_000)
    sizes = parser.parse_args()
    with Cluster(nodes=1) as cluster, zkv.connect(cluster.address, timeout_s=60) as client:
        requeue(cluster, client.app("letters"), sizes.letters)
        if not sizes.others:
            return 0
        few, many = page_ms(cluster, client.app("few"), _FEW), page_ms(cluster, client.app("many"), sizes.others)
    from tools.criteria import report

    ratios = {"the first list": many[0] / few[0], "a later list": many[1] / few[1]}
    return report({f"{name} costs {ratio:.1f} times as much, at most 3": ratio <= 3 for name, ratio in ratios.items()})


if __name__ == "__main__":
    sys.exit(main())
