"""Transactions that share only a collection and a queue do not exclude each other, on links of 40 ms."""

import asyncio
from collections import Counter
from contextlib import closing
from functools import partial

import pytest

import zkv
from tests.growth.cluster import CountedCluster, pass_time
from zkv.client.transactions.aio import transact
from zkv.core.client.request import CommitRequest, Request
from zkv.core.formats import apps
from zkv.testing.links.host_links import HostLink

pytestmark = pytest.mark.slow
CALLERS = 12


@pytest.mark.parametrize(("repeated", "is_cached"), [(0, True), (4, True), (4, False)])
def test_order_needs_one_commit_unless_its_own_row_changes(repeated: int, is_cached: bool) -> None:
    commits, outdated = Counter(), set(range(repeated))

    async def place_orders(client: zkv.AsyncClient) -> None:
        orders, mail = client.documents("shop").orders, client.queue("mail")
        if is_cached:
            await orders.insert_one({})
        else:
            await client.transact(lambda txn: orders.within(txn).insert_one({}))  # it creates the collection
            await client.transact(lambda txn: orders.within(txn).find_one({}))
        await mail.put("first")
        await pass_time(5)

        def ask(number: int, request, **options):
            commits[number] += isinstance(request, CommitRequest)
            return client.ask(request, **options)

        async def order(number: int, txn: zkv.AsyncTransaction) -> None:
            key = f"product{number}"
            txn.put(key, await txn.get(key) or "sold")
            await orders.within(txn).insert_one({"_id": number})
            await mail.put(number, txn=txn)
            if number in outdated:
                outdated.remove(number)
                with zkv.outside_transaction():
                    await client.put(key, "changed")

        async def call(number: int) -> None:
            await pass_time(number * 0.07)
            await transact(partial(ask, number), partial(order, number), 30)

        await asyncio.gather(*map(call, range(CALLERS)))
        assert await orders.count_documents({}) == (await mail.counts()).ready == CALLERS + 1

    with closing(CountedCluster(("redis",), HostLink(40))) as cluster:
        cluster.run(place_orders(cluster.client))
    assert commits == {number: 1 + (number < repeated) for number in range(CALLERS)}


@pytest.mark.parametrize("callers", [1, 32])
def test_order_of_an_app_is_one_request_and_at_most_one_entry(callers: int) -> None:
    requests: list[type] = []

    def entries() -> int:
        return sum(one.replica.log.last_index for one in cluster.nodes[0].node.host.hosted.values())

    async def place_orders(client: zkv.AsyncClient) -> None:
        app = client.app("shop")
        orders, mail = app.collection("orders"), app.queue("mail")

        @app.memoize(ttl_s=600, name="page")
        async def page() -> str:
            return "orders"

        def ask(request: Request[object], **options):
            requests.append(type(request))
            return client.ask(request, **options)

        async def order(txn: zkv.AsyncTransaction) -> None:
            await orders.within(txn).insert_one({})
            await mail.within(txn).put("receipt")
            page.within(txn).invalidate()

        ask.client = client
        await orders.insert_one({})
        await app.transact(order)
        await page()
        await pass_time(0.3)
        before = entries()
        for _ in range(10):
            await asyncio.gather(*[transact(ask, order, 30) for _ in range(callers)])
        assert requests == [CommitRequest] * 10 * callers
        assert entries() - before <= 10 * callers
        assert (await mail.counts()).ready == 10 * callers + 1

    with closing(CountedCluster(("redis",))) as cluster:
        cluster.run(place_orders(cluster.client))


def test_first_orders_that_all_create_the_collection_are_repeated_side_by_side() -> None:
    async def first_orders(name: str, callers: int) -> float:
        app, loop = cluster.client.app(name), asyncio.get_running_loop()
        orders, mail = app.collection("orders"), app.queue("mail")

        async def order(txn: zkv.AsyncTransaction) -> None:
            await orders.within(txn).insert_one({})
            await mail.within(txn).put("receipt")

        await mail.counts()
        began = loop.time()
        await asyncio.gather(*[app.transact(order, timeout_s=120) for _ in range(callers)])
        taken = loop.time() - began
        assert await orders.count_documents({}) == callers
        return taken

    async def compare() -> None:
        few, many = await first_orders("few", 3), await first_orders("many", 40)
        assert many < 2 * few

    with closing(CountedCluster(("redis",), HostLink(40))) as cluster:
        cluster.run(compare())


@pytest.mark.parametrize("border", [b".shop.r", b"0"])
def test_orders_of_a_split_app_do_not_exclude_each_other(border: bytes) -> None:
    attempts = Counter()

    async def place_orders(client: zkv.AsyncClient) -> None:
        app = client.app("shop")
        orders, mail = app.collection("orders"), app.queue("mail")

        @app.memoize(ttl_s=600, name="page")
        async def page(number: int) -> None: ...

        async def order(number: int, txn: zkv.AsyncTransaction) -> None:
            attempts[number] += 1
            await orders.within(txn).insert_one({})
            await mail.within(txn).put("receipt")
            page.within(txn).invalidate(number)

        await orders.insert_one({})
        await client.split_table("documents", apps.digits_of("shop") + border)
        await pass_time(5)
        now = asyncio.get_running_loop().time
        began = now()
        await app.transact(partial(order, 0))
        alone = now() - began
        await asyncio.gather(*[app.transact(partial(order, number), timeout_s=60) for number in range(1, CALLERS)])
        assert now() - began < 3 * alone

    with closing(CountedCluster(("redis",), HostLink(40))) as cluster:
        cluster.run(place_orders(cluster.client))
    assert attempts == dict.fromkeys(range(CALLERS), 1)
