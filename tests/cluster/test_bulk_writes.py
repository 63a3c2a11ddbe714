"""`bulk_write` in an app: with asyncio, in tenants and in transactions."""

import asyncio
from contextlib import suppress
from dataclasses import dataclass
from typing import Any

import pytest
from pymongo import DeleteOne, InsertOne, UpdateOne

import zkv

pytestmark = pytest.mark.cluster
UNIQUE = [zkv.Index("name", unique=True)]


@dataclass
class Item:
    id: int
    name: str


def inserts(model: Any, names: str) -> list[Any]:
    return [InsertOne(model(id, name) if model else {"_id": id, "name": name}) for id, name in enumerate(names)]


@pytest.mark.parametrize("model", [Item, None])
def test_each_tenant_has_its_documents_and_indexes(zkv_client: zkv.Client, model: Any) -> None:
    app = zkv_client.app("shop")
    items = app.aio.collection("items", model, indexes=UNIQUE, per_tenant=True)

    async def fill() -> None:
        for tenant, names in ("acme", "abac"), ("zeta", "aa"):
            await app.aio.tenants.create(tenant)
            with app.tenant(tenant):
                with pytest.raises(zkv.BulkWriteError) as caught:
                    await items.bulk_write([*inserts(model, names), DeleteOne({"name": "b"})], ordered=False)
                assert [*caught.value.errors] == [names.rindex("a")]
                assert await items.distinct("name") == sorted(set(names) - {"b"})
        await app.aio.client.close()

    asyncio.run(fill())


@pytest.mark.parametrize("model", [Item, None])
def test_bulk_commits_with_its_transaction(zkv_client: zkv.Client, model: Any) -> None:
    app = zkv_client.app("shop")
    items = app.collection("items", model, indexes=UNIQUE, per_tenant=True)
    renames = [UpdateOne({"name": old}, {"$set": {"name": new}}) for old, new in ("ac", "ba", "cb")]

    def write(txn: zkv.Transaction, names: str, ordered: bool) -> None:
        with suppress(zkv.BulkWriteError):
            items.within(txn).bulk_write([*inserts(model, names), *renames], ordered=ordered)

    app.tenants.create("acme")
    with app.tenant("acme"):
        with pytest.raises(zkv.InvalidRequest):  # the bulk has stopped halfway
            app.transact(lambda txn: write(txn, "aba", True))
        with pytest.raises(zkv.BulkWriteError, match="or all of them if this error has ended a transaction") as caught:
            app.transact(lambda txn: items.within(txn).bulk_write(inserts(model, "aba")))
        assert (caught.value.result.inserted_count, items.count_documents({})) == (2, 0)
        app.transact(lambda txn: write(txn, "aba", False))
        assert [items.count_documents({"_id": id, "name": name}) for id, name in enumerate("ba")] == [1, 1]
