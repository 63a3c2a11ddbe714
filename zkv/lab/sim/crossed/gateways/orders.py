"""Python clients that store an order, count it in a row, and queue a job for it, all in one transaction.

So each transaction must read as many orders as the row has counted, and in the end each order must have one job. After
a drop of the documents, the clients begin with another collection, row and queue.
"""

from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass, field
from functools import partial
from typing import Final

from zkv.client.documents.aio import AsyncCollection
from zkv.client.transactions.aio import AsyncTransaction
from zkv.core.client import admin
from zkv.core.client.retry_policy import is_temporary
from zkv.documents.errors import Code, DocumentError
from zkv.documents.store.layout import keys
from zkv.errors import Conflict, Effect, QuotaExceeded, ZkvError
from zkv.lab.loads.driver import Unanswered
from zkv.lab.loads.load import Load, WrongReply, expect, persist
from zkv.lab.sim.crossed import matrix
from zkv.lab.sim.crossed.coverage import Place
from zkv.lab.sim.crossed.scene import Moment, Scene, Table

ROWS: Final = "orders"  # the table of the counts and the queues
ROWS_TABLE: Final = Table(
    partial(admin.create_table, ROWS, partitioner="range", delimiter="/"),
    (),
    excluded=(matrix.EVICTION, matrix.DROP, matrix.RESTORE, matrix.SPLIT, matrix.FLUSH, matrix.RENAME),
)
_DATABASE: Final = "joined"
_TIMEOUTS_MS: Final = (100, 1_000, 3_000)
_AUDITS: Final = 0.3
_WITHOUT_READS: Final = 0.5
_WITH_DUPLICATE: Final = 0.2


@dataclass(slots=True)
class _Series:
    """The orders since one moment. `name` is that of their collection, their row and their queue."""

    name: str
    began_ns: int
    effects: dict[str, Effect] = field(default_factory=dict)


class Orders:
    """Places and audits orders. The methods raise Unanswered or WrongReply."""

    def __init__(self, load: Load, scene: Scene) -> None:
        self._load = load
        self._scene = scene
        self._series = _Series(load.unique(), scene.now_ns())

    async def step(self) -> None:
        """Run two transactions at the same time."""
        if self._scene.has_loss(keys.TABLE, self._series.began_ns):
            self._series = _Series(self._load.unique(), self._scene.now_ns())
        await self._load.together([partial(self._transact, self._series)] * 2)

    async def check(self) -> None:
        """Compare the orders with their jobs, their count, and the outcomes of their transactions."""
        series, client = self._series, self._load.driver.client

        async def read(txn: AsyncTransaction) -> tuple[list[str], list[str]]:
            jobs = await txn.scan(prefix=f"{series.name}/body/", table=ROWS)
            return await self._orders(series, txn), sorted([value.decode() for _, value in jobs])

        if not self._scene.has_loss(keys.TABLE, series.began_ns):
            orders, jobs = await persist(lambda: client.transact(read))
            expect(jobs, orders, "the queue of the orders")
            for order, effect in series.effects.items():
                if effect != "unknown":
                    expect(order in orders, effect == "done", f"the search for order {order}")

    async def _transact(self, series: _Series) -> None:
        client, rng, order = self._load.driver.client, self._load.rng, self._load.unique()

        reads = rng.random() >= _WITHOUT_READS
        stored = [one for one, effect in series.effects.items() if effect == "done"]
        duplicate = rng.choice(stored) if stored and rng.random() < _WITH_DUPLICATE else None

        async def place(txn: AsyncTransaction) -> None:
            orders = client.documents(_DATABASE)[series.name].within(txn)
            if duplicate is not None:
                await _expect_duplicate(orders, duplicate)
            if reads:
                txn.put(series.name, str(len(await self._orders(series, txn)) + 1), table=ROWS)
            else:
                txn.increment(series.name, table=ROWS)
            await orders.insert_one({"_id": order})
            await client.queue(series.name, codec="text", table=ROWS).put(order, txn=txn)

        timeout_s = self._scene.lengthened_ms(rng.choice(_TIMEOUTS_MS)) / 1_000
        with explained(self._scene, series.began_ns):
            await cache_in_some_runs(self._scene, client.documents(_DATABASE)[series.name])
            if rng.random() < _AUDITS:
                await client.transact(partial(self._orders, series), timeout_s=timeout_s)
                return
            try:
                await client.transact(place, timeout_s=timeout_s)
            except ZkvError as error:
                series.effects[order] = error.effect
                raise
        series.effects[order] = "done"
        self._load.counts["orders"] += 1
        self._scene.on_moment(Moment.ACKNOWLEDGED, [Place(keys.TABLE), Place(ROWS)])

    async def _orders(self, series: _Series, txn: AsyncTransaction) -> list[str]:
        """Return the sorted orders. `transact` passes on the WrongReply only if both reads are of one moment."""
        orders = await self._load.driver.client.documents(_DATABASE).within(txn)[series.name].distinct("_id")
        expect(int(await txn.get(series.name, table=ROWS) or 0), len(orders), "the count of the orders")
        return sorted(orders)


async def _expect_duplicate(orders: AsyncCollection, order: str) -> None:
    """Insert a stored order. If the insert only assumes that it is new, `transact` must discard the WrongReply."""
    try:
        await orders.insert_one({"_id": order})
    except DocumentError as error:
        if error.code != Code.DuplicateKey:
            raise
    else:
        raise WrongReply(f"order {order} was inserted twice")


async def cache_in_some_runs(scene: Scene, collection: AsyncCollection) -> None:
    """In half of the runs, let the client cache the collection. Its transactions then do not read the catalogue."""
    if scene.world.rng("cached collections").random() < 0.5:
        await collection.find_one({"_id": ""})


@contextmanager
def explained(scene: Scene, since_ns: int) -> Iterator[None]:
    """Turn the errors that events can cause into Unanswered. A drop of the documents explains any."""
    try:
        yield
    except (ZkvError, WrongReply) as error:
        if is_temporary(error) or isinstance(error, Conflict | QuotaExceeded) or scene.has_loss(keys.TABLE, since_ns):
            raise Unanswered(str(error), error.effect if isinstance(error, ZkvError) else "none") from error
        raise WrongReply(str(error)) from error
