"""A shop in one app, whose shard is split and merged between each pair of its key groups.

One transaction stores an order, queues its job, and invalidates the customer's page. A worker acknowledges the job in
one transaction with a receipt. So each order must get exactly one receipt, and a page must have each earlier order.
"""

import asyncio
from collections.abc import Iterator, Sequence
from contextlib import contextmanager, suppress
from functools import partial
from random import Random
from typing import Final

from zkv.client.queues.aio import AsyncJob
from zkv.client.transactions.aio import AsyncTransaction
from zkv.core.client.retry_policy import is_temporary
from zkv.core.formats import apps
from zkv.core.shardmap.key_groups import group_start
from zkv.documents.errors import Code, DocumentError
from zkv.errors import Conflict, Effect, InvalidRequest, LeaseLost, NotPossible, OutOfDiskSpace, QuotaExceeded, ZkvError
from zkv.lab.loads.driver import Document, Driver, Unanswered
from zkv.lab.loads.load import Load, Scale, Step, WrongReply, expect, persist

_APP: Final = "shop"
_CUSTOMERS: Final = (0, 1)
_BORDERS: Final = 4  # the queue comes first; two pages, the orders and the receipts follow
_UNIQUE_FIELDS: Final = ("_id", "code")
_DUPLICATES: Final = 0.3  # the share of the orders that repeat a unique field of a recent one
_TIMEOUTS_S: Final = (0.1, 1.0, 3.0)
_LEASE_S: Final = 0.5
_CAUSED_BY_FAULTS: Final = (Conflict, LeaseLost, NotPossible, OutOfDiskSpace, QuotaExceeded)


class AppOrders(Load):
    """Places orders, reads pages and works on jobs. It needs no gateway.

    `borders` has the keys between the app's key groups. `slowness` multiplies the timeouts and leases.
    """

    name = "apps"

    def __init__(self, driver: Driver, rng: Random, scale: Scale, slowness: float = 1) -> None:
        super().__init__(driver, rng, scale)
        self.borders: list[bytes] = []
        self._slowness = slowness
        self._app = app = driver.client.app(_APP)
        self._orders, self._receipts = app.collection("orders"), app.collection("receipts")
        lease_s = _LEASE_S * slowness
        self._mail = app.queue("mail", codec="text", lease_s=lease_s, max_attempts=1_000, backoff_s=0.01)
        self._page = app.memoize(ttl_s=3_600, name="page", codec="json", lease_s=lease_s, wait_s=2)(self._render)
        self._sent: dict[str, Document] = {}  # all orders, by name
        self._effects: dict[str, Effect] = {}
        self._committed: set[str] = set()  # the orders that any client has seen
        self._duplicates: list[Document] = []

    @property
    def changes(self) -> int:
        """The number of splits and merges so far. They take the borders in turn."""
        return self.counts["splits"] + self.counts["merges"]

    async def prepare(self) -> None:
        """Create the collections and pages, and find the keys at which they begin."""
        await self._orders.create_index("code", unique=True)
        await self._receipts.insert_one({})
        for customer in _CUSTOMERS * 3:  # a call stores nothing if its short claim expires
            await self._page(customer)
        rows = self.driver.client.scan(prefix=apps.digits_of(_APP), table=apps.TABLE)
        groups = sorted({group_start(key, b"/") async for key, _ in rows})
        expect(len(groups), _BORDERS, "the count of the key groups")
        self.borders[:] = self.rng.sample(groups, len(groups))

    def steps(self) -> Sequence[Step]:
        """Return the steps of two customers, two readers, a worker and an administrator."""
        steps = (self.order, self.order, self._read_page, self._read_page, self._work, self._change_border)
        return [partial(_explained, step) for step in steps]

    async def order(self) -> None:
        """Place an order, which may have a duplicate key."""
        rng, name = self.rng, self.unique()
        order: Document = {"_id": name, "code": name, "name": name, "customer": rng.choice(_CUSTOMERS)}
        if self._sent and rng.random() < _DUPLICATES:
            field = rng.choice(_UNIQUE_FIELDS)
            order[field] = rng.choice(list(self._sent.values())[-3:])[field]
        self._sent[name] = order
        place = partial(rng.choice([self._place_unless_duplicate, self._place]), order, rng.choice([0, 0, 0, 0.1]))
        try:
            is_placed = await self._app.transact(place, timeout_s=rng.choice(_TIMEOUTS_S) * self._slowness)
        except ZkvError as error:
            self._effects[name] = error.effect
            if not _is_duplicate(error):
                raise
            is_placed = False
        self._effects[name] = "done" if is_placed else "none"
        self.counts["orders" if is_placed else "duplicates"] += 1
        if is_placed:
            self._committed.add(name)
        else:
            self._duplicates.append(order)

    async def _place(self, order: Document, delay_s: float, txn: AsyncTransaction) -> bool:
        await self._mail.put(order["name"], delay_s=delay_s, txn=txn)
        self._page.within(txn).invalidate(order["customer"])
        await self._orders.within(txn).insert_one(order)
        return True

    async def _place_unless_duplicate(self, order: Document, delay_s: float, txn: AsyncTransaction) -> bool:
        try:
            await self._orders.within(txn).insert_one(order)
        except DocumentError as error:
            if _is_duplicate(error):
                return False
            raise
        await self._mail.put(order["name"], delay_s=delay_s, txn=txn)
        self._page.within(txn).invalidate(order["customer"])
        return True

    async def _render(self, customer: int) -> list[str]:
        names: list[str] = await self._orders.distinct("name", {"customer": customer})
        self._committed.update(names)
        await asyncio.sleep(self.rng.choice([0, 0.02]))  # so that orders commit during the computation
        return names

    async def _read_page(self) -> None:
        await self._check_page(self.rng.choice(_CUSTOMERS))

    async def _check_page(self, customer: int) -> None:
        earlier = {name for name in self._committed if self._sent[name]["customer"] == customer}
        if missing := earlier - set(await self._page(customer)):
            raise WrongReply(f"the page of customer {customer} is stale: it lacks the orders {sorted(missing)}")

    async def _work(self) -> None:
        with _even_if_full("a claim"):
            job = await self._mail.claim(timeout_s=self.rng.choice([0, 0.2]))
        if job is None:
            return
        self._committed.add(job.value)
        if self.rng.random() < 0.2:
            with _even_if_full("a retry"):
                await job.retry()
        else:
            await self._app.transact(partial(self._finish, job))

    async def _finish(self, job: AsyncJob[str], txn: AsyncTransaction) -> None:
        await self._receipts.within(txn).insert_one({"_id": self.unique(), "order": job.value})
        await job.ack(txn)

    async def _change_border(self) -> None:
        """Split at the next border in turn, or merge there if a shard begins at it."""
        client = self.driver.client
        border = self.borders[self.changes % len(self.borders)]
        is_split = any(info.start == border for info in (await client.shard_map()).shards)
        with suppress(InvalidRequest):  # an earlier request for this border has taken effect meanwhile
            await (client.merge_shards if is_split else client.split_table)(apps.TABLE, border)
            self.counts["merges" if is_split else "splits"] += 1

    async def check(self) -> None:
        """Finish all jobs. Then compare the orders with their receipts, their outcomes and the pages."""
        orders, receipts = await persist(self._finish_all)
        expect(receipts, orders, "the search for one receipt of each order")
        for name, effect in self._effects.items():
            if effect != "unknown":
                expect(name in orders, effect == "done", f"the search for order {name}")
        expect(sorted(self._committed - set(orders)), [], "the search for orders that were seen and then lost")
        taken = [(field, self._sent[name][field]) for name in orders for field in _UNIQUE_FIELDS]
        expect(len(set(taken)), len(taken), "the count of unique keys")
        for order in self._duplicates:
            if set(taken).isdisjoint(order.items()):
                raise WrongReply(f"{order} was refused as a duplicate, but no order has its keys")
        self._committed.update(orders)
        for customer in _CUSTOMERS:
            await persist(partial(self._check_page, customer))

    async def _finish_all(self) -> tuple[list[str], list[str]]:
        """Return the sorted names in the orders and in the receipts. Raises Unanswered while they can change."""
        orders = sorted(await self._orders.distinct("name"))
        while (job := await self._mail.claim(timeout_s=0)) is not None:
            await self._app.transact(partial(self._finish, job))
        if sum(await self._mail.counts()) or orders != sorted(await self._orders.distinct("name")):
            raise Unanswered("the queue has further jobs")
        return orders, sorted([one["order"] async for one in self._receipts.find({"order": {"$exists": True}})])


def _is_duplicate(error: ZkvError) -> bool:
    return isinstance(error, DocumentError) and error.code == Code.DuplicateKey


async def _explained(step: Step) -> None:
    """Run a step. Errors that faults can cause become Unanswered, and all others WrongReply."""
    try:
        await step()
    except ZkvError as error:
        if is_temporary(error) or isinstance(error, _CAUSED_BY_FAULTS):
            raise Unanswered(str(error), error.effect) from error
        raise WrongReply(repr(error)) from error


@contextmanager
def _even_if_full(what: str) -> Iterator[None]:
    try:
        yield
    except (QuotaExceeded, OutOfDiskSpace) as error:
        raise WrongReply(f"a full table or disk has refused {what}: {error}") from error
