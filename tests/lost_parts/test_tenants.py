"""After a loss, no document of a tenant is destroyed, shown to another tenant, or brought back after a drop."""

from datetime import datetime
from itertools import count

import bson
import pytest

from tests.documents.store.stepping import Running
from tests.documents.store.tenant_shop import APP, INVOICES, TenantShop, invoices_of
from tests.lost_parts.ranges import table_named
from zkv.core.formats import tenants, upkeep
from zkv.core.shardmap.partitioner import after_prefix
from zkv.documents.store.layout import keys as k
from zkv.documents.store.operations.tenant_upkeep import expire_due
from zkv.lost_parts.definitions import LOST_AND_FOUND
from zkv.lost_parts.losses import Loss, has_key
from zkv.lost_parts.tables import repair_table

PARTITION = tenants.partition_of(APP, "acme")
NEIGHBOUR = next(f"b{n}" for n in count() if tenants.partition_of(APP, f"b{n}") == PARTITION)
ROW, NAMES = tenants.row_key(APP, "acme"), k.name_key(INVOICES.database, "")
OWN = [{"_id": 1, "tenant": "acme"}]


@pytest.fixture
def shop() -> TenantShop:
    shop = TenantShop()
    shop.create(NEIGHBOUR)
    for name in ("acme", NEIGHBOUR):
        indexes = [{"key": {"tenant": 1}, "unique": True}, {"key": {"at": 1}, "expireAfterSeconds": 1}]
        shop.run(shop.client.create_indexes(invoices_of(name), indexes))
        shop.run(shop.client.insert(invoices_of(name), [{"_id": 1, "tenant": name}]))
    return shop


def lose(shop: TenantShop, *prefixes: bytes) -> list[Loss]:
    losses = [Loss(1, prefix, after_prefix(prefix)) for prefix in prefixes]
    for key in [key for key in shop.memory.keys if has_key(losses, key)]:
        shop.memory.store(key, None)
    return losses


def repair(shop: TenantShop, losses: list[Loss]) -> list[str]:
    said: list[str] = []
    shop.run(repair_table(table_named(k.TABLE), losses, shop.environment, said.append))
    assert content(shop, invoices_of(NEIGHBOUR).database) == {"invoices": [{"_id": 1, "tenant": NEIGHBOUR}]}
    return said


def content(shop: TenantShop, database: str) -> dict[str, list]:
    client = shop.new_client()
    names = [one.namespace for one in shop.run(client.collections(database))]
    assert all(shop.run(client.validate(one))["errors"] == [] for one in names)
    return {one.collection: shop.all(client, one) for one in names}


def id_of_invoices(shop: TenantShop) -> bytes:
    return bson.decode(shop.memory.rows[k.name_key(*INVOICES)][1])["id"]


@pytest.mark.parametrize("kind", [k.INDEXES, k.COUNT, k.UNIQUE_ENTRY])
def test_rows_that_follow_from_documents_are_written_again(shop: TenantShop, kind: bytes) -> None:
    assert repair(shop, lose(shop, id_of_invoices(shop) + k.SLASH + kind))
    assert content(shop, INVOICES.database) == {"invoices": OWN}


def test_lost_tenant_row_follows_from_a_name(shop: TenantShop) -> None:
    assert "holds its jobs" in repair(shop, lose(shop, ROW))[0]
    assert content(shop, INVOICES.database) == {"invoices": OWN}


def test_collection_without_a_name_stays_in_its_tenant(shop: TenantShop) -> None:
    digits = id_of_invoices(shop)[-16:].decode()
    repair(shop, lose(shop, NAMES))
    assert (content(shop, INVOICES.database), content(shop, LOST_AND_FOUND)) == ({f"lost+found.{digits}": OWN}, {})


@pytest.mark.parametrize("lost", [(ROW,), (ROW, NAMES)])
def test_newer_tenant_of_the_name_gets_nothing(shop: TenantShop, lost: tuple[bytes, ...]) -> None:
    old, losses = id_of_invoices(shop).decode(), lose(shop, *lost)
    shop.create("acme")
    repair(shop, losses)
    assert (content(shop, INVOICES.database), content(shop, LOST_AND_FOUND)) == ({}, {old: OWN})


def test_lost_catalogue_brings_no_dropped_tenant_back_and_stops_no_upkeep(shop: TenantShop) -> None:
    shop.drop("acme")
    assert repair(shop, lose(shop, k.CATALOGUE, upkeep.prefix(PARTITION, upkeep.EXPIRY))) == []
    assert (content(shop, LOST_AND_FOUND), ROW in shop.memory.rows) == ({}, False)
    assert upkeep.app_key(APP) in shop.memory.rows
    assert sum(key.startswith(upkeep.prefix(PARTITION, upkeep.EXPIRY)) for key in shop.memory.keys) == 1


def test_duplicate_stays_in_its_tenant(shop: TenantShop) -> None:
    losses, second = lose(shop, id_of_invoices(shop) + k.SLASH + k.UNIQUE_ENTRY), {"_id": 2, "tenant": "acme"}
    shop.run(shop.client.insert(INVOICES, [second]))
    repair(shop, losses)
    expected = {"invoices": [second], f"lost+found.{id_of_invoices(shop)[-16:].decode()}.duplicates1": OWN}
    assert (content(shop, INVOICES.database), content(shop, LOST_AND_FOUND)) == (expected, {})


def test_document_expires_whose_entry_returns_after_a_round_of_upkeep(shop: TenantShop) -> None:
    shop.run(shop.client.insert(INVOICES, [{"_id": 2, "at": datetime(1970, 1, 1)}]))
    losses = lose(shop, id_of_invoices(shop) + k.SLASH + k.ENTRY)
    repairing = Running(shop, repair_table(table_named(k.TABLE), losses, shop.environment, lambda _: None))
    while not repairing.advance(1).is_done:
        shop.run(expire_due(shop.client._state, [PARTITION]))
    assert content(shop, INVOICES.database) == {"invoices": OWN}
