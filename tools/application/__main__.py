"""Compares zkv with PostgreSQL and MongoDB on the work of an application: jobs, orders, a cache and documents.

    python -m tools.application --loads order,miss,drain
    python -m tools.application --drivers app --loads order --callers 32 --warmup 180 --seconds 10 --rounds 1

Each store has three copies on loopback ports. The drivers take turns in each round, and each result is the median of
its rounds. The last line of the output is JSON.

An `order` is one transaction that inserts a document, adds a job and invalidates a cached page. `shop` places orders
beside a worker. `drain` runs waiting jobs, and `delay` adds single jobs for an idle worker.

`per_s` is the rate. `cpu_us`, `round_trips`, `entries` and `flushes` are for one operation. The CPU time covers the
servers, callers and workers. `one_phase` is the share of orders without a two-phase commit; compiled builds lack it.

It needs the package psutil. PostgreSQL also needs asyncpg, pgqueuer and its programs on the PATH; MongoDB needs mongod.
"""

import argparse
import itertools
import json
import sys
from contextlib import ExitStack
from functools import partial
from statistics import median
from typing import Final

import uvloop

from tools.application.driver import LOADS, Driver
from tools.application.loads import Plan, measure
from tools.application.on_mongodb import Mongodb
from tools.application.on_postgres import PolledPostgres, Postgres
from tools.application.on_zkv import App, Tables, Tasks
from tools.application.options import names
from tools.application.store import Statistics, Store
from zkv.lab.bench.rounds import alternating

_DRIVERS: Final[dict[str, type[Driver]]] = {
    "app": App,
    "tasks": Tasks,
    "tables": Tables,
    "postgres": Postgres,
    "postgres-polled": PolledPostgres,
    "mongodb": Mongodb,
}


def _options() -> argparse.Namespace:
    drivers = "\n".join(f"  {name:17}{driver.__doc__}" for name, driver in _DRIVERS.items())
    parser = argparse.ArgumentParser(
        description=__doc__, epilog=f"drivers:\n{drivers}", formatter_class=argparse.RawDescriptionHelpFormatter
    )
    add = parser.add_argument
    add("--drivers", type=partial(names, _DRIVERS), default=",".join(_DRIVERS), help="default: all")
    add("--loads", type=partial(names, LOADS), default=",".join(LOADS), help="default: %(default)s")
    add("--callers", type=int, nargs="+", default=[1, 32], help="also the slots of all workers; default: 1 32")
    add("--workers", type=int, default=1, help="the worker processes that share these slots")
    add("--seconds", type=float, default=2, help="of each measurement but a drain")
    add("--warmup", type=float, default=0.3, help="the seconds for which callers run before their measurement")
    add("--jobs", type=int, default=20_000, help="of a drain; with one slot, a tenth of them")
    add("--rounds", type=int, default=3)
    options = parser.parse_args()
    if any(callers % options.workers for callers in options.callers):
        parser.error("each number of --callers must be a multiple of --workers")
    return options


def _line(case: str, statistics: Statistics) -> str:
    return f"{case:28}" + "  ".join(f"{name} {value:.2f}" for name, value in statistics.items())


def _round(case: str, driver: type[Driver], store: Store, plan: Plan) -> Statistics:
    statistics = uvloop.run(measure(driver, store, plan))
    print(_line(case, statistics), file=sys.stderr)
    return statistics


def main() -> None:
    """Run the command. It fails if a store returns or keeps wrong data."""
    options, medians = _options(), {}
    drivers = {name: _DRIVERS[name] for name in options.drivers}
    with ExitStack() as stack:
        stores = {kind: kind(stack) for kind in dict.fromkeys(driver.store for driver in drivers.values())}
        for load, callers in itertools.product(options.loads, options.callers):
            jobs = options.jobs // 10 if callers == 1 else options.jobs
            plan = Plan(load, callers, options.workers, options.warmup, options.seconds, jobs)
            cases = {f"{load} {callers} {name}": driver for name, driver in drivers.items() if load in driver.loads}
            sides = {case: partial(_round, case, driver, stores[driver.store], plan) for case, driver in cases.items()}
            for case, rounds in alternating(sides, options.rounds).items():
                medians[case] = {name: round(median(one[name] for one in rounds), 3) for name in rounds[0]}
                print(_line(case, medians[case]), flush=True)
    print(json.dumps(medians))


if __name__ == "__main__":
    main()
