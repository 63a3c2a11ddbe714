"""The collections of a tenant are those of a database, which exists only with its tenant row (rule 101)."""

import pytest

from tests.documents.store.tenant_shop import APP, INVOICES, TenantShop, invoices_of
from zkv.core.formats import tenants, upkeep
from zkv.errors import NoSuchTenant


def test_all_rows_of_a_tenant_lie_in_its_partition() -> None:
    shop = TenantShop()
    shop.run(shop.client.create_indexes(INVOICES, [{"key": {"number": 1}, "name": "number", "unique": True}]))
    shop.run(shop.client.insert(INVOICES, [{"_id": 1, "number": 7}]))
    assert shop.all(shop.new_client(), filter={"number": 7}) == [{"_id": 1, "number": 7}]
    keys = set(shop.memory.keys) - {upkeep.app_key(APP)}
    assert {tenants.apps.partition_of(key) for key in keys} == {tenants.partition_of(APP, "acme")}


def test_a_tenant_without_the_collection_reads_as_empty_and_a_missing_one_raises() -> None:
    shop = TenantShop()
    assert shop.all(shop.client) == []
    with pytest.raises(NoSuchTenant):
        shop.all(shop.client, invoices_of("other"))
    with pytest.raises(NoSuchTenant):
        shop.run(shop.client.insert(invoices_of("other"), [{"_id": 1}]))


def test_a_bound_use_never_reaches_the_next_tenant_of_its_name() -> None:
    shop = TenantShop()
    shop.run(shop.client.insert(INVOICES, [{"_id": 1}]))
    _, late = shop.block()
    assert shop.all(late) == [{"_id": 1}]
    shop.drop("acme")
    shop.create("acme")
    shop.run(shop.block()[1].insert(INVOICES, [{"_id": 2}]))
    with pytest.raises(NoSuchTenant):
        shop.run(late.insert(INVOICES, [{"_id": 3}]))
    assert shop.all(shop.client) == [{"_id": 2}]
