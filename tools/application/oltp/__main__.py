"""Compares zkv with PostgreSQL and MongoDB on transactions that read and then write.

    python -m tools.application.oltp --stores zkv,gateway,postgres,mongodb --loads mix
    python -m tools.application.oltp --stores zkv --source COMMIT --source .

The loads are pgbench's TPC-B on eight branches (`tpcb`) or on one (`tpcb_hot`), the five transactions of TPC-C and
their `mix`. They have fewer rows than the specifications demand and no think times, so the rates are no TPC results.
TPC-C has two warehouses and a tenth of the rows. Each client is a blocking process.

Each store has three copies on loopback ports. `gateway` is zkv through pymongo. `postgres` has its default isolation,
and `serializable` is the same server with the isolation of zkv. The stores take turns in each round.

Each figure is the median of the rounds. `per_s` is the rate. The costs are for one finished transaction: its
`attempts`, the TCP segments that the client sends (`trips`), the bytes in both directions (`kib`), zkv's log `entries`,
and CPU time (`client_ms`, `server_ms`). The mix also has the median time of each of its transactions.

At the end, the tables must keep their invariants. PostgreSQL needs psycopg and its programs; MongoDB needs mongod.
"""

import itertools
from collections.abc import Sequence
from functools import partial
from typing import Annotated, Final

from tools.application.oltp.clients import DRIVERS
from tools.application.oltp.data import BANK_LOADS, SHOP_LOADS
from tools.application.oltp.side import Side
from tools.harness import Bench, Sources, benchmark

_LOADS: Final = (*BANK_LOADS, *SHOP_LOADS)
_SERVERS: Final = {name: name for name in DRIVERS} | {"gateway": "zkv", "serializable": "postgres"}


@benchmark
def measure(
    bench: Bench,
    stores: Annotated[Sequence[str], DRIVERS] = ("zkv", "postgres"),
    loads: Annotated[Sequence[str], _LOADS] = _LOADS,
    clients: Annotated[Sequence[int], "numbers of processes"] = (1, 8),
    seconds: Annotated[float, "of a measurement; the mix takes three times as long"] = 1.5,
    rounds: int = 3,
    shrink: Annotated[int, "divides the number of rows", range(1, 11)] = 1,
    timeout: Annotated[float, "the seconds of a transaction, except with pymongo"] = 5,
    source: Sources = (),
) -> None:
    """Compare the stores, and check their tables."""
    servers = dict.fromkeys(_SERVERS[driver] for driver in stores)
    processes = {one: bench.sides(one, source, Side, loads, max(clients), shrink, timeout) for one in servers}
    for side in [side for sides in processes.values() for side in sides.values()]:
        side.call(Side.fill)
    for load, count in itertools.product(loads, clients):
        turns = {
            driver + tree: partial(side.call, Side.measure, driver, load, count, seconds * (3 if load == "mix" else 1))
            for driver in stores
            for tree, side in processes[_SERVERS[driver]].items()
        }
        bench.compare(f"{load} {count}", turns, rounds)
    for server, sides in processes.items():
        for tree, side in sides.items():
            checks, failed = side.call(Side.check)
            bench.log(f"{server}{tree}: {failed} transactions have ended with an error")
            broken = [name for name, holds in checks.items() if not holds]
            bench.none(f"{server}{tree}: broken invariants, of {len(checks)}", broken)
