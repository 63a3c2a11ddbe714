"""Drivers reach a tenant as the database APP:NAME, with the right on its app."""

from typing import Any

import pytest
from bson import Int64

from tests.documents.store.tenant_shop import TenantShop
from tests.gateway.mongo.secured import SESSION, Secured
from zkv.core.access.rules import Right
from zkv.core.formats import tenants
from zkv.documents.errors import Code

ACME = {"$db": "billing:acme"}
COMMANDS = [
    {"find": "invoices"},
    {"find": "invoices", "filter": {"_id": 1}},
    {"count": "invoices"},
    {"aggregate": "invoices", "pipeline": [], "cursor": {}},
    {"insert": "invoices", "documents": [{}]},
    {"insert": "invoices", "documents": [{}], "lsid": SESSION, "txnNumber": Int64(1)},
    {"delete": "absent", "deletes": [{"q": {}, "limit": 1}], "lsid": SESSION, "txnNumber": Int64(1)},
    {"update": "invoices", "updates": [{"q": {"_id": 1}, "u": {"paid": True}}]},
    {"createIndexes": "invoices", "indexes": [{"key": {"paid": 1}, "name": "paid"}]},
    {"listIndexes": "invoices"},
    {"collStats": "invoices"},
    {"dbStats": 1},
    {"drop": "invoices"},
    {"dropDatabase": 1},
]


@pytest.fixture
def shop(secured: Secured) -> TenantShop:
    shop = TenantShop(secured.memory)
    secured.insert("billing:acme.invoices", {"_id": 1, "plan": 7})
    secured.grant("owner", (Right.ADMIN, "documents.billing.*"))
    return shop


@pytest.mark.parametrize("command", COMMANDS, ids=lambda command: next(iter(command)))
def test_a_command_needs_the_tenant_and_the_right_on_all_of_its_app(
    secured: Secured, shop: TenantShop, command: dict[str, Any]
) -> None:
    near = ("documents.billing.invoices", "documents.billing.i*", "documents.*.invoices", "documents.*acme*")
    secured.grant("other", *[(Right.ADMIN, pattern) for pattern in (*near, "documents.billing2.*")])
    for database in (ACME, {"$db": "billing:absent"}):
        assert secured.run("other", command | database)["code"] == Code.Unauthorized
    assert secured.ok("other", {"listCollections": 1} | ACME)["cursor"]["firstBatch"] == []
    secured.ok("owner", command | ACME)
    shop.drop("acme")
    reply = secured.run("owner", command | ACME | ({"txnNumber": Int64(2)} if "txnNumber" in command else {}))
    assert (reply["code"], reply["codeName"]) == (Code.NoSuchTenant, "NoSuchTenant")
    assert "app billing has no tenant 'acme'" in reply["errmsg"]


def test_the_list_of_databases_has_the_tenants_that_the_user_may_read(secured: Secured, shop: TenantShop) -> None:
    def names(user: str, **fields: Any) -> list[tuple[str, bool]]:
        listed = secured.ok(user, {"listDatabases": 1, "$db": "admin", **fields})["databases"]
        return [(one["name"], one["empty"]) for one in listed]

    shop.create("acme.com")
    secured.insert("billing:acme%2Ecom.invoices", {"_id": 1})
    secured.grant("other", (Right.READ, "documents.billing.invoices"))
    assert names("owner") == [("billing:acme", False), ("billing~:acme~2Ecom", False)]
    assert names("owner", tenants=False) == names("other") == []


def test_the_drop_of_the_database_leaves_the_tenant(secured: Secured, shop: TenantShop) -> None:
    assert secured.ok("owner", {"dropDatabase": 1} | ACME)["dropped"] == "billing:acme"
    assert secured.ok("owner", {"listCollections": 1} | ACME)["cursor"]["firstBatch"] == []
    secured.insert("billing:acme.invoices", {"_id": 2})


def test_a_retried_write_takes_effect_once_across_the_drop_of_its_collection(
    secured: Secured, shop: TenantShop
) -> None:
    insert = {"insert": "invoices", "documents": [{"_id": 2}], "lsid": SESSION, "txnNumber": Int64(1)} | ACME
    secured.ok("owner", insert)
    assert secured.ok("owner", insert, gateway=1)["n"] == 1
    secured.ok("owner", {"drop": "invoices"} | ACME)
    assert secured.ok("owner", insert, gateway=1)["n"] == 1
    assert secured.documents("billing:acme.invoices") == []


def test_a_warm_transaction_commits_in_the_partition_and_fails_after_a_drop(secured: Secured, shop: TenantShop) -> None:
    def insert(number: int) -> dict[str, Any]:
        fields = {"lsid": SESSION, "txnNumber": Int64(number), "autocommit": False}
        secured.ok("owner", {"insert": "invoices", "documents": [{}], "startTransaction": True} | fields | ACME)
        return {"commitTransaction": 1, "$db": "admin"} | fields

    secured.ok("owner", insert(1))
    secured.memory.writes.clear()
    secured.ok("owner", insert(2))
    [batch] = secured.memory.writes
    assert {one.key[:4] for one in batch} == {tenants.row_key("billing", "acme")[:4]}
    commit = insert(3)
    shop.drop("acme")
    assert secured.run("owner", commit)["code"] == Code.WriteConflict


def test_a_cursor_stays_with_its_tenant(secured: Secured, shop: TenantShop) -> None:
    secured.insert("billing:acme.invoices", *[{"_id": number} for number in range(2, 500)])
    cursor = secured.ok("owner", {"find": "invoices", "batchSize": 1} | ACME)["cursor"]["id"]
    shop.drop("acme")
    shop.create("acme")
    secured.insert("billing:acme.invoices", {"_id": 5_000})
    assert secured.run("owner", {"getMore": cursor, "collection": "invoices"} | ACME)["code"] == Code.NoSuchTenant


def test_the_longest_name_of_a_tenant_is_a_database(secured: Secured, shop: TenantShop) -> None:
    name = "." * 255
    shop.create(name)
    secured.insert(f"{tenants.database_of('billing', name)}.invoices", {"_id": 1})
    assert secured.run("admin", {"find": "invoices", "$db": "billing:" + "x" * 256})["code"] == Code.InvalidNamespace
