"""`app.tenants.drop` on a real node."""

import asyncio
from datetime import UTC, datetime

import pytest

import zkv
from zkv import limits
from zkv.core.formats import apps, tenants, upkeep
from zkv.testing import run_jobs

pytestmark = pytest.mark.cluster


def test_a_new_tenant_of_the_same_name_is_empty(app: zkv.App) -> None:
    invoices = app.collection("invoices", per_tenant=True, indexes=[zkv.Index("number", unique=True)])
    for name in "ab":
        with app.tenant(name):
            invoices.insert_one({"number": 1})
    with app.tenant("a"):
        assert invoices.count_documents({}) == 1
        assert (app.tenants.drop("a"), app.tenants.drop("a"), list(app.tenants)) == (True, False, ["b"])
        app.tenants.create("a")
        with pytest.raises(zkv.NoSuchTenant):
            invoices.insert_one({"number": 2})
    for name, count in (("a", 0), ("b", 1)):
        with app.tenant(name):
            assert invoices.count_documents({}) == count


def test_a_drop_leaves_no_job_dead_letter_or_result(app: zkv.App) -> None:
    fail = app.task(name="fail", per_tenant=True, max_attempts=1)(lambda: 1 / 0)
    total = app.memoize(name="total", ttl_s=300, per_tenant=True)(lambda: 7)
    tenant_id = tenants.decode_record(app.client.get(tenants.row_key("billing", "a"), table=apps.TABLE)).id.encode()
    with app.tenant("a"):
        fail.enqueue()
        run_jobs(app, raises=False)
        fail.enqueue()
        fail.using(delay_s=3_600).enqueue()
        assert total() == 7

    def has_ttl(key: bytes) -> bool:
        entry = app.client.get_entry(key, table=apps.TABLE)
        return entry is None or entry.ttl_s is not None

    def lasting() -> list[bytes]:
        keys = [key for key, value in app.client.scan(table=apps.TABLE) if tenant_id in key + value]
        return [key for key in keys if b".r." in key or not has_ttl(key)]

    assert {apps.kind_of(key) for key in lasting()} == {tenants.CATALOGUE, apps.QUEUE, tenants.DATA}
    assert app.tenants.drop("a")
    assert lasting() == []


def test_asyncio_drops_a_tenant(app: zkv.App) -> None:
    async def drop() -> bool:
        async with app.aio.client:
            return await app.aio.tenants.drop("a")

    assert (asyncio.run(drop()), list(app.tenants)) == (True, ["b"])


def test_a_transaction_drops_no_tenant(app: zkv.App) -> None:
    with pytest.raises(zkv.InvalidRequest, match="cannot drop"):
        app.transact(lambda txn: app.tenants.within(txn).drop("a"))


def test_a_transaction_records_when_its_document_expires(app: zkv.App) -> None:
    drafts = app.collection("drafts", per_tenant=True, indexes=[zkv.Index("at", expireAfterSeconds=60)])
    records = upkeep.prefix(tenants.partition_of("billing", "a"), upkeep.EXPIRY)
    with app.tenant("a"):
        for _ in range(2):  # the first one also creates the collection
            app.transact(lambda txn: drafts.within(txn).insert_one({"at": datetime.now(UTC)}))
            assert app.client.delete_range(prefix=records, table=apps.TABLE)


@pytest.mark.slow
def test_a_drop_can_be_larger_than_a_log_entry(app: zkv.App) -> None:
    database = app.client.documents(tenants.database_of("billing", "a"))
    for number in range(limits.BATCH_OPERATIONS_MAX // 3 + 10):
        database[f"c{number}"].insert_one({})
    assert app.tenants.drop("a")
    data = apps.app_prefix(tenants.partition_of("billing", "a")) + tenants.DATA
    assert list(app.client.scan(prefix=data, table=apps.TABLE)) == []


@pytest.mark.parametrize("has_collection", [False, True])
@pytest.mark.parametrize("filter", [{"_id": {"$gte": 7}}, {"_id": 7}, {"n": 7}])
def test_first_write_to_a_new_tenant_of_the_same_name_can_match_nothing(
    app: zkv.App, filter: dict, *, has_collection: bool
) -> None:
    invoices = app.collection("invoices", per_tenant=True)
    for write in (lambda: invoices.delete_one(filter)[0], lambda: invoices.update_one(filter, {"$set": {"n": 2}})[0]):
        with app.tenant("a"):
            invoices.insert_one({"_id": 1})
            assert write() == 0
        other = zkv.App("billing", timeout_s=30)
        other.tenants.drop("a")
        other.tenants.create("a")
        with other.tenant("a"):
            other.collection("invoices" if has_collection else "other", per_tenant=True).insert_one({"_id": 2})
        other.client.close()
        with app.tenant("a"):
            assert write() == 0
