"""Compares zkv with PostgreSQL and MongoDB on the pages of a web application.

    python -m tools.application.pages --stores zkv,postgres,mongodb
    python -m tools.application.pages --stores zkv --source OLD --source NEW

One account has 5,000 of 20,000 invoices, each with money, a date and three lines. The pages are one invoice, a `miss`
by id, a `list` of 50, an `export` of 5,000, a `count` by an index and an `unindexed` one, the `sums` by month, and the
`top` ten customers. Only zkv has `trips`, a list of 50 dataclasses with asyncio, and for 1,000 invoices `insert` and
the `check` of a migration.

Each store has three copies on loopback ports. The stores take turns in each round, and their answers must agree.
Each caller keeps all invoices in memory, about 320,000 objects, and its garbage collector runs with Python's defaults.
`ms` is the median time of a page, and `client_ms` its CPU time in the caller. Only some calls meet a full collection,
so `mean_ms` is the mean time, and `gc_ms` the collector's mean share of it. The last line of the output is JSON.

It needs the packages pydantic and psutil. PostgreSQL also needs psycopg and its programs on the PATH; MongoDB needs
mongod.
"""

import argparse
import json
import sys
from contextlib import ExitStack
from functools import partial
from statistics import mean, median

from tools.application.agents import ROOT, Agent, add_sources, checked_sources
from tools.application.options import names
from tools.application.pages.stores import STORES
from zkv.lab.bench.rounds import alternating


def _options() -> argparse.Namespace:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    add = parser.add_argument
    add("--stores", type=partial(names, STORES), default="zkv,postgres", help=f"of {', '.join(STORES)}")
    add("--pages", type=lambda text: text.split(","), help="default: all")
    add("--invoices", type=int, default=20_000)
    add("--rounds", type=int, default=25)
    add_sources(parser)
    options = parser.parse_args()
    options.source = checked_sources(parser, options.source)
    return options


def main() -> None:
    """Run the command. It fails if two stores give different answers."""
    options, results = _options(), {}
    with ExitStack() as stack:
        sides: dict[str, dict[str, Agent]] = {}  # by page
        for store in options.stores:
            sources = options.source if store == "zkv" else [ROOT]
            for source in sources:
                agent = Agent(stack, "tools.application.pages.agent", source)
                for page in agent.ask(store, options.invoices):
                    sides.setdefault(page, {})[f"{store}@{source.name}" if sources[1:] else store] = agent
        if unknown := set(options.pages or ()) - sides.keys():
            sys.exit(f"these stores have no page {', '.join(sorted(unknown))}")
        for page in options.pages or sides:
            turns = {side: partial(agent.ask, page) for side, agent in sides[page].items()}
            if len({turn()["answer"] for turn in turns.values()}) > 1:
                sys.exit(f"the stores differ in the page {page}")
            for side, rounds in alternating(turns, options.rounds).items():
                wall, cpu, collector = zip(*[call for one in rounds for call in one["times"]], strict=True)
                seconds = {
                    "ms": median(wall),
                    "client_ms": median(cpu),
                    "mean_ms": mean(wall),
                    "gc_ms": mean(collector),
                }
                row = results[f"{page} {side}"] = {name: round(1_000 * value, 2) for name, value in seconds.items()}
                print(f"{page:10}{side:18}", *(f"{name} {value}" for name, value in row.items()), sep="  ", flush=True)
    print(json.dumps(results))


if __name__ == "__main__":
    main()
