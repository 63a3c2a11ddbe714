"""Transactions of the Python document API that other writes interfere with, on real processes (rule 74)."""

import asyncio

import pytest

import zkv
from tests.documents.store.two_moments import PAIRS, check_attempts
from zkv.testing import Cluster

pytestmark = pytest.mark.cluster


def test_tasks_that_buy_from_one_document_need_few_attempts(zkv_cluster: Cluster) -> None:
    attempts = []

    async def buy(shop: zkv.AsyncDatabase) -> None:
        attempts.append(shop)
        stock = (await shop.products.find_one({"_id": 1}))["stock"]
        await shop.products.update_one({"_id": 1}, {"$set": {"stock": stock - 1}})

    async def main() -> int:
        async with await zkv.connect_async(zkv_cluster.address) as client:
            shop = client.documents("buyers")
            await shop.products.insert_one({"_id": 1, "stock": 16})
            await asyncio.gather(*[shop.transact(buy, timeout_s=60) for _ in range(16)])
            return (await shop.products.find_one({"_id": 1}))["stock"]

    assert asyncio.run(main()) == 0
    assert len(attempts) <= 4 * 16


@pytest.mark.slow
def test_contention_ends_as_conflict_that_names_the_document(zkv_cluster: Cluster) -> None:
    def buy(own: zkv.Database) -> None:
        own.products.update_one({"_id": "ink"}, {"$inc": {"stock": -1}})
        with zkv.outside_transaction():
            shop.products.update_one({"_id": "ink"}, {"$inc": {"views": 1}})

    with zkv_cluster.client() as client:
        shop = client.documents("starving")
        shop.products.insert_one({"_id": "ink", "stock": 1})
        with pytest.raises(zkv.Conflict, match=r'\{ _id: "ink" \} of starving.products') as raised:
            shop.transact(buy, timeout_s=0.5)
        assert (raised.value.code, raised.value.effect) == (112, "none")
        assert shop.products.find_one()["stock"] == 1


@pytest.mark.release
def test_rows_and_documents_wait_in_one_line(zkv_cluster: Cluster) -> None:
    attempts = []

    async def main() -> None:
        async def buy(txn: zkv.AsyncTransaction) -> None:
            attempts.append(txn)
            txn.put("sold", str(int(await txn.get("sold") or 0) + 1))
            await products.within(txn).update_one({"_id": 1}, {"$inc": {"stock": -1}})
            await mail.put("sold", txn=txn)

        async with await zkv.connect_async(zkv_cluster.address) as client:
            products, mail = client.documents("joined").products, client.queue("joined")
            await products.insert_one({"_id": 1, "stock": 16})
            await asyncio.gather(*[client.transact(buy, timeout_s=60) for _ in range(16)])
            assert (await products.distinct("stock"), await client.get("sold")) == ([0], b"16")
            assert (await mail.counts()).ready == 16

    asyncio.run(main())
    assert len(attempts) <= 6 * 16


@pytest.mark.slow
@pytest.mark.parametrize("cache", [0, 1_000_000])
def test_no_attempt_of_an_app_sees_two_moments(zkv_cluster: Cluster, cache: int) -> None:
    with zkv.connect(zkv_cluster.address, timeout_s=60, cache=cache) as client:
        app = client.app(f"moments{cache}")
        for number, names in enumerate(PAIRS):
            check_attempts(app.transact, app.collection(f"users{number}"), names)
