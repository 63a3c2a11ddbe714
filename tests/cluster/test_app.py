"""Apps on a real cluster."""

import asyncio
import multiprocessing
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass

import pytest

import zkv
from zkv.testing import Cluster

pytestmark = pytest.mark.cluster


@dataclass
class Page:
    orders: int


@pytest.fixture(scope="module")
def node():
    with Cluster(nodes=1) as cluster:
        yield cluster


@pytest.fixture
def client(node):
    with node.client(timeout_s=30) as connected:
        yield connected


class Shop:
    def __init__(self, app):
        self.app, self.orders, self.mail = app, app.collection("orders"), app.queue("mail", codec=int)

        @app.memoize(ttl_s=600, name="page")
        def page(user: "Unknown") -> "Page":  # noqa: F821  only the result's type is evaluated
            return Page(self.orders.count_documents({"user": user}))

        self.page = page

    def order(self, number):
        def place(txn):
            self.orders.within(txn).insert_one({"_id": number, "user": "ada"})
            self.mail.put(number, txn=txn)
            self.page.within(txn).invalidate("ada")

        self.app.transact(place, timeout_s=60)


@pytest.mark.parametrize("first", ["result", "invalidation", "job", "orders"])
def test_each_first_use_creates_what_the_app_lacks(node, client, first):
    if "documents" in client.tables():
        client.drop_table("documents")
    shop = Shop(zkv.App("shop", node.address, timeout_s=30))
    if first == "result":
        assert shop.page("ada") == Page(0)
    elif first == "invalidation":
        shop.app.transact(lambda txn: shop.page.within(txn).invalidate("ada"))
    elif first == "job":
        assert shop.mail.claim(timeout_s=0) is None
    with ThreadPoolExecutor(8) as threads:
        list(threads.map(shop.order, range(8)))
    assert (shop.page("ada"), shop.mail.counts().ready) == (Page(8), 8)
    assert client.documents("shop").orders.count_documents({}) == 8
    assert sorted(client.tables()) == ["default", "documents"]


def test_apps_share_nothing_and_results_stay_until_invalidated(client):
    one, other = Shop(client.app("one")), Shop(client.app("other"))
    one.order(1)
    assert (one.page("ada"), other.page("ada"), other.mail.counts().ready) == (Page(1), Page(0), 0)
    one.orders.delete_one({})
    assert one.page("ada") == Page(1)
    one.page.invalidate("ada")
    assert one.page("ada") == Page(0)


def test_an_app_works_in_a_forked_child_and_after_close(node):
    shop = Shop(zkv.App("forked", node.address, timeout_s=30))
    shop.order(1)
    child = multiprocessing.get_context("fork").Process(target=shop.order, args=(2,))
    child.start()
    child.join()
    shop.app.client.close()
    assert [shop.mail.claim().value for _ in range(2)] == [1, 2]


def test_an_async_app_works_in_one_event_loop_after_another(node):
    app = zkv.AsyncApp("loops", node.address, timeout_s=30)
    orders, mail = app.collection("orders"), app.queue("mail")

    @app.memoize(ttl_s=600, name="page")
    async def page():
        return await orders.count_documents({})

    async def place(txn):
        await orders.within(txn).insert_one({})
        await mail.put("receipt", txn=txn)
        page.within(txn).invalidate()

    async def main():
        before, _ = await asyncio.gather(page(), orders.find_one())
        await app.transact(place)
        return before, await page(), (await mail.counts()).ready

    assert [asyncio.run(main()) for _ in range(2)] == [(0, 1, 1), (1, 2, 2)]


def test_an_app_waits_for_a_cluster_that_is_starting(node):
    names = node.running()
    for name in names:
        node.kill(name)
    shop = Shop(zkv.App("early", node.address, timeout_s=1, wait_s=120))
    with ThreadPoolExecutor() as threads:
        order = threads.submit(shop.order, 1)
        with pytest.raises(zkv.Unavailable) as refused:
            zkv.App("early", node.address, timeout_s=1, wait_s=1.5).queue("mail").put(2)
        node.start(*names)
        order.result()
    assert (refused.value.effect, shop.mail.counts().ready) == ("none", 1)


@pytest.mark.parametrize("name", ["", "a.b", "a/b", "shop\n", "é", "x" * 64, None])
def test_a_wrong_name_is_refused_at_once(name):
    with pytest.raises(zkv.InvalidRequest, match="name of an app"):
        zkv.App(name)


def test_a_result_type_that_cannot_be_stored_is_refused_at_once():
    def page() -> Shop: ...

    with pytest.raises(zkv.InvalidRequest, match="give memoize a `codec`"):
        zkv.App("shop").memoize(ttl_s=1)(page)


def test_a_running_app_creates_its_dropped_table_again(client):
    shop = Shop(client.app("dropped"))
    shop.order(1)
    for use in (
        lambda: shop.page("ada"),
        lambda: shop.mail.put(1),
        lambda: client.transact(lambda txn: shop.mail.put(1, txn=txn)),
        lambda: client.transact(lambda txn: Shop(client.app("unused")).page.within(txn).invalidate("ada")),
    ):
        client.drop_table("documents")
        assert "documents" not in client.tables()
        use()
        assert "documents" in client.tables()


def test_a_running_async_app_creates_its_dropped_table_again(node):
    app = zkv.AsyncApp("dropped", node.address, timeout_s=30)
    mail = app.queue("mail")

    @app.memoize(ttl_s=600, name="page")
    async def page():
        return 1

    async def invalidate(txn):
        page.within(txn).invalidate()

    async def main():
        await mail.put(1)
        for use in (page, mail.counts, lambda: app.client.transact(invalidate)):
            await app.client.drop_table("documents")
            assert "documents" not in await app.client.tables()
            await use()
            assert "documents" in await app.client.tables()

    asyncio.run(main())
