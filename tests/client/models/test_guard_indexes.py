"""Typed queries whose own index cannot show that one document among many is in an older form."""

from decimal import Decimal
from typing import Any, NamedTuple
from uuid import UUID

import pytest
from bson import Decimal128
from pydantic import BaseModel, Field, create_model

import zkv
from tests.client.models.memory_database import build_guard_indexes, database
from tests.documents.store.shop import Shop
from zkv.core.client.request import READ, SCAN
from zkv.documents.store.layout.collection import Namespace
from zkv.errors import AccessDeniedError

THINGS = Namespace("shop", "things")
OLD = 50
TENANT = UUID(int=7)
TEA = {"$text": {"$search": "tea"}}
TEXT = zkv.Index([("title", "text")])
PARTIAL = zkv.Index("rank", partialFilterExpression={"state": "open"})


class Line(BaseModel):
    sku: str
    count: int = 1


class Ticket(BaseModel):
    id: int
    rank: int
    state: str = "open"
    title: str = Field("untitled", alias="Title")
    owner: UUID | None = Field(None, alias="Owner")
    tenant: UUID = UUID(int=0)
    price: Decimal = Decimal(0)
    part: Line | None = None
    lines: list[Line] = []


class Case(NamedTuple):
    """An index or a shard key, the fields of the old document, and a filter that only this document matches."""

    by: zkv.Index | str
    old: dict[str, Any]
    filter: dict[str, Any]


CASES = {
    "partial": Case(PARTIAL, {}, {"rank": 1, "state": "open"}),
    "sparse": Case(zkv.Index("state", sparse=True), {}, {"state": "open"}),
    "nested": Case(zkv.Index("part.count", sparse=True), {"part": {"sku": "a"}}, {"part.count": 1}),
    "items": Case(zkv.Index("lines.count"), {"lines": [{"sku": "a", "count": 2}, {"sku": "b"}]}, {"lines.count": 1}),
    "whole model": Case(zkv.Index("part"), {"part": {"sku": "a"}}, {"part": Line(sku="a")}),
    "unique type": Case(zkv.Index("owner", unique=True), {"Owner": str(TENANT)}, {"owner": TENANT}),
    "collated": Case(zkv.Index("tenant", collation={"locale": "en"}), {"tenant": str(TENANT)}, {"tenant": TENANT}),
    "wildcard": Case(zkv.Index("$**"), {}, {"state": "open"}),
    "wildcard rounding": Case(zkv.Index("$**"), {"price": 0.1}, {"price": Decimal("0.1")}),
    "shard key type": Case("tenant", {"tenant": TENANT.urn}, {"tenant": TENANT}),
    "shard key default": Case("state", {}, {"state": "open"}),
    "shard key rounding": Case("price", {"price": 0.1}, {"price": Decimal("0.1")}),
}


def tickets_of(shop: Shop, by: zkv.Index | str) -> Any:
    if isinstance(by, str):
        shop.run(shop.client.shard_collection(THINGS, {by: "hashed"}))
    tickets = database(shop).collection("things", Ticket, indexes=[] if isinstance(by, str) else [by])
    tickets.insert_many(Ticket(id=id, rank=1, state="done", Title="coffee") for id in range(101) if id != OLD)
    return tickets


def add_old(shop: Shop, **fields: Any) -> None:
    database(shop).collection("things", Ticket).raw.insert_one({"_id": OLD, "rank": 1, **fields})


def examined(cursor: Any) -> int:
    return cursor.explain()["executionStats"]["totalDocsExamined"]


@pytest.mark.parametrize("is_later", [pytest.param(False, marks=pytest.mark.slow), True])
@pytest.mark.parametrize("name", CASES)
def test_one_old_document_is_found(name: str, is_later: bool) -> None:
    shop, (by, old, filter) = Shop(), CASES[name]
    tickets = tickets_of(shop, by)
    if is_later:
        assert examined(tickets.find(filter)) == 0
    add_old(shop, **old)
    if not is_later:
        assert tickets.update_one(filter, {"$set": {"rank": 1}}).matched_count == 1
    assert ([one.id for one in tickets.find(filter)], tickets.count_documents(filter)) == ([OLD], 1)
    assert len(shop.run(shop.client.list_indexes(THINGS))) == 2
    assert tickets.delete_many(filter).deleted_count == 1
    assert examined(tickets.find(filter)) == 0


def test_second_sort_field_places_an_old_document() -> None:
    shop, sort = Shop(), [("rank", 1), ("state", -1)]
    tickets = tickets_of(shop, zkv.Index(sort))
    assert examined(tickets.find(sort=sort, limit=1)) == 1
    add_old(shop)
    assert tickets.find_one(sort=sort).id == OLD


@pytest.mark.parametrize("index", [zkv.Index("price"), zkv.Index("price", collation={"locale": "en"})])
def test_second_sort_field_orders_a_double_among_equal_decimals(index: zkv.Index) -> None:
    shop, sort, collation = Shop(), [("price", 1), ("id", 1)], index.options.get("collation")
    keys = sort if collation else "price"
    tickets = database(shop).collection("things", Ticket, indexes=[zkv.Index(keys, **index.options)])
    tickets.insert_many(Ticket(id=id, rank=1, price=Decimal("19.99")) for id in (OLD - 1, OLD + 1))
    assert examined(tickets.find(sort=sort, limit=1, collation=collation)) == 1
    add_old(shop, price=19.99)
    assert [one.id for one in tickets.find(sort=sort, collation=collation)] == [OLD - 1, OLD, OLD + 1]


def test_text_search_is_refused_only_if_it_could_miss_a_document() -> None:
    shop = Shop()
    tickets = tickets_of(shop, TEXT)
    add_old(shop)
    assert tickets.count_documents(TEA) == 0
    with pytest.raises(zkv.DocumentError, match="zkv migrate"):
        tickets.count_documents({"$text": {"$search": "untitled"}})


def test_documents_of_another_model_cause_no_scan() -> None:
    tickets = tickets_of(Shop(), PARTIAL)
    tickets.raw.insert_one({"days": 3})
    assert examined(tickets.find(CASES["partial"].filter)) == 0


def test_query_by_shard_key_scans_at_most_two_buckets() -> None:
    shop, sent = Shop(), []
    tickets = tickets_of(shop, "tenant")
    tickets.find_one({"tenant": TENANT})
    shop.memory.before = sent.append
    tickets.find_one({"tenant": TENANT})
    assert 1 <= len({one.items[0].start.partition(b"/")[0] for one in sent if one.kind == SCAN}) <= 2


def test_reader_that_cannot_build_an_index_misses_nothing() -> None:
    def refuse(request: Any) -> None:
        if request.kind not in (READ, SCAN):
            raise AccessDeniedError("the user may only read")

    shop = Shop()
    tickets = tickets_of(shop, PARTIAL)
    tickets.raw.create_index([("Title", "text")])
    shop.run(shop.client.renew_guard_indexes(THINGS, [], prune=True))
    add_old(shop)
    shop.memory.before = refuse
    assert (tickets.count_documents(CASES["partial"].filter), tickets.count_documents(TEA)) == (1, 0)
    with pytest.raises(zkv.DocumentError, match="zkv migrate"):
        tickets.count_documents({"$text": {"$search": "untitled"}})


def test_reader_uses_the_guard_indexes_of_a_writer() -> None:
    shop = Shop()
    tickets = tickets_of(shop, PARTIAL)
    writes = len(shop.memory.writes)
    assert examined(tickets.find(CASES["partial"].filter)) == 0
    assert len(shop.memory.writes) == writes


@pytest.mark.parametrize("is_migrated", [False, True])
def test_each_declared_index_gets_its_guard_indexes(is_migrated: bool, monkeypatch: pytest.MonkeyPatch) -> None:
    names = [f"field{number}" for number in range(20)]
    model = create_model("Wide", id=int, rank=int, **dict.fromkeys(names, (int, 0)))
    indexes = [zkv.Index([("rank", 1), (name, 1)]) for name in names]
    monkeypatch.setattr("zkv.documents.store.index_builds.guard_builds._MANY_DOCUMENTS", 3)
    things = database(Shop()).collection("things", model, indexes=indexes)
    if is_migrated:
        things.raw.insert_one({"_id": 9, "rank": 9, **dict.fromkeys(names, 0)})
    things.insert_many(model(id=id, rank=id) for id in range(3))
    if is_migrated:
        build_guard_indexes(things, prune=True)
    for name in names:
        assert examined(things.find(sort=[("rank", 1), (name, 1)], limit=1)) == 1


def test_migration_builds_guard_indexes_and_prunes_those_of_other_models() -> None:
    class Later(Ticket):
        due: int

    def names() -> set[str]:
        collection = shop.run(shop.client._state.catalogue.current(THINGS))
        return {one.name for one in collection.indexes if one not in collection.ready_indexes}

    shop = Shop()
    tickets_of(shop, PARTIAL)
    old, forms = names(), [database(shop).collection("things", Later)._declared.form]
    shop.run(shop.client.renew_guard_indexes(THINGS, forms, prune=False))
    both = names()
    assert set() < old < both
    shop.run(shop.client.renew_guard_indexes(THINGS, forms, prune=True))
    assert names() == both - old


@pytest.mark.parametrize("name", ["partial", "wildcard", "wildcard rounding", "collated"])
def test_only_a_migration_builds_a_guard_index_in_a_large_collection(name: str, caplog: Any) -> None:
    def state() -> Any:
        return shop.run(shop.client._state.catalogue.current(THINGS))

    shop, (index, old, filter) = Shop(), CASES[name]
    tickets = database(shop).collection("things", Ticket, indexes=[index])
    tickets.raw.insert_many([{"_id": -id, "rank": 2, "state": "done", "price": Decimal128("7")} for id in range(200)])
    tickets.insert_one(Ticket(id=1, rank=2, state="done"))
    add_old(shop, **old)
    before = state()
    assert [tickets.count_documents(filter) for _ in range(2)] == [1, 1]
    assert (state(), len(before.indexes), caplog.text.count("run `zkv migrate`")) == (before, 1, 1)

    for _ in range(2):  # the second one keeps what the first has built
        build_guard_indexes(database(shop).collection("things", Ticket), prune=True)
    caplog.clear()
    tickets.delete_many(filter)
    assert (examined(database(shop).collection("things", Ticket).find(filter)), caplog.text) == (0, "")
