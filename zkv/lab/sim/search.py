"""Run many seeds, in one process or several. Reports are always in the order of the seeds."""

import multiprocessing
import os
import threading
from collections import deque
from collections.abc import Iterator
from concurrent.futures import Future, ProcessPoolExecutor

from zkv.lab.sim.plan import Plan
from zkv.lab.sim.report import Report
from zkv.lab.sim.run import simulate


def search(first: int, runs: int, plan: Plan, jobs: int) -> Iterator[Report]:
    """Simulate `runs` seeds from `first` on, in `jobs` processes, and yield their reports in order.

    Closing the generator stops the search.
    """
    seeds = iter(range(first, first + runs))
    if jobs == 1:
        # no generator expression: compiled, it would run all seeds before it yields the first report
        for seed in seeds:
            yield simulate(seed, plan)
        return
    pool = ProcessPoolExecutor(jobs, mp_context=multiprocessing.get_context("spawn"), initializer=_end_with_parent)
    waiting: deque[Future[Report]] = deque()
    try:
        for seed in seeds:
            waiting.append(pool.submit(simulate, seed, plan))
            if len(waiting) > 2 * jobs:  # enough queued seeds that no worker waits for a slower one
                yield waiting.popleft().result()
        while waiting:
            yield waiting.popleft().result()
    finally:
        pool.shutdown(cancel_futures=True)


def _end_with_parent() -> None:
    """In a worker: exit with the parent. If the parent is killed, the worker would otherwise wait for work for ever."""
    parent = multiprocessing.parent_process()
    assert parent is not None

    def watch() -> None:
        parent.join()
        os._exit(1)

    threading.Thread(target=watch, daemon=True).start()
