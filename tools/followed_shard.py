"""`python -m tools.followed_shard` measures what watchers and reports cost the nodes, and what they cost the writers.

An app with 1,000 tenants runs in three nodes. Each pair of figures comes from alternating rounds, and is their median.
A further app lies in another shard, which nothing follows.
"""

import asyncio
import sys
import time
from collections.abc import Awaitable, Callable
from copy import deepcopy
from dataclasses import dataclass
from functools import partial
from itertools import count
from pathlib import Path
from statistics import median

import zkv
from zkv.client.runners import run_async
from zkv.core.client.changefeeds.changefeed import Changefeed
from zkv.core.client.changefeeds.follower import Follower
from zkv.core.client.steps import Steps
from zkv.core.formats import apps, tenants
from zkv.core.formats.documents import DOCUMENTS
from zkv.testing import Cluster

_TENANTS, _ROUNDS, _WRITERS = 1_000, 7, 32
_ROUND_S, _IDLE_S, _READS = 1, 10, 100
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
    def __init__(self, cluster: Cluster, client: zkv.AsyncClient) -> None:
        self._pids = [cluster.pid(name) for name in cluster.running() if name.startswith("node")]
        self._client = client
        self._numbers = count()
        self._apps: dict[str, tuple[zkv.AsyncApp, zkv.AsyncTypedCollection[_Note]]] = {}
        self._collections = {
            app: [_collection(app, one) for one in range(_TENANTS)] for app in (_FOLLOWED, _UNFOLLOWED)
        }

    def cpu_s(self) -> float:
        """The CPU time of all threads of the nodes."""
        threads = [one for pid in self._pids for one in Path(f"/proc/{pid}/task").glob("*/schedstat")]
        return sum([int(one.read_text(encoding="ascii").split()[0]) for one in threads]) / 1e9

    async def steps[T](self, steps: Steps[T]) -> T:
        return await run_async(self._client.ask, steps, 30)

    async def insert(self, collection: bytes) -> None:
        """Write the rows of an insert: the document, an index entry and the number of documents."""
        number = next(self._numbers)
        async with self._client.transaction() as txn:
            for row, value in ((b"/d%d" % number, _DOCUMENT), (b"/i%d" % number, b"1"), (b"/n", b"1")):
                txn.put(collection + row, value, table=DOCUMENTS)

    async def raw_rate(self, app: str) -> float:
        return await _rate(lambda number: self.insert(self._collections[app][number % _TENANTS]))

    async def typed_rate(self, name: str) -> float:
        """Insert models into tenants of an app, as its users do."""
        app, notes = self._apps[name]

        async def insert(number: int) -> None:
            with app.tenant(number % _WRITERS):
                await notes.insert_one(_Note(next(self._numbers), number % 100, "x" * len(_DOCUMENT)))

        return await _rate(insert)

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

    async def idle_cost(self) -> tuple[float, float]:
        """The share of a core that the nodes and this process use, in percent."""
        nodes, own = self.cpu_s(), time.process_time()
        await asyncio.sleep(_IDLE_S)
        return (self.cpu_s() - nodes) / _IDLE_S * 100, (time.process_time() - own) / _IDLE_S * 100

    async def begin(self, prefix: bytes) -> Changefeed:
        feed = Changefeed(DOCUMENTS, prefix=prefix, keep_s=3_600, after=None, times=True)
        await self._client.ask(feed.start_request())
        return feed

    async def watch(self, feed: Changefeed) -> None:
        while True:
            await self._client.ask(feed.next_request(), timeout_s=30)


async def _rate(insert: Callable[[int], Awaitable[None]]) -> float:
    began, numbers = time.monotonic(), count()

    async def write() -> None:
        while time.monotonic() < began + _ROUND_S:
            await insert(next(numbers))

    await asyncio.gather(*[write() for _ in range(_WRITERS)])
    return next(numbers) / (time.monotonic() - began)


async def _compare(what: str, first: Callable[[], Awaitable[float]], second: Callable[[], Awaitable[float]]) -> None:
    pairs = [(await first(), await second()) for _ in range(_ROUNDS)]
    one, other = median([one for one, _ in pairs]), median([other for _, other in pairs])
    sys.stdout.write(f"{what}: {one:,.0f} and {other:,.0f}; {other / one:.2f}\n")


async def _measure(cluster: Cluster) -> None:
    async with await zkv.connect_async(cluster.address, timeout_s=30) as client:
        border = max(apps.digits_of(_FOLLOWED), apps.digits_of(_UNFOLLOWED))[:1]
        await client.create_table(DOCUMENTS, "range", splits=[border], delimiter="/")
        trial = _Trial(cluster, client)
        without = await trial.idle_cost()
        feeds = await asyncio.gather(*[trial.begin(_collection(_FOLLOWED, one, 2)) for one in range(_TENANTS)])
        watchers = [asyncio.create_task(trial.watch(feed)) for feed in feeds]
        await asyncio.sleep(2)
        idle = await trial.idle_cost()
        for who, before, after in zip(("nodes", "client"), without, idle, strict=True):
            sys.stdout.write(
                f"% of a core in the {who}, without and with 1,000 idle watchers: {before:.1f} and {after:.1f}\n"
            )
        await asyncio.gather(*map(trial.declare, (_UNFOLLOWED, _FOLLOWED)))
        for what, rate in (("models", trial.typed_rate), ("raw rows", trial.raw_rate)):
            rates = [partial(rate, app) for app in (_UNFOLLOWED, _FOLLOWED)]
            await _compare(f"inserts of {what} a second, in a shard without and with these watchers", *rates)
        costs = [partial(trial.write_cost, app) for app in (_UNFOLLOWED, _FOLLOWED)]
        await _compare("microseconds of the nodes for an insert, in the same two shards", *costs)
        for watcher in watchers:
            watcher.cancel()
        for kind in ("refresh", "watcher"):
            costs = [partial(trial.read_cost, kind, neighbours) for neighbours in (0, _TENANTS)]
            await _compare(f"microseconds of the nodes for a {kind}, alone and beside 1,000 busy tenants", *costs)


def main() -> None:
    """Print the figures."""
    with Cluster(nodes=3) as cluster:
        asyncio.run(_measure(cluster))


if __name__ == "__main__":
    main()
