"""A shop with or without tenants. An order inserts a document, adds a job and invalidates a cached result."""

import random
from collections.abc import Awaitable, Callable
from contextlib import AbstractContextManager, nullcontext
from typing import Final

import zkv
from tools.harness.loads import run_callers
from tools.scaling.callers import Callers
from tools.scaling.loads import CALLERS, TIMEOUT_S, Task

TENANTS: Final = 1_000


async def _nothing(customer: int) -> None:
    pass


async def _account_page(customer: int) -> str:
    return f"page of {customer}"


class Shop:
    """The app. With tenants, each customer is one. A worker runs `send_mail` for each order."""

    def __init__(
        self, address: str, *, has_tenants: bool, send_mail: Callable[[int], Awaitable[None]] = _nothing
    ) -> None:
        self.app = app = zkv.AsyncApp("shops" if has_tenants else "shop", address, timeout_s=TIMEOUT_S)
        self._has_tenants = has_tenants
        self._orders = app.collection("orders", per_tenant=has_tenants)
        self._mail = app.task(name="mail", per_tenant=has_tenants)(send_mail)
        self._page = app.memoize(ttl_s=300, name="page", per_tenant=has_tenants)(_account_page)

    def _serving(self, customer: int) -> AbstractContextManager[None]:
        return self.app.tenant(customer) if self._has_tenants else nullcontext()

    async def sign_up(self, customer: int) -> None:
        """Create the customer's tenant, and its collection by a first order."""
        await self.app.tenants.create(customer)
        await self.order(customer)

    async def order(self, customer: int) -> None:
        """Place an order."""

        async def place(txn: zkv.AsyncTransaction) -> None:
            await self._orders.within(txn).insert_one({"customer": customer, "item": "tea", "note": "x" * 100})
            await self._mail.within(txn).enqueue(customer)
            self._page.within(txn).invalidate(customer)

        with self._serving(customer):
            await self.app.transact(place)

    async def add_jobs(self, count: int) -> None:
        """Add jobs for one random customer."""
        customer = random.randrange(TENANTS)

        async def add(txn: zkv.AsyncTransaction) -> None:
            for _ in range(count):
                await self._mail.within(txn).enqueue(customer)

        with self._serving(customer):
            await self.app.transact(add)


async def create(address: str) -> None:
    """Create the tenants."""
    shop = Shop(address, has_tenants=True)
    await run_callers(CALLERS, shop.sign_up, range(TENANTS))
    await shop.app.client.close()


async def callers(task: Task) -> Callers:
    """Return the callers of one process, which then knows all tenants."""
    shop = Shop(task.address, has_tenants=task.has_tenants)
    await shop.order(0)
    await run_callers(CALLERS, shop.order, range(TENANTS if task.has_tenants else CALLERS))
    return Callers(CALLERS, lambda: ("order", shop.order(random.randrange(TENANTS))))
