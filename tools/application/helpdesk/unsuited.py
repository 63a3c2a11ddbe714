"""Compares sources of zkv on the loads to which a process's copy of a collection brings nothing.

    python -m tools.application.helpdesk.unsuited --source COMMIT --source . --shards 1 16 --filled DIRECTORY

A query is a list of 25 tickets by an index, or a count. A `script` is a new process that connects and runs ten queries
in a tenant of 8,000 tickets. `tenants` queries small tenants at random, and `large` one very large collection.
`written` has ten updates for each query. `followed` updates other tenants of a shard, after queries of one tenant.

Each source has its own cluster, and a blocking client process for each load. The sources take turns. `ms` is the mean
of all calls, so it includes the cost of loading a copy. `max_ms` is the slowest call, and `peak_mb` the most memory.

The first source stores the data, so it must be the oldest. With `--filled`, later runs reuse that data, with its sizes.
"""

import itertools
import logging
import shutil
import time
from collections.abc import Callable, Sequence
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from pathlib import Path
from statistics import fmean
from typing import Annotated, Final, NamedTuple

import zkv
from tools.application.helpdesk.data import AGENTS, Draws, Ticket
from tools.application.helpdesk.stores import APP, NEWEST
from tools.application.reports.stores import SHARDS, split_tenants
from tools.harness import Bench, Remote, Sources, benchmark
from tools.harness.stores import TIMEOUT_S
from tools.harness.usage import usage_of, wait_until_quiet
from zkv.core.client import admin
from zkv.core.formats.tenants import partition_of

_LOADS: Final = ("script", "tenants", "large", "written", "followed")
_INDEX: Final = [("agent", 1), ("state", 1), *NEWEST]
_SMALL: Final = 5  # tickets of a small tenant
_BATCH: Final = 5_000
_WRITERS: Final = 8
_OWN, _LARGE = "own", "large"  # tenants
_NEIGHBOURS: Final = [  # no split divides a partition
    name for number in range(1_000) if partition_of(APP, name := f"near{number}") == partition_of(APP, _OWN)
]


class Sizes(NamedTuple):
    """The number of small tenants, and the tickets of the two others."""

    tenants: int
    large: int
    own: int


class Client:
    """A process of the application, for one load. The method with the name of a load prepares its call."""

    def __init__(self, _: Bench, address: str) -> None:
        logging.getLogger("zkv.queries").setLevel(logging.ERROR)
        self._address, self._draws = address, Draws(1)
        self._call: Callable[[], object] | None = None

    def fill(self, sizes: Sizes) -> None:
        """Create the tenants with their tickets."""

        def store(tenant: str, count: int) -> None:
            self._app.tenants.create(tenant)
            draws = Draws(count)
            with self._app.tenant(tenant):
                for batch in itertools.batched(range(count), _BATCH, strict=False):
                    self._tickets.insert_many([draws.ticket() for _ in batch])

        self._connect()
        small = [*_NEIGHBOURS, *(f"t{number}" for number in range(sizes.tenants))]
        counts = {_OWN: sizes.own, _LARGE: sizes.large} | dict.fromkeys(small, _SMALL)
        with ThreadPoolExecutor(_WRITERS) as writers:
            list(writers.map(store, counts, counts.values()))

    def turn(self, load: str, seconds: float) -> list[float]:
        """Repeat the call of a load, at least once. Return the ms of each."""
        call = self._call = self._call or getattr(self, f"_{load}")()
        times, end_s = list[float](), time.perf_counter() + seconds
        while (began_s := time.perf_counter()) < end_s or not times:
            call()
            times.append(1_000 * (time.perf_counter() - began_s))
        return times

    def _script(self) -> Callable[[], object]:
        def run() -> None:
            self._connect()
            for _ in range(10):
                self._query(_OWN)

        return run

    def _tenants(self) -> Callable[[], object]:
        self._connect()
        names = [name for name in self._app.tenants if name not in (_OWN, _LARGE)]
        return lambda: self._query(self._draws.choice(names))

    def _large(self) -> Callable[[], object]:
        self._connect()
        return partial(self._query, _LARGE)

    def _written(self) -> Callable[[], object]:
        self._connect()
        updates = self._updates(_OWN)

        def run() -> None:
            for update in self._draws.choices(updates, k=10):
                update()
            self._query(_OWN)

        return run

    def _followed(self) -> Callable[[], object]:
        self._connect()
        with self._app.tenant(_OWN):
            for _ in range(30):  # each reads all tickets, so together they cost far more than a copy
                self._tickets.count_documents({"tags": self._draws.words(1)})
        updates = [update for tenant in _NEIGHBOURS for update in self._updates(tenant)]
        return lambda: self._draws.choice(updates)()

    def _connect(self) -> None:
        self._app = zkv.App(APP, self._address, timeout_s=TIMEOUT_S)
        self._tickets = self._app.collection("tickets", Ticket, per_tenant=True, indexes=[zkv.Index(_INDEX)])

    def _query(self, tenant: str) -> None:
        spec = {"agent": self._draws.randrange(AGENTS), "state": "waiting"}
        with self._app.tenant(tenant):
            if self._draws.randrange(4):
                self._tickets.find(spec, sort=NEWEST, limit=25).to_list()
            else:
                self._tickets.count_documents(spec)

    def _updates(self, tenant: str) -> list[Callable[[], None]]:
        def update(ticket: Ticket) -> None:
            with self._app.tenant(tenant):
                self._tickets.update_one({"id": ticket.id}, {"$inc": {"replies": 1}})

        with self._app.tenant(tenant):
            return [partial(update, ticket) for ticket in self._tickets.find(limit=1_000)]


class Side:
    """The cluster of one source, on a copy of the data, and its client."""

    def __init__(self, bench: Bench, _: str) -> None:
        self._bench = bench
        self._client: Remote[Client] | None = None

    def fill(self, directory: Path, sizes: Sizes) -> None:
        """Store the data in a new directory."""
        unfinished = self._bench.directory() / "data"
        with self._bench.scope():
            self._bench.process(Client, self._bench.cluster(data=unfinished).address).call(Client.fill, sizes)
            wait_until_quiet(30)
        shutil.move(unfinished, directory)

    def start(self, filled: Path) -> None:
        """Start the cluster, with all that its release can store."""
        data = shutil.copytree(filled, self._bench.directory(), dirs_exist_ok=True)
        self._cluster = self._bench.cluster(data=data)
        self._cluster.wait_until_whole()
        if hasattr(admin, "finish_upgrade"):  # the last release lacks it
            self._bench.client(self._cluster).ask(admin.finish_upgrade()).result()

    def split(self, shards: int) -> None:
        """Divide the tenants among this many shards."""
        split_tenants(self._cluster, self._bench.client(self._cluster), APP, shards)
        self.turn("script", 0)  # it compiles the source's modules, and fills the nodes' caches
        wait_until_quiet(10)

    def turn(self, load: str, seconds: float) -> tuple[list[float], float]:
        """Return the ms of the calls of one turn, and the most memory that the client has had."""
        client = self._client = self._client or self._bench.process(Client, self._cluster.address)
        times = client.call(Client.turn, load, 0 if load == "script" else seconds)
        peak_mb = usage_of(client.process.pid).peak_bytes / 1e6
        if load == "script":
            self.end_client()
        return times, peak_mb

    def end_client(self) -> None:
        """Let the next turn begin with a new process."""
        if self._client:
            self._client.process.kill()
        self._client = None


@benchmark
def measure(
    bench: Bench,
    loads: Annotated[Sequence[str], _LOADS] = _LOADS,
    shards: Annotated[Sequence[int], "that have the tenants", SHARDS] = (1,),
    tenants: int = 10_000,
    large: Annotated[int, "the tickets of the large collection"] = 500_000,
    own: Annotated[int, "the tickets of the tenant of the other loads"] = 8_000,
    filled: Annotated[Path | None, "keeps the data for later runs"] = None,
    rounds: int = 8,
    seconds: Annotated[float, "of a turn"] = 1,
    source: Sources = (),
) -> None:
    """Compare the sources on each load."""
    sides = {f"zkv{tree}": side for tree, side in bench.sides("zkv", source, Side).items()}
    data = (filled or bench.directory() / "filled").absolute()
    if not data.exists():
        next(iter(sides.values())).call(Side.fill, data, Sizes(tenants, large, own))
        bench.log("the data is stored")
    for wait in [side.submit(Side.start, data) for side in sides.values()]:
        wait()
    for count in sorted(shards):
        for wait in [side.submit(Side.split, count) for side in sides.values()]:
            wait()
        bench.log(f"the tenants are in {count} shards")
        for load in loads:
            calls = {name: partial(side.call, Side.turn, load, seconds) for name, side in sides.items()}
            for name, turns in bench.rounds(calls, rounds).items():
                times = [ms for some, _ in turns for ms in some]
                figures = {"ms": fmean(times), "max_ms": max(times), "peak_mb": max(mb for _, mb in turns)}
                bench.record(f"{load} {count}", figures | {"calls": len(times)}, name)
                sides[name].call(Side.end_client)
