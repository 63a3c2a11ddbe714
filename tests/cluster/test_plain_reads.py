"""A transaction does not commit after its code has read, without `within(txn)`, what it writes."""

import asyncio
import inspect
from collections.abc import Callable
from dataclasses import dataclass
from typing import Any

import pytest

import zkv
from zkv.testing import Cluster, run_jobs

pytestmark = pytest.mark.cluster
ADA, DEPOSIT = {"_id": "ada"}, {"$inc": {"money": 1}}


@dataclass
class Account:
    id: str
    money: int = 0


def refused(name: str) -> Any:
    return pytest.raises(zkv.InvalidRequest, match=rf"writes the {name}, .*within\(txn\).*outside_transaction")


async def consumed(result: Any) -> Any:
    """Wait for the result of either kind of client, and read a cursor or scan to its end."""
    if hasattr(result, "__aiter__"):
        return [one async for one in result]
    if inspect.isawaitable(result):
        return await result
    return list(result) if hasattr(result, "__next__") else result


def run(app: Any, main: Callable[[], Any]) -> None:
    async def closing() -> None:
        await main()
        await app.aio.client.close()

    asyncio.run(closing())


@pytest.mark.parametrize("form", ["blocking", "aio"])
@pytest.mark.parametrize("model", [None, Account])
@pytest.mark.parametrize("per_tenant", [False, True])
def test_each_read_of_a_collection(zkv_client: zkv.Client, form: str, model: Any, *, per_tenant: bool) -> None:
    app = zkv_client.app("bank")
    models, by_id = ((), ADA) if model is None else ((model,), {"id": "ada"})
    accounts = getattr(app, form).collection("accounts", *models, per_tenant=per_tenant)
    written = app.aio.collection("accounts", *models, per_tenant=per_tenant)
    others = getattr(app, form).collection("others", per_tenant=per_tenant)

    async def main() -> None:
        await written.insert_one(ADA if model is None else Account("ada"))
        await consumed(others.insert_one({}))
        unread = accounts.find()
        reads = [
            lambda: accounts.find_one(by_id),
            lambda: accounts.find_one(by_id),  # the collection is now cached
            lambda: accounts.find_one({"money": 7}),
            lambda: unread,
            lambda: accounts.find().page(1),
            lambda: accounts.count_documents({}),
            lambda: accounts.distinct("money"),
            lambda: accounts.aggregate([{"$count": "all"}]),
            lambda: others.aggregate([{"$lookup": {"from": "accounts", "pipeline": [], "as": "all"}}]),
            lambda: others.aggregate([{"$unionWith": "accounts"}]),
        ]
        for read in reads:
            with refused(r"collection bank\S*\.accounts"):
                async with app.aio.client.transaction() as txn:
                    await written.within(txn).update_one(by_id, DEPOSIT)
                    await consumed(read())
        assert await written.count_documents({"money": 1}) == 0

    app.tenants.create("acme")
    with app.tenant("acme"):
        run(app, main)


@pytest.mark.parametrize("form", ["blocking", "aio"])
def test_each_read_of_a_table(zkv_client: zkv.Client, form: str) -> None:
    app = zkv_client.app("bank")
    zkv_client.put("ada", "30")

    async def main() -> None:
        client: Any = zkv.LazyClient(cache=2**20) if form == "blocking" else zkv.AsyncLazyClient(cache=2**20)
        table, snapshot = client.table("default", codec="text"), client.snapshot("default")
        await consumed(snapshot.__enter__() if form == "blocking" else snapshot.__aenter__())
        while not client.cache_statistics().hits:
            await consumed(client.get("ada"))
        reads = [
            *(lambda: client.get("ada"), lambda: client.get_entry("ada"), lambda: client.mget(["ada"])),
            *(lambda: table.get("ada"), lambda: client.get("absent", r="any"), client.scan, table.scan),
            *(lambda: client.open("ada"), snapshot.scan, lambda: client.watch(timeout_s=0.001)),
            lambda: zkv_client.pipeline().get("ada").result(),
        ]
        for read in reads:
            with refused("table default"), zkv_client.transaction() as txn:
                await consumed(read())
                txn.put("ada", "0")
        await consumed(client.close())

    run(app, main)
    assert zkv_client.get("ada") == b"30"


def test_function_job_and_explicit_commit(zkv_client: zkv.Client) -> None:
    app = zkv_client.app("bank")
    accounts = app.collection("accounts")

    def open_account(txn: zkv.Transaction) -> None:
        if accounts.find_one(ADA) is None:  # the collection does not exist yet
            accounts.within(txn).insert_one(ADA)

    async def awaited(txn: zkv.AsyncTransaction) -> None:
        await asyncio.to_thread(accounts.find_one, ADA)
        await app.aio.collection("accounts").within(txn).insert_one(ADA)

    with refused("collection bank.accounts") as caught:
        app.transact(open_account)
    assert caught.value.effect == "none"
    with zkv_client.transaction() as txn:
        open_account(txn)
        with refused("collection bank.accounts"):
            txn.commit()
    for function in open_account, awaited:
        app.task(function, max_attempts=1).enqueue()
        with refused("collection bank.accounts"):
            run_jobs(app)
    assert accounts.count_documents({}) == 0


def test_other_reads_are_allowed(zkv_client: zkv.Client) -> None:
    app = zkv_client.app("bank")
    accounts, rates = app.collection("accounts", Account, indexes=["money"], per_tenant=True), app.collection("rates")
    task, early = app.task(print, name="print"), {}

    @app.memoize(ttl_s=600, name="total", per_tenant=True)
    def total() -> int:
        return accounts.count_documents({}) + len(app.transact(lambda txn: accounts.within(txn).find().to_list()))

    @zkv_client.table("default", codec="json").memoize(ttl_s=600, name="greeting")
    def greeting() -> bool:
        return zkv_client.get("greeting") is None

    def function(txn: zkv.Transaction) -> None:
        rates.find_one({"_id": "EUR"})
        rates.within(txn).find_one({"_id": "USD"})
        accounts.ensure_indexes()
        accounts.raw.index_information()
        with app.tenant("other"):
            accounts.find_one({"id": "ada"})
        with zkv.outside_transaction():
            accounts.find_one({"id": "ada"})
        with zkv_client.lock("lock"), zkv_client.lease() as lease:
            lease.put("member", "1")
        assert (total(), total(), greeting(), greeting()) == (0, 0, True, True)
        early["job"].status()
        early["unread"] = accounts.find()
        accounts.within(txn).insert_one(Account("ada"))
        task.within(txn).enqueue()
        txn.put("row", "1")

    rates.insert_one({"_id": "EUR"})
    rates.find_one({"_id": "EUR"})
    early["job"] = task.enqueue()
    for name in "acme", "other":
        app.tenants.create(name)
    with app.tenant("acme"):
        app.transact(function)
    assert early["unread"].to_list() == [Account("ada")]


def test_condition_and_rollback_are_no_writes(zkv_client: zkv.Client) -> None:
    zkv_client.put("ada", "30")
    with zkv_client.transaction() as txn:
        txn.check("ada", version=zkv_client.get_entry("ada").version)
    with zkv_client.transaction() as txn:
        txn.put("ada", zkv_client.get("ada") + b"0")
        txn.cancel()
    assert zkv_client.get("ada") == b"30"


@pytest.mark.slow
def test_same_name_in_another_cluster(zkv_client: zkv.Client) -> None:
    with Cluster(nodes=1) as cluster, cluster.client() as other:
        other.documents("bank").accounts.insert_one(ADA)
        with zkv_client.transaction() as txn:
            txn.put("ada", other.get("ada") or "0")
            zkv_client.documents("bank").accounts.within(txn).insert_many(other.documents("bank").accounts.find())
    assert zkv_client.documents("bank").accounts.find_one() == ADA
