"""Collections that are `per_tenant`."""

import asyncio
import inspect
from dataclasses import dataclass
from unittest.mock import AsyncMock, create_autospec

import pytest
from pydantic import AliasChoices, BaseModel, Field

import zkv
from zkv.client.models import records
from zkv.client.models.methods import TENANTS_KEPT

cluster = pytest.mark.cluster
UNIQUE = [zkv.Index("number", unique=True)]


@dataclass
class Invoice:
    number: int
    plan: str = "free"


def as_dict(number, plan="free"):
    return {"number": number, "plan": plan}


KINDS = pytest.mark.parametrize(("model", "make"), [(Invoice, Invoice), (None, as_dict)], ids=["typed", "dicts"])


def numbers(found):
    return [one["number"] if isinstance(one, dict) else one.number for one in found]


@pytest.mark.parametrize("kind", [zkv.App, zkv.AsyncApp])
@pytest.mark.parametrize("model", [Invoice, None])
def test_each_method_needs_a_tenant(kind, model):
    invoices = kind("billing").collection("invoices", model, per_tenant=True)
    handles = [invoices, invoices.raw] if model else [invoices]
    for handle in handles:
        names = [name for name in dir(handle) if not name.startswith("_") and name not in ("name", "raw", "migration")]
        assert len(names) > 15
        for name in names:
            with pytest.raises(zkv.InvalidRequest, match="invoices of app billing is per_tenant, but no tenant is set"):
                getattr(handle, name)()
        assert handle.name == "invoices"


def test_a_handle_looks_like_an_ordinary_one():
    invoices = zkv.AsyncApp("billing").collection("invoices", Invoice, per_tenant=True)
    assert isinstance(invoices, zkv.AsyncTypedCollection)
    assert "filter" in inspect.signature(invoices.find_one).parameters
    mock = create_autospec(invoices)
    assert [isinstance(one, AsyncMock) for one in (mock.find_one, mock.insert_one, mock.find)] == [True, True, False]


@pytest.mark.parametrize("first", [True, False])
def test_a_name_is_either_shared_or_per_tenant(first):
    app = zkv.App("billing")
    app.collection("invoices", per_tenant=first)
    app.collection("invoices", Invoice, per_tenant=first)
    with pytest.raises(zkv.InvalidRequest, match="both as shared and as per_tenant"):
        app.aio.collection("invoices", Invoice, per_tenant=not first)


@pytest.mark.parametrize(
    "options", [{"per_tenant": "yes"}, {"per_tenant": True, "indexes": "number"}, {"per_tenant": True, "times": "utc"}]
)
def test_an_invalid_option_is_refused(options):
    with pytest.raises(zkv.InvalidRequest):
        zkv.App("billing").collection("invoices", **options)


def test_a_model_is_examined_once_and_few_tenants_are_remembered(monkeypatch):
    calls = []
    monkeypatch.setattr(records, "_nested_models", lambda field: calls.append(field) or [])
    declared = zkv.App("billing").collection("invoices", Invoice, per_tenant=True)._declared
    copies = [declared.in_database(f"billing:{number}") for number in range(TENANTS_KEPT + 10)]
    assert ({one.admission.records.own for one in copies}, len(calls)) == ({frozenset()}, 2)
    forms = [one.form for one in copies]
    assert forms[0].lens(None, False) is forms[1].lens(None, False)
    assert declared.in_database.cache_info().currsize == TENANTS_KEPT


@cluster
@KINDS
def test_each_tenant_has_its_own_documents_and_indexes(app, model, make):
    invoices = app.collection("invoices", model, per_tenant=True, indexes=UNIQUE)
    for name, count in ("a", 2), ("b", 3):
        with app.tenant(name):
            invoices.insert_many(make(number) for number in range(count))
            with pytest.raises(zkv.DocumentError, match="duplicate key"):
                invoices.insert_one(make(1))
    with app.tenant("a"):
        with app.tenant("b"):
            assert invoices.count_documents({}) == 3
        assert numbers(invoices.find().sort("number")) == [0, 1]
    with app.tenant("c"):
        for use in (lambda: invoices.insert_one(make(1))), invoices.find_one, invoices.find().to_list:
            with pytest.raises(zkv.NoSuchTenant):
                use()
    assert app.client.documents("billing").list_collection_names() == []


@cluster
@pytest.mark.parametrize(
    "write",
    [
        lambda invoices: invoices.insert_one({"number": 1}),
        lambda invoices: invoices.update_one({"number": 1}, {"$set": {"plan": "pro"}}, upsert=True),
        lambda invoices: invoices.update_many({"number": 1}, {"$set": {"plan": "pro"}}, upsert=True),
        lambda invoices: invoices.replace_one({"number": 1}, {"number": 1}, upsert=True),
        lambda invoices: invoices.find_one_and_update({"number": 1}, {"$set": {"plan": "pro"}}, upsert=True),
    ],
)
def test_each_write_of_dicts_creates_the_indexes(app, write):
    invoices = app.collection("invoices", per_tenant=True, indexes=UNIQUE)
    with app.tenant("a"):
        write(invoices)
        assert invoices.index_information()["number_1"]["unique"]
    with app.tenant("b"):
        app.transact(lambda txn: write(invoices.within(txn)))
        assert invoices.index_information()["number_1"]["unique"]


@cluster
def test_a_new_tenant_can_search_its_dicts(app):
    notes = app.collection("notes", per_tenant=True, indexes=[zkv.Index([("text", "text")])])
    with app.tenant("a"):
        assert notes.find({"$text": {"$search": "paid"}}).to_list() == []
        notes.insert_one({"text": "paid late"})
        assert notes.count_documents({"$text": {"$search": "paid"}}) == 1


@cluster
@KINDS
def test_cursors_and_joined_handles_keep_their_tenant(app, model, make):
    invoices = app.collection("invoices", model, per_tenant=True, indexes=UNIQUE)
    with app.tenant("a"):
        invoices.insert_many([make(1), make(2)])
        cursor, paged = invoices.find().sort("number"), invoices.find().sort("number")

    def move(txn):
        with app.tenant("a"):
            source = invoices.within(txn)
        invoices.within(txn).insert_one(source.find_one_and_delete({"number": 1}))

    with app.tenant("b"):
        assert numbers(cursor) == [1, 2]
        token = paged.page(1).next
        assert numbers(paged.page(1, after=token).items) == [2]
        with pytest.raises(zkv.InvalidPageToken):
            invoices.find().sort("number").page(1, after=token)
        app.transact(move)
        assert numbers(invoices.find()) == [1]
    with app.tenant("a"):
        assert numbers(invoices.find()) == [2]


@cluster
@KINDS
def test_an_awaitable_keeps_the_tenant_in_which_it_was_made(app, model, make):
    invoices = app.aio.collection("invoices", model, per_tenant=True, indexes=UNIQUE)

    async def main():
        with app.tenant("a"):
            write, read, cursor = invoices.insert_one(make(1)), invoices.find_one({"number": 1}), invoices.find()
            pipeline = invoices.aggregate([{"$match": {"number": 1}}])
        with app.tenant("b"):
            await write
            assert await invoices.count_documents({}) == 0
            assert numbers([await read, *await cursor.to_list(), *await pipeline.to_list()]) == [1, 1, 1]
            await app.aio.transact(lambda txn: invoices.within(txn).insert_one(make(7)))
            assert numbers(await invoices.find().to_list()) == [7]
        await app.aio.client.close()

    asyncio.run(main())


def lookup(name, local, foreign, **more):
    return {"$lookup": {"from": name, "localField": local, "foreignField": foreign, "as": name, **more}}


@cluster
def test_joins_read_shared_collections_and_those_of_the_tenant(app):
    plans, invoices = app.collection("plans"), app.collection("invoices", Invoice, per_tenant=True)
    plans.insert_one({"_id": "free"})
    for name, number in ("a", 1), ("b", 2):
        app.client.documents(f"billing:{name}").notes.insert_one({"number": number, "plan": "free"})
        with app.tenant(name):
            invoices.insert_one(Invoice(number))
    pipeline = [lookup("plans", "plan", "_id", pipeline=[lookup("notes", "_id", "plan")])]
    with app.tenant("b"):
        joined = app.transact(lambda txn: invoices.within(txn).raw.aggregate(pipeline).to_list())
        assert invoices.raw.aggregate(pipeline).to_list() == joined
        assert numbers(joined[0]["plans"][0]["notes"]) == [2]
        assert numbers(next(plans.aggregate([lookup("invoices", "_id", "plan")]))["invoices"]) == [2]
        assert numbers(plans.aggregate([{"$limit": 1}, {"$skip": 1}, {"$unionWith": "invoices"}])) == [2]
    assert plans.aggregate([lookup("plans", "_id", "_id")]).to_list() == [{"_id": "free", "plans": [{"_id": "free"}]}]
    for stage in lookup("invoices", "_id", "plan"), {"$out": "invoices"}, {"$merge": "invoices"}:
        with pytest.raises(zkv.InvalidRequest, match="no tenant is set"):
            plans.aggregate([stage]).to_list()

    async def made_in_a():
        with app.tenant("a"):
            cursor = app.aio.collection("plans").aggregate([lookup("invoices", "_id", "plan")])
        with app.tenant("b"):
            found = await cursor.to_list()
        await app.aio.client.close()
        return numbers(found[0]["invoices"])

    assert asyncio.run(made_in_a()) == [1]


@cluster
def test_the_stored_names_of_one_tenant_stay_in_it(app, zkv_client):
    class Old(BaseModel):
        note: str

    class New(BaseModel):
        remark: str = Field(validation_alias=AliasChoices("remark", "note"))

    old, new = app.collection("notes", Old, per_tenant=True), zkv_client.app("billing")
    with app.tenant("a"):
        new.collection("notes", New, per_tenant=True).replace_one({}, New(remark="first"), upsert=True)
        with pytest.raises(zkv.DocumentError, match="would miss it"):
            old.replace_one({"note": "second"}, Old(note="second"), upsert=True)
    with app.tenant("b"):
        old.replace_one({}, Old(note="third"), upsert=True)
        assert old.distinct("note") == ["third"]
