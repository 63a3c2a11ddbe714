"""Compares zkv with PostgreSQL and MongoDB on transactions that read and then write.

    python -m tools.application.oltp --stores zkv,gateway,postgres,mongodb --loads mix
    python -m tools.application.oltp --stores zkv --source OLD --source NEW

The loads are pgbench's TPC-B on eight branches (`tpcb`) or on one (`tpcb_hot`), the five transactions of TPC-C and
their `mix`. They have fewer rows than the specifications demand and no think times, so the rates are no TPC results.
Each client is a blocking process. In `smallbank`, which only the store `zkv` runs, it has four coroutines instead.

Each store has three copies on loopback ports. `gateway` is zkv through pymongo. `postgres` has its default isolation,
and `serializable` is the same server with the isolation of zkv. The stores take turns in each round.

`per_s` is the median rate of the rounds, and `failed` counts the transactions that ended with an error. The costs are
for one finished transaction: its `attempts`, the TCP segments that the client sends (`trips`), the bytes in both
directions (`kib`), zkv's log `entries`, and CPU time (`client_ms`, `server_ms`).

The last line of the output is JSON. If the tables break an invariant at the end, the exit status is 1.
It needs Linux and the package psutil. PostgreSQL also needs psycopg and its programs on the PATH; MongoDB needs mongod.
"""

import argparse
import itertools
import json
import sys
from contextlib import ExitStack
from functools import partial
from statistics import median
from typing import Any, Final

from tools.application.agents import ROOT, Agent, add_sources, checked_sources
from tools.application.oltp.clients import DRIVERS, Record
from tools.application.oltp.data import BANK_LOADS, MIX, SHOP_LOADS
from tools.application.options import names
from zkv.lab.bench.rounds import alternating

_LOADS: Final = (*BANK_LOADS, *SHOP_LOADS, "smallbank")
_SERVERS: Final = {"gateway": "zkv", "serializable": "postgres"}  # of the drivers that have none of their own


def _options() -> argparse.Namespace:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    add = parser.add_argument
    add("--stores", type=partial(names, DRIVERS), default="zkv,postgres", help=f"of {', '.join(DRIVERS)}")
    add("--loads", type=partial(names, _LOADS), default=",".join(_LOADS), help="default: %(default)s")
    add("--clients", type=int, nargs="+", default=[1, 8], help="numbers of processes; default: 1 8")
    add("--seconds", type=float, default=1.5, help="of a measurement; the mix takes three times as long")
    add("--rounds", type=int, default=3)
    add_sources(parser)
    add("--shrink", type=int, choices=range(1, 11), default=1, help="divides the number of rows")
    add("--timeout", type=float, default=5, help="the seconds of a transaction, except with pymongo")
    options = parser.parse_args()
    options.source = checked_sources(parser, options.source)
    return options


def _start(stack: ExitStack, options: argparse.Namespace) -> tuple[dict[str, Agent], dict[str, tuple[str, Agent]]]:
    """Return the agents by name, and the driver and the agent of each side of the comparison."""
    agents, sides = {}, {}
    for driver in options.stores:
        store = _SERVERS.get(driver, driver)
        sources = options.source if store == "zkv" else [ROOT]
        for source in sources:
            suffix = f"@{source.name}" if len(sources) > 1 else ""
            if store + suffix not in agents:
                agents[store + suffix] = agent = Agent(stack, "tools.application.oltp.agent", source)
                agent.ask(store, options.loads, max(options.clients), options.shrink, options.timeout)
            sides[driver + suffix] = driver, agents[store + suffix]
    return agents, sides


def _summary(rounds: list[dict[str, Any]], only: str) -> dict[str, Any]:
    """Return the statistics of the rounds, or with `only` those of the transactions of this name."""
    records, rates, finished = [], [], 0
    for one in rounds:
        some = [record for record in map(Record._make, one["records"]) if only in ("", record.name)]
        count = sum(record.outcome in ("done", "rolled back") for record in some)
        records += some
        rates.append(round(count / one["seconds"], 1))
        finished += count
    statistics = {"per_s": median(rates), "calls": len(records), "failed": len(records) - finished}
    if finished:
        times = sorted(record.ms for record in records)
        statistics |= {"p50_ms": median(times), "p99_ms": times[len(times) * 99 // 100]}
        statistics["attempts"] = sum(record.attempts for record in records) / finished
        for name in () if only else rounds[0]["costs"]:
            statistics[name] = sum(one["costs"][name] for one in rounds) / finished
    return {name: round(value, 2) for name, value in statistics.items()} | {"rates": rates}


def main() -> None:
    """Run the command."""
    options, results = _options(), {}
    with ExitStack() as stack:
        agents, sides = _start(stack, options)
        for load, clients in itertools.product(options.loads, options.clients):
            seconds, parts = (3 * options.seconds, ["", *MIX]) if load == "mix" else (options.seconds, [""])
            measurements = {
                side: partial(agent.ask, "measure", driver, load, clients, seconds)
                for side, (driver, agent) in sides.items()
                if load != "smallbank" or driver == "zkv"
            }
            for only, (side, rounds) in itertools.product(parts, alternating(measurements, options.rounds).items()):
                case = f"{load}/{only} {clients} {side}" if only else f"{load} {clients} {side}"
                results[case] = _summary(rounds, only)
                print(f"{case:34}", *[f"{name} {value}" for name, value in results[case].items()], flush=True)
        checks = {name: agent.ask("check") for name, agent in agents.items()}
    print(json.dumps({"results": results, "invariants": checks}))
    sys.exit(any(check["broken"] for check in checks.values()))


if __name__ == "__main__":
    main()
