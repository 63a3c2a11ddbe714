"""`python -m tools.followed_shard` measures what watchers and reports cost the nodes, and what they cost the writers.

An app with 1,000 tenants runs in three nodes. Each figure is the median of alternating rounds.
A further app lies in another shard, which nothing follows.
"""

import asyncio
import time
from collections.abc import Callable, Coroutine
from copy import deepcopy
from dataclasses import dataclass
from functools import partial
from itertools import count
from typing import Annotated, Any

import zkv
from tools.harness import Bench, Figures, benchmark
from tools.harness.loads import rate_of
from tools.harness.usage import total_cpu_s
from zkv.client.runners import run_async
from zkv.core.client.changefeeds.changefeed import Changefeed
from zkv.core.client.changefeeds.follower import Follower
from zkv.core.client.steps import Steps
from zkv.core.formats import apps, tenants
from zkv.core.formats.documents import DOCUMENTS
from zkv.testing import Cluster

_TENANTS, _WRITERS, _READS = 1_000, 32, 100
_FOLLOWED, _UNFOLLOWED = "shop", "blog"
_DOCUMENT = bytes(300)


@dataclass
class _Note:
    id: int
    customer: int
    text: str


def _collection(app: str, tenant: int, number: int = 0) -> bytes:
    return tenants.data_prefix(apps.partition(app, tenant % apps.PARTITIONS), f"{tenant:016x}") + b"%016x" % number


class _Trial:
    def __init__(self, cluster: Cluster, client: zkv.AsyncClient, seconds: float) -> None:
        self.cpu_s = partial(total_cpu_s, cluster, "node")
        self._seconds = seconds
        self._client = client
        self._numbers = count()
        self._apps: dict[str, tuple[zkv.AsyncApp, zkv.AsyncTypedCollection[_Note]]] = {}
        self._collections = {
            app: [_collection(app, one) for one in range(_TENANTS)] for app in (_FOLLOWED, _UNFOLLOWED)
        }

    async def steps[T](self, steps: Steps[T]) -> T:
        return await run_async(self._client.ask, steps, 30)

    async def insert(self, collection: bytes) -> None:
        """Write the rows of an insert: the document, an index entry and the number of documents."""
        number = next(self._numbers)
        async with self._client.transaction() as txn:
            for row, value in ((b"/d%d" % number, _DOCUMENT), (b"/i%d" % number, b"1"), (b"/n", b"1")):
                txn.put(collection + row, value, table=DOCUMENTS)

    async def raw_rate(self, app: str) -> float:
        return await rate_of(_WRITERS, lambda n: self.insert(self._collections[app][n % _TENANTS]), self._seconds)

    async def typed_rate(self, name: str) -> float:
        """Insert models into tenants of an app, as its users do."""
        app, notes = self._apps[name]

        async def insert(number: int) -> None:
            with app.tenant(number % _WRITERS):
                await notes.insert_one(_Note(next(self._numbers), number % 100, "x" * len(_DOCUMENT)))

        return await rate_of(_WRITERS, insert, self._seconds)

    async def declare(self, name: str) -> None:
        app = self._client.app(name)
        self._apps[name] = app, app.collection("notes", _Note, per_tenant=True, indexes=["customer"])
        await asyncio.gather(*map(app.tenants.create, range(_WRITERS)))
        await self.typed_rate(name)

    async def write_cost(self, app: str) -> float:
        """The nodes' CPU time in microseconds for one insert."""
        before = self.cpu_s()
        for _ in range(2):
            await asyncio.gather(*map(self.insert, self._collections[app]))
        return (self.cpu_s() - before) / (2 * _TENANTS) * 1e6

    async def read_cost(self, kind: str, neighbours: int) -> float:
        """The nodes' CPU time in microseconds to read three inserts, between which other tenants have written."""
        own, follower = _collection(_FOLLOWED, 0, 1), Follower(keep_s=3_600)
        await self.steps(follower.follow([own]))
        feed = Changefeed(DOCUMENTS, prefix=own, keep_s=3_600, after=None, times=True)
        cursor = (await self._client.ask(feed.start_request())).cursor
        for _ in range(3):
            await self.insert(own)
            await asyncio.gather(*map(self.insert, self._collections[_FOLLOWED][:neighbours]))
        await asyncio.sleep(1)  # until the nodes have ended the work of these writes
        before = self.cpu_s()
        for _ in range(_READS):
            if kind == "refresh":
                changes = await self.steps(deepcopy(follower).refresh())
            else:
                feed = Changefeed(DOCUMENTS, prefix=own, keep_s=3_600, after=cursor, times=True)
                changes = (await self._client.ask(feed.next_request())).changes
            assert len(changes) == 9
        return (self.cpu_s() - before) / _READS * 1e6

    async def idle_cost(self) -> Figures:
        """The share of a core that the nodes and this process use, in percent."""
        nodes, own, idle_s = self.cpu_s(), time.process_time(), 10 * self._seconds
        await asyncio.sleep(idle_s)
        used_s = {"nodes_percent": self.cpu_s() - nodes, "client_percent": time.process_time() - own}
        return {name: 100 * cpu_s / idle_s for name, cpu_s in used_s.items()}

    async def watch_all(self) -> list[asyncio.Task[None]]:
        """Start a watcher of an idle collection in each followed tenant."""

        async def watch(feed: Changefeed) -> None:
            while True:
                await self._client.ask(feed.next_request(), timeout_s=30)

        prefixes = [_collection(_FOLLOWED, tenant, 2) for tenant in range(_TENANTS)]
        feeds = [Changefeed(DOCUMENTS, prefix=prefix, keep_s=3_600, after=None, times=True) for prefix in prefixes]
        await asyncio.gather(*[self._client.ask(feed.start_request()) for feed in feeds])
        watchers = [asyncio.create_task(watch(feed)) for feed in feeds]
        await asyncio.sleep(2)
        return watchers


@benchmark
def measure(bench: Bench, rounds: int = 7, seconds: Annotated[float, "of each turn of writers"] = 1) -> None:
    """Compare the costs with and without watchers and busy neighbours."""
    cluster, run = bench.cluster(), bench.enter(asyncio.Runner()).run
    client = run(zkv.connect_async(cluster.address, timeout_s=30))
    bench.stack.callback(lambda: run(client.close()))
    border = max(apps.digits_of(_FOLLOWED), apps.digits_of(_UNFOLLOWED))[:1]
    run(client.create_table(DOCUMENTS, "range", splits=[border], delimiter="/"))
    trial, shards = _Trial(cluster, client, seconds), {"unwatched": _UNFOLLOWED, "watched": _FOLLOWED}

    def compare(row: str, unit: str, cost: Callable[[Any], Coroutine[Any, Any, float]], sides: dict[str, Any]) -> None:
        turns = {side: partial(lambda one: {unit: run(cost(one))}, one) for side, one in sides.items()}
        bench.compare(row, turns, rounds)

    bench.record("at rest", run(trial.idle_cost()), "unwatched")
    watchers = run(trial.watch_all())
    bench.record("at rest", run(trial.idle_cost()), "watched")
    for app in shards.values():
        run(trial.declare(app))
    compare("inserts of models", "per_s", trial.typed_rate, shards)
    compare("inserts of raw rows", "per_s", trial.raw_rate, shards)
    compare("an insert", "nodes_us", trial.write_cost, shards)
    for watcher in watchers:
        watcher.cancel()
    for kind in ("refresh", "watcher"):
        compare(f"a {kind}", "nodes_us", partial(trial.read_cost, kind), {"alone": 0, "beside busy tenants": _TENANTS})
