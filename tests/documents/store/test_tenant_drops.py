"""One commit drops a tenant, and leaves a mark by which its space returns (rule 105)."""

from collections.abc import Callable
from contextlib import suppress
from datetime import datetime
from typing import Any

import pytest

from tests.documents.store.stepping import Running, at_each_step
from tests.documents.store.tenant_shop import APP, INVOICES, TenantShop, invoices_of
from zkv import limits
from zkv.core.apps.tenants.tenant import Tenant
from zkv.core.formats import tenants, upkeep
from zkv.core.shard.atomic_batch import PutWithTtl
from zkv.core.shard.commands import Delete, Put
from zkv.documents.store.layout import limits as store_limits
from zkv.documents.store.layout import requests
from zkv.documents.store.layout.requests import Steps
from zkv.documents.store.layout.retryable_writes import RetryId
from zkv.documents.store.operations import tenant_drops
from zkv.errors import NoSuchTenant, TooLarge

pytestmark = pytest.mark.rule(105)

ACME = Tenant(APP, "acme")
NOTES = INVOICES._replace(collection="notes")
NEIGHBOUR = next(name for name in map(str, range(1_000)) if tenants.partition_of(APP, name) == ACME.partition)
TTL = {"key": {"at": 1}, "name": "at", "expireAfterSeconds": 0}


def filled() -> TenantShop:
    shop = TenantShop()
    shop.create(NEIGHBOUR)
    for namespace in (INVOICES, invoices_of(NEIGHBOUR)):
        shop.run(shop.client.create_indexes(namespace, [TTL]))
        shop.run(shop.client.insert(namespace, [{"_id": n, "at": datetime(2100, 1, 1)} for n in range(5)]))
    return shop


def id_of(shop: TenantShop) -> str:
    return tenants.decode_record(shop.memory.rows[ACME.key][1]).id


def lasting_rows(shop: TenantShop, tenant_id: str) -> list[bytes]:
    """The rows without a TTL that have the id in their key or value."""
    rows = [(key, value) for key, (_, value) in shop.memory.rows.items() if not shop.memory.ttls.get(key)]
    return [key for key, value in rows if tenant_id.encode() in key + value]


def test_a_drop_deletes_all_rows_of_the_tenant_and_no_others() -> None:
    shop = filled()
    own = id_of(shop)
    shop.run(shop.client.insert(NOTES, [{}]))
    shop.run(shop.client._state.catalogue.drop(NOTES))
    shop.memory.ask(requests.write([Put(tenants.data_prefix(ACME.partition, own) + b"r.total/", b"7")]))
    others = {key: row for key, row in shop.memory.rows.items() if own.encode() not in key + row[1]}
    assert shop.run(tenant_drops.drop(ACME))
    assert lasting_rows(shop, own) == []
    assert others.items() <= shop.memory.rows.items()
    assert not shop.run(tenant_drops.drop(ACME))


def test_a_client_with_a_cached_collection_neither_reads_nor_writes_a_dropped_tenant() -> None:
    shop = filled()
    writer = shop.new_client()
    shop.run(writer.insert(INVOICES, [{"_id": "first"}]))
    shop.drop("acme")
    with pytest.raises(NoSuchTenant):
        shop.all(shop.client)
    with pytest.raises(NoSuchTenant):
        shop.run(writer.insert(INVOICES, [{"_id": "late"}]))
    shop.create("acme")
    assert shop.all(shop.client) == []


CHANGES: dict[str, Callable[[TenantShop], Steps[Any]]] = {
    "first write": lambda shop: shop.client.insert(NOTES, [{"_id": 1}]),
    "insert": lambda shop: shop.client.insert(INVOICES, [{"at": datetime(2200, 1, 1)}], retry=RetryId(b"session", 1)),
    "rename": lambda shop: shop.client.rename_collection(INVOICES, NOTES),
    "build": lambda shop: shop.client.create_indexes(INVOICES, [{"key": {"n": 1}, "name": "n"}]),
    "drop of an index": lambda shop: shop.client.drop_indexes(INVOICES, "at"),
    "drop": lambda shop: shop.client.drop_collection(INVOICES),
}


@pytest.mark.parametrize("change", CHANGES)
def test_a_change_at_any_step_of_a_drop_is_dropped_too(change: str) -> None:
    own = id_of(filled())
    for shop, dropping in at_each_step(filled, lambda _: tenant_drops.drop(ACME)):
        with suppress(NoSuchTenant):
            shop.run(CHANGES[change](shop))
        assert dropping.finish()
        assert lasting_rows(shop, own) == []


@pytest.mark.parametrize("change", CHANGES)
def test_a_change_that_a_drop_interrupts_leaves_no_row(change: str) -> None:
    own = id_of(filled())
    for shop, late in at_each_step(filled, CHANGES[change]):
        assert shop.run(tenant_drops.drop(ACME))
        with suppress(NoSuchTenant):
            late.finish()
        assert lasting_rows(shop, own) == []


def test_another_process_finishes_a_drop_that_has_stopped_at_any_step() -> None:
    own = id_of(filled())
    for shop, _ in at_each_step(filled, lambda _: tenant_drops.drop(ACME)):
        shop.run(tenant_drops.delete_remains(ACME.partition, own))
        if ACME.key in shop.memory.rows:
            assert len(shop.all(shop.new_client())) == 5
        else:
            assert lasting_rows(shop, own) == []


def test_a_slow_drop_spares_the_next_tenant_of_the_name() -> None:
    for shop, slow in at_each_step(filled, lambda _: tenant_drops.drop(ACME)):
        shop.run(tenant_drops.drop(ACME))
        shop.now_ms += 1
        shop.create("acme")
        shop.run(shop.client.insert(INVOICES, [{"_id": "new"}]))
        slow.finish()
        assert shop.all(shop.new_client()) == [{"_id": "new"}]


def test_a_repeated_write_does_not_run_again_in_the_next_tenant() -> None:
    shop, retry = filled(), RetryId(b"session", 1)
    shop.run(shop.client.insert(INVOICES, [{"_id": "old"}], retry=retry))
    shop.run(tenant_drops.drop(ACME))
    shop.create("acme")
    assert shop.run(shop.new_client().insert(INVOICES, [{"_id": "old"}], retry=retry)) == {"n": 1}
    assert shop.all(shop.client) == []


def test_the_rest_of_an_interrupted_write_does_not_run_in_the_next_tenant() -> None:
    shop, retry, documents = filled(), RetryId(b"session", 1), [{"_id": "first"}, {"_id": "second"}]
    shop.run(shop.client.insert(INVOICES, documents[:1], retry=retry))  # as if the attempt had ended here
    shop.run(tenant_drops.drop(ACME))
    shop.create("acme")
    reply = shop.run(shop.new_client().insert(INVOICES, documents, retry=retry))
    assert (reply["n"], [(one["index"], one["code"]) for one in reply["writeErrors"]]) == (1, [(1, 90001)])
    assert shop.all(shop.client) == []
    assert shop.run(shop.client.insert(INVOICES, documents, retry=RetryId(b"session", 2))) == {"n": 2}


def test_a_drop_leaves_the_rows_of_a_large_tenant_with_their_mark(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(store_limits, "TENANT_DROP_REQUESTS", 1)
    shop = filled()
    own = id_of(shop)
    assert shop.run(tenant_drops.drop(ACME))
    assert upkeep.garbage_key(ACME.partition, own) in lasting_rows(shop, own)


def test_a_tenant_with_too_many_collections_stays_whole_and_the_error_names_the_way_out(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    shop = filled()
    shop.run(shop.client.insert(NOTES, [{}]))
    monkeypatch.setattr(limits, "TRANSACTION_OPERATIONS_MAX", 7)
    with pytest.raises(TooLarge, match="first drop some collections"):
        shop.run(tenant_drops.drop(ACME))
    assert len(shop.all(shop.client)) == 5


def test_the_rows_of_a_restore_stay_while_it_has_its_lease() -> None:
    shop, new = filled(), "0123456789abcdef"
    mark, lease = upkeep.garbage_key(ACME.partition, new), upkeep.lease_key(APP, b"restore")
    row = tenants.data_prefix(ACME.partition, new) + b"r.total/"
    shop.memory.ask(requests.write([PutWithTtl(lease, b"", 1_000), Put(mark, b"restore"), Put(row, b"")]))
    switch = requests.write([Delete(mark, shop.memory.rows[mark][0])])
    shop.run(tenant_drops.delete_remains(ACME.partition, new))
    assert row in shop.memory.rows
    shop.memory.store(lease, None)
    sweeping = Running(shop, tenant_drops.delete_remains(ACME.partition, new))
    while row in shop.memory.rows:
        sweeping.advance(1)
    assert shop.memory.ask(switch).failed is not None
    sweeping.finish()
    assert lasting_rows(shop, new) == []
