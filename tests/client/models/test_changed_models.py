"""Typed collections on documents that another model has written: undeclared fields, defaults, types and names."""

from datetime import date, datetime
from decimal import Decimal
from itertools import count
from typing import Any
from uuid import UUID

import pytest
from pydantic import BaseModel, create_model, model_validator

import zkv
from tests.client.models.carts import Bill, Card, Cart, Line, Renamed
from tests.client.models.memory_database import build_guard_indexes, database, holding
from tests.client.models.orders import AT, DAY, DOCUMENT, ID, ORDERS, VALUES, models
from tests.documents.store.shop import Shop
from zkv.documents.store.layout.collection import Namespace
from zkv.documents.store.reading.intercepted_requests import with_requests

THINGS = Namespace("shop", "things")


def gifts(carts: Any) -> list[Any]:
    return [one.get("gift") for one in carts.raw.find_one()["lines"]]


@pytest.fixture
def carts() -> Any:
    return holding(Cart, {"lines": [{"sku": "a", "gift": 1}, {"sku": "b", "gift": 2}], "paid": True})


@pytest.mark.parametrize(
    ("lines", "kept"),
    [
        ([Line("b"), Line("c"), Line("a")], [2, None, 1]),
        ([Line("b")], [2]),
        ([], []),
    ],
)
def test_undeclared_fields_follow_their_items(carts: Any, lines: list[Line], kept: list[Any]) -> None:
    carts.replace_one({"id": 0}, Cart(0, lines))
    assert (carts.find_one().lines, gifts(carts), carts.raw.find_one()["paid"]) == (lines, kept, True)


@pytest.mark.parametrize("lines", [[Line("a"), Line("c")], [Line("b", 2)], [Line("a", 5), Line("b")]])
def test_save_is_refused_only_if_an_undeclared_field_has_no_clear_place(carts: Any, lines: list[Line]) -> None:
    with pytest.raises(zkv.DocumentError, match="undeclared field `gift`") as caught:
        carts.replace_one({"id": 0}, Cart(0, lines))
    assert (caught.value.code, caught.value.effect, gifts(carts)) == (121, "none", [1, 2])
    carts.raw.update_one({}, {"$unset": {"lines.$[].gift": 1}})
    assert carts.replace_one({"id": 0}, Cart(0, lines)).modified_count == 1


@pytest.mark.parametrize(
    ("update", "lines", "kept"),
    [
        ({"$inc": {"lines.$.count": 1}}, [Line("a", 2), Line("b")], [1, 2]),
        ({"$set": {"lines.1.sku": "c"}}, [Line("a"), Line("c")], [1, 2]),
        ({"$addToSet": {"lines": Line("a")}}, [Line("a"), Line("b")], [1, 2]),
        ({"$pullAll": {"lines": [Line("a")]}}, [Line("b")], [2]),
        ({"$push": {"lines": {"$each": [Line("c")], "$slice": -2}}}, [Line("b"), Line("c")], [2, None]),
    ],
)
def test_operators_see_items_as_they_are_read(carts: Any, update: Any, lines: list[Line], kept: list[Any]) -> None:
    assert carts.find_one_and_update({"lines": Line("a")}, update, return_document=True).lines == lines
    assert gifts(carts) == kept


def test_undeclared_fields_follow_the_values_of_a_dict() -> None:
    carts = holding(Cart, {"by_name": {name: {"sku": name, "gift": name} for name in "abc"}})
    carts.replace_one({}, Cart(0, by_name={"a": Line("a"), "moved": Line("b")}))
    assert {name: one["gift"] for name, one in carts.raw.find_one()["by_name"].items()} == {"a": "a", "moved": "b"}


def test_other_variant_keeps_nothing_of_the_old_one() -> None:
    model = models(payment=Card | Bill)[0]
    orders = holding(model, {"payment": {"kind": "card", "number": "1", "bank": "b"}})
    orders.replace_one({"payment.fee": 0}, model(payment=Card(number="1")))
    assert orders.raw.find_one()["payment"] == {"kind": "card", "number": "1", "bank": "b", "fee": 0}
    orders.replace_one({}, model(payment=Bill(days=3)))
    assert orders.raw.find_one()["payment"] == {"kind": "bill", "days": 3}


def test_documents_of_another_model_get_no_defaults_and_are_not_replaced() -> None:
    cards = holding(Card, {"kind": "bill", "days": 3}, {"number": "1"}, indexes=["fee"])
    assert cards.delete_many({"fee": 0}).deleted_count == 1
    with pytest.raises(zkv.DocumentError, match=r"no Card.*`update_one`.*`raw`"):
        cards.replace_one({}, Card(number="2"))
    assert cards.raw.find_one() == {"_id": 0, "kind": "bill", "days": 3}


@pytest.mark.parametrize("indexes", [[], ["credits"]])
def test_exists_tests_what_is_stored(indexes: list[str]) -> None:
    carts = holding(Cart, {"lines": [{"sku": "a"}]}, {"credits": 10}, indexes=indexes)
    assert carts.count_documents({"credits": {"$exists": False, "$gt": 9}}) == 1
    assert carts.update_many({"credits": {"$exists": False}}, {"$set": {"credits": 10}}) == (1, 1, None)
    carts.update_one({"id": 0}, {"$set": {"lines.$[one].count": 7}}, array_filters=[{"one.count": {"$exists": False}}])
    assert carts.raw.find_one() == {"_id": 0, "lines": [{"sku": "a", "count": 7}], "credits": 10}


def test_default_counts_in_a_stored_document_and_in_an_inserted_one() -> None:
    carts = holding(Cart, {}, indexes=["credits", "lines"])
    assert carts.count_documents({"$expr": {"$gt": ["$credits", 9]}}) == carts.count_documents({"lines": []}) == 1
    for query in ({"credits": 10}, {"id": 1}):
        carts.update_one(query, {"$inc": {"credits": -1}}, upsert=True)
    assert carts.find().to_list() == [Cart(0, credits=9), Cart(1, credits=9)]


@pytest.mark.parametrize(
    ("query", "sort", "ids"),
    [({"credits": 10}, {"rank": -1}, [999, 998, 997]), ({}, {"credits": 1, "rank": 1}, [1000, 0, 1])],
)
def test_page_over_missing_defaults_reads_few_documents(query: Any, sort: Any, ids: list[int]) -> None:
    documents = [{"rank": at} | ({"credits": 10} if at % 2 else {}) for at in range(1_000)]
    carts = holding(Cart, *documents, {"credits": 9, "rank": 5}, indexes=[zkv.Index([("credits", 1), ("rank", 1)])])
    assert [one.id for one in carts.find(query, sort=sort, limit=3)] == ids
    build_guard_indexes(carts)
    assert [one.id for one in carts.find(query, sort=sort, limit=3)] == ids
    assert carts.find(query, sort=sort, limit=3).explain()["executionStats"]["totalDocsExamined"] < 10


def test_query_that_changes_its_index_finds_older_documents() -> None:
    documents = [{"rank": 1, "credits": 1}] * 600 + [{"rank": 1}, {"rank": 1, "credits": 10}]
    documents += [{"rank": 2, "credits": 2}] + [{"rank": 3, "credits": 2}] * 600
    carts = holding(Cart, *documents, indexes=["rank", "credits"])
    assert [one.id for one in carts.find({"rank": 2, "credits": 2})] == [602]
    assert sorted(one.id for one in carts.find({"rank": 1, "credits": 10})) == [600, 601]


@pytest.mark.parametrize("is_sharded", [False, True])
@pytest.mark.parametrize("text", [str(ID), ID.hex, ID.urn, f"{{{ID}}}", str(ID).title()])
def test_id_that_is_stored_as_text_is_found(text: str, is_sharded: bool) -> None:
    shop, model = Shop(), create_model("Thing", id=UUID, n=int)
    shop.run(shop.client.create_collection(THINGS, is_sharded=is_sharded))
    things = holding(model, {"_id": text, "n": 1}, shop=shop)
    for query in ({"id": ID}, {"id": ID, "n": 1}, {"id": {"$in": [ID]}}, {"id": {"$gte": ID}}):
        assert (things.find_one(query), things.count_documents(query)) == (model(id=ID, n=1), 1)
    things.replace_one({"id": ID}, model(id=ID, n=2), upsert=True)
    things.update_one({"id": ID}, {"$inc": {"n": 1}}, upsert=True)
    assert things.raw.find().to_list() == [{"_id": text, "n": 3}]
    assert things.find_one_and_delete({"id": ID}) == model(id=ID, n=3)
    assert things.find_one({"id": ID}) is None


def test_name_that_a_validator_reads_does_not_undo_a_save() -> None:
    class Ticket(BaseModel):
        subject: str

        @model_validator(mode="before")
        @classmethod
        def rename(cls, given: Any) -> Any:
            return given | {"subject": given["title"]} if "title" in given else given

    tickets = holding(Ticket, {"title": "a", "paid": True}, indexes=["subject"])
    tickets.replace_one({"subject": "a"}, Ticket(subject="b"))
    assert tickets.raw.find_one() == {"_id": 0, "subject": "b", "paid": True}


def test_search_by_distance_sees_defaults() -> None:
    class Place(BaseModel):
        at: list[float]
        is_open: bool = True

    places = holding(Place, {"at": [2, 2]}, {"at": [1, 1]}, indexes=[zkv.Index([("at", "2dsphere"), ("is_open", 1)])])
    near = {"$near": {"$geometry": {"type": "Point", "coordinates": [0, 0]}}}
    assert [one.at for one in places.find({"at": near, "is_open": True})] == [[1, 1], [2, 2]]


def test_migrated_document_has_the_form_of_the_model_and_its_other_fields() -> None:
    class Order(Renamed):
        day: date
        price: Decimal
        lines: list[Line]

    stored = {"_id": 0, "remark": "a", "day": str(DAY), "price": 0.1, "lines": [{"sku": "a", "gift": 1}], "paid": True}
    orders = holding(Order, stored)
    before, migrated = orders.find_one(), orders._declared.form.migrated(stored)
    assert orders._declared.form.migrated(migrated) is migrated
    orders.raw.replace_one({}, migrated)
    own = {"remark": "a", "day": {"$type": "date"}, "price": {"$type": "decimal"}, "lines.count": 1}
    assert orders.raw.count_documents(own | {"lines.gift": 1, "paid": True}) == 1
    assert orders.find_one() == before


@pytest.mark.parametrize("model", ORDERS)
def test_each_type_survives_a_write_beside_undeclared_fields(model: Any) -> None:
    stored = DOCUMENT | {"lines": [DOCUMENT["lines"][0] | {"gift": 1}], "paid": True}
    orders = holding(model, stored)
    assert orders._declared.form.migrated(stored) is stored
    assert orders.replace_one(VALUES, model(**VALUES)) == orders.update_one({}, {"$set": VALUES}) == (1, 0, None)


def test_optional_nested_field_that_is_missing_takes_any_operator() -> None:
    class Counts(BaseModel):
        seen: int | None = None

    things = holding(models(counts=Counts)[0], {"counts": {}})
    things.update_one({"counts.seen": None}, {"$inc": {"counts.seen": 1}})
    assert things.find_one().counts.seen == 1


def test_model_with_extras_decides_about_them() -> None:
    class Open(BaseModel, extra="allow"):
        n: int = 1

    class Closed(BaseModel, extra="forbid"):
        n: int

    things = holding(Open, {"a": 1, "b": 2})
    things.update_one({"n": 1}, {"$inc": {"n": 1, "a": 1}})
    assert things.find_one() == Open(n=2, a=2, b=2)
    things.update_one({}, {"$unset": {"b": 1}})
    assert things.raw.find_one() == {"_id": 0, "n": 2, "a": 2}
    for stored in ({"of_other_model": 1}, {"n": 1, "leftover": 1}):
        with pytest.raises(zkv.DocumentError, match="would lose"):
            holding(Closed, stored).replace_one({}, Closed(n=2))


def test_text_of_a_time_in_another_zone_is_found_and_stays_writable() -> None:
    things = holding(models(at=datetime, n=int)[1], {"at": "2026-05-01T14:00:00.005+02:00", "n": 1}, indexes=["at"])
    assert things.update_one({"at": AT}, {"$inc": {"n": 1}}).modified_count == 1


@pytest.mark.parametrize("moment", range(6))
@pytest.mark.parametrize("direction", [1, -1])
def test_document_that_is_migrated_during_a_query_is_found_once(moment: int, direction: int) -> None:
    shop, numbers = Shop(), count()
    carts = holding(Cart, {}, {"credits": 10}, indexes=[zkv.Index([("credits", direction)])], shop=shop)

    def migrate(_: object) -> None:
        if next(numbers) == moment:
            database(shop).things.update_one({"_id": 0}, {"$set": {"credits": 10}})

    shop.memory.before = migrate
    assert sorted(one.id for one in carts.find({"credits": 10})) == [0, 1]


@pytest.mark.slow
@pytest.mark.parametrize("sort", [None, "rank"])
@pytest.mark.parametrize("direction", [1, -1])
def test_documents_that_are_migrated_during_a_cursor_are_found_once(direction: int, sort: str | None) -> None:
    documents = [{"rank": at} | ({} if at % 40 else {"credits": 10}) for at in range(2_400)]
    carts = holding(Cart, *documents, indexes=[zkv.Index([("credits", direction), ("rank", 1)])])
    cursor = carts.find({"credits": 10}, sort=sort)
    ids = [next(cursor).id]
    carts.raw.update_many({}, {"$set": {"credits": 10}})
    ids += [one.id for one in cursor]
    assert (ids if sort else sorted(ids)) == list(range(2_400))


def test_guards_of_an_unchanged_model_need_no_round_trip() -> None:
    shop = Shop()
    carts = holding(Cart, {"credits": 10, "rank": 1}, indexes=[zkv.Index([("credits", 1), ("rank", 1)])], shop=shop)
    rounds = []
    for methods in (carts._methods, carts.raw._methods):
        sent: list[Any] = []
        steps = methods.find_one({"credits": 10}, sort="rank")
        assert shop.run(with_requests(steps, lambda request, sent=sent: sent.append(request) or request))
        rounds.append(len(sent))
    assert rounds == [2, 2]
