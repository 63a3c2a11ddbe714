"""Compares zkv with PostgreSQL on the requests of a helpdesk's users, with writes among the reads.

    python -m tools.application.helpdesk --stores postgres,zkv,no-copies
    python -m tools.application.helpdesk --source COMMIT --source . --shards 16

Sixty tenants have 20,000 tickets, of which `t0` has 8,000. Each request goes to one of four web processes, drawn at
random, and one in ten writes. All stores have three replicas, the same indexes and the same requests, in turns of 100.
Their answers must agree. `no-copies` is zkv, of the last source, with ZKV_COPIES_MIB=0.

`ms` is the mean time of a request, and `speed` is PostgreSQL's time over that. The first third of the requests counts
only as `warm-up`. Then the four processes repeat the reads alone, with asyncio and many requests at once. PostgreSQL
has a pool with a connection for each. `per_s` is the median of the rounds, which follow as many rounds of warm-up.

`python -m tools.application.helpdesk.unsuited` compares two sources on the loads that a copy does not help.

It needs pydantic. PostgreSQL also needs psycopg[pool] and its programs.
"""

import itertools
from collections.abc import Iterator, Sequence
from functools import partial
from statistics import fmean
from typing import Annotated, Final

from tools.application.helpdesk.data import READS, SHARES, Request, world
from tools.application.helpdesk.sides import STORES, Side
from tools.application.reports.stores import SHARDS
from tools.harness import Bench, Remote, Sources, benchmark

_TURN: Final = 100  # requests


@benchmark
def measure(
    bench: Bench,
    stores: Annotated[Sequence[str], STORES] = ("postgres", "zkv"),
    requests: int = 6_000,
    shards: Annotated[int, "that have the tenants", SHARDS] = 1,
    shrink: Annotated[int, "divides the number of tickets", range(1, 101)] = 1,
    seed: int = 1,
    at_once: Annotated[int, "the reads of each process with asyncio"] = 16,
    rounds: Annotated[int, "of these reads; 0 leaves them out"] = 5,
    seconds: Annotated[float, "of each turn of these reads"] = 2,
    source: Sources = (),
) -> None:
    """Compare the stores. It fails if their answers differ."""
    rows, drawn = world(seed, requests, shrink)
    sides = {
        store + tree: side
        for store in stores
        for tree, side in bench.sides(store, source[-1:] if store == "no-copies" else source, Side, at_once).items()
    }
    for wait in [side.submit(Side.fill, rows, shards) for side in sides.values()]:
        wait()
    bench.log("the stores are filled")
    _mix(bench, sides, drawn)
    if rounds:
        reads = [one for one in drawn if one.page in READS]
        turns = {name: partial(side.call, Side.read_rate, reads, seconds) for name, side in sides.items()}
        bench.rounds(turns, rounds)
        bench.compare(f"reads, {at_once} at once", turns, rounds)


def _mix(bench: Bench, sides: dict[str, Remote[Side]], requests: list[Request]) -> None:
    def turn(side: Remote[Side], batches: Iterator[Sequence[Request]]) -> list[tuple[float, object]]:
        return side.call(Side.serve, next(batches))

    batches = [*itertools.batched(requests, _TURN, strict=False)]
    turns = bench.rounds({name: partial(turn, side, iter(batches)) for name, side in sides.items()}, len(batches))
    served = {name: [*itertools.chain(*own)] for name, own in turns.items()}
    each = zip(requests, *served.values(), strict=True)
    differing = {request.page for request, first, *others in each if any(one[1] != first[1] for one in others)}
    bench.none("pages whose answers differ", differing)
    speeds = [["speed over PostgreSQL", *sides]]
    for group, numbers in _groups(requests).items():
        means = {name: fmean(own[number][0] for number in numbers) for name, own in served.items()}
        for name, ms in means.items():
            bench.record(group, {"ms": ms} | ({"speed": means["postgres"] / ms} if "postgres" in means else {}), name)
        if "postgres" in means:
            speeds.append([group, *(f"{one['speed']:.2f}" for one in bench.figures[group].values())])
    bench.add_table(speeds)
    for name, side in sides.items():
        bench.record("a web process", {"peak_mb": side.call(Side.peak_mb)}, name)


def _groups(requests: list[Request]) -> dict[str, Sequence[int]]:
    """Return the numbers of the requests in each row of the table."""
    counted = range(len(requests) // 3, len(requests))
    reads = [number for number in counted if requests[number].page in READS]
    large = [number for number in reads if requests[number].tenant == "t0"]
    groups: dict[str, Sequence[int]] = {page: [n for n in counted if requests[n].page == page] for page in SHARES}
    groups |= {"all": counted, "reads": reads, "reads of t0": large}
    groups |= {
        f"{page} of t0": [n for n in large if requests[n].page == page] for page in ("filter", "board", "search")
    }
    groups["warm-up"] = range(counted.start)
    return {group: numbers for group, numbers in groups.items() if numbers}
