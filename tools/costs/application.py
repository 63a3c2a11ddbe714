"""The loads of an application: an order in an app and over three tables, a miss of a cached result, and queries."""

import asyncio
from contextlib import nullcontext
from functools import partial
from typing import Any, Final

from pydantic import BaseModel

import zkv
from tools.application.pages import data
from tools.costs.loads import Load, gather_leaders
from zkv.client.documents.aio import AsyncCollection
from zkv.client.memoize.memoized import AsyncMemoized

_CUSTOMERS: Final = 32


async def application_loads(client: zkv.AsyncClient) -> dict[str, Load]:
    """Create the tables, collections and queues, and return the loads. Each order invalidates a result."""
    await client.create_table("cache", shards=1)
    app = client.app("shop")
    page = app.memoize(ttl_s=3600)(_page)
    page_in_table = client.table("cache", codec="text").memoize(ttl_s=3600)(_page)
    in_app = partial(_order, app, app.collection("orders"), app.queue("mail"), page)
    in_tables = partial(_order, client, client.documents("tables").orders, client.queue("mail"), page_in_table)
    for first in (in_app, in_tables, page, page_in_table):
        await first(-1)  # a cached result stays, so its shard needs a clock
    sales = app.collection("sales")
    await sales.create_index([("user", 1), ("at", -1)])
    await sales.insert_many([{"_id": number, "user": f"user{number % 2}", "at": number} for number in range(50)])
    await gather_leaders(client)
    return {
        "an app's order": in_app,
        "an order over three tables": in_tables,
        "a miss": page,
        "the client's find by _id": lambda number: sales.find_one({"_id": number}),
        "the client's page of 20": partial(_newest, sales),
    }


async def tenant_loads(client: zkv.AsyncClient) -> dict[str, Load]:
    """Return the loads that place orders side by side: in an app without tenants, and each in its own tenant."""
    loads = {"32 orders with a task": await _orders(client.app("kiosk"), per_tenant=False)}
    loads["32 orders of 32 tenants"] = await _orders(client.app("mall"), per_tenant=True)
    await gather_leaders(client)
    return loads


async def _orders(app: zkv.AsyncApp, *, per_tenant: bool) -> Load:
    orders = app.collection("orders", per_tenant=per_tenant)
    mail = app.task(name="mail", per_tenant=per_tenant)(_page)
    page = app.memoize(ttl_s=3600, per_tenant=per_tenant)(_page)

    async def order(customer: int, number: int) -> None:
        async def place(txn: zkv.AsyncTransaction) -> None:
            await orders.within(txn).insert_one({"_id": _CUSTOMERS * number + customer, "item": "tea", "cents": 450})
            await mail.within(txn).enqueue(number)
            page.within(txn).invalidate(customer)

        with app.tenant(customer) if per_tenant else nullcontext():
            await app.transact(place)

    for customer in range(_CUSTOMERS):
        if per_tenant:
            await app.tenants.create(customer)
        await order(customer, -1)
    return lambda number: asyncio.gather(*[order(customer, number) for customer in range(_CUSTOMERS)])


class _Sale(BaseModel):
    id: int
    user: str
    at: int


def typed_loads(client: zkv.AsyncClient) -> dict[str, Load]:
    """Return a load that reads the sales of `application_loads` as models, and so sends a guard."""
    sales = client.app("shop").collection("sales", _Sale)
    return {"a typed page of 20": lambda _: sales.find({"user": "user1"}, sort=[("at", -1)], limit=20).to_list()}


async def page_loads(client: zkv.AsyncClient) -> dict[str, Load]:
    """Store 400 invoices of `tools.application.pages`, and return the loads that read those of one account."""
    invoices = client.app("shop").collection("invoices", data.Invoice, indexes=[zkv.Index(data.INDEX)])
    stored = data.invoices(400)
    await invoices.insert_many(stored)
    return {
        "one invoice": lambda _: invoices.find_one({"id": stored[7].id}),
        "a missing invoice": lambda _: invoices.find_one({"id": data.ABSENT}),
        "a list of 50 invoices": lambda _: invoices.find({"account": 1}, sort=data.NEWEST, limit=50).to_list(),
        "sums of 100 invoices": lambda _: invoices.raw.aggregate(data.MONTHS).to_list(),
    }


async def _newest(sales: AsyncCollection, number: int) -> None:
    assert len(await sales.find({"user": f"user{number % 2}"}, sort=[("at", -1)], limit=20).to_list()) == 20


async def _page(number: int) -> str:
    return f"page {number}"


async def _order(
    owner: zkv.AsyncApp | zkv.AsyncClient,
    orders: AsyncCollection,
    mail: zkv.AsyncQueue[Any],
    page: AsyncMemoized[[int], str],
    number: int,
) -> None:
    async def place(txn: zkv.AsyncTransaction) -> None:
        await orders.within(txn).insert_one({"_id": number, "item": "tea", "cents": 450})
        await mail.put({"order": number}, txn=txn)
        page.within(txn).invalidate(number)

    await owner.transact(place)
