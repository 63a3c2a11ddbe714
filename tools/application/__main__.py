"""Compares zkv with PostgreSQL and MongoDB on the work of an application: jobs, orders, a cache and documents.

    python -m tools.application --loads order,miss,drain
    python -m tools.application --drivers app --loads order --callers 32 --warmup 180 --seconds 10 --rounds 1
    python -m tools.application --drivers app,tasks --source COMMIT --source .

Each store has three copies on loopback ports. The drivers take turns in each round, and each result is the median of
its rounds.

An `order` is one transaction that inserts a document, adds a job and invalidates a cached page. `shop` places orders
beside a worker. `drain` runs waiting jobs, and `delay` adds single jobs for an idle worker.

`per_s` is the rate. `cpu_us`, `round_trips`, `entries` and `flushes` are for one operation. The CPU time covers the
servers, callers and workers. `one_phase` is the share of orders without a two-phase commit; compiled builds lack it.

The drivers of zkv are `app`, `tasks` with the jobs of a task, and `tables` with three tables. `postgres` has PgQueuer,
and `postgres-polled` lacks its NOTIFY. That NOTIFY slows concurrent commits. The manual has the orders of `app` and
`postgres-polled`, and the jobs of `tasks`.

PostgreSQL needs asyncpg, pgqueuer and its programs; MongoDB needs mongod.
"""

import itertools
import sys
from collections.abc import Sequence
from functools import cache, partial
from typing import Annotated, Final

from tools.application.driver import LOADS, Driver
from tools.application.loads import Plan, Side
from tools.application.on_mongodb import Mongodb
from tools.application.on_postgres import PolledPostgres, Postgres
from tools.application.on_zkv import App, Tables, Tasks
from tools.harness import Bench, Sources, benchmark

_DRIVERS: Final[dict[str, type[Driver]]] = {
    "app": App,
    "tasks": Tasks,
    "tables": Tables,
    "postgres": Postgres,
    "postgres-polled": PolledPostgres,
    "mongodb": Mongodb,
}


@benchmark
def measure(
    bench: Bench,
    drivers: Annotated[Sequence[str], _DRIVERS] = tuple(_DRIVERS),
    loads: Annotated[Sequence[str], LOADS] = LOADS,
    callers: Annotated[Sequence[int], "also the slots of all workers"] = (1, 32),
    workers: Annotated[int, "the worker processes that share these slots"] = 1,
    seconds: Annotated[float, "of each measurement but a drain"] = 2,
    warmup: Annotated[float, "the seconds for which callers run before their measurement"] = 0.3,
    jobs: Annotated[int, "of a drain; with one slot, a tenth of them"] = 20_000,
    rounds: int = 3,
    source: Sources = (),
) -> None:
    """Compare the drivers. It fails if a store returns or keeps wrong data."""
    if any(count % workers for count in callers):
        sys.exit("each number of --callers must be a multiple of --workers")
    processes = cache(lambda store: bench.sides(store, source, Side))
    for load, count in itertools.product(loads, callers):
        plan = Plan(load, count, workers, warmup, seconds, jobs // 10 if count == 1 else jobs)
        sides = {
            name + tree: partial(side.call, Side.measure, _DRIVERS[name], plan)
            for name in drivers
            if load in _DRIVERS[name].loads
            for tree, side in processes(_DRIVERS[name].store).items()
        }
        bench.compare(f"{load} {count}", sides, rounds)
