"""A typed collection on a view sees the view's results as its model reads them."""

from collections.abc import Callable
from dataclasses import dataclass, field
from datetime import date
from decimal import Decimal
from typing import Any

import pytest
from pydantic import BaseModel, field_validator

import zkv
from tests.client.models.memory_database import database, holding
from tests.documents.store.shop import Shop
from zkv.documents.store.layout.collection import Namespace

MAY, JUNE = date(2026, 5, 1), date(2026, 6, 1)


@dataclass
class Place:
    city: str = "Oslo"


@dataclass
class Ticket:
    id: int
    state: str = "open"
    due: date = JUNE
    price: Decimal = Decimal(5)
    note: str | None = None
    places: list[Place] = field(default_factory=list)


def view_of(model: Any, *documents: dict[str, Any], stages: Any = (), indexes: Any = (), **options: Any) -> Any:
    """Return a typed collection with these documents, and one on a view of it."""
    shop = Shop()
    things = holding(model, *documents, shop=shop, indexes=indexes)
    options |= {"viewOn": things.name, "pipeline": list(stages)}
    shop.run(shop.client.create_collection(Namespace("shop", "view"), options))
    return things, database(shop).collection("view", model)


@pytest.fixture(scope="module")
def tickets() -> Any:
    documents = [{}, {"state": "done", "due": "2026-05-01", "price": 0.1}, {"state": "open", "places": [{}]}]
    things, view = view_of(Ticket, *documents)
    things.insert_one(Ticket(3, "waiting", date(2026, 5, 9), Decimal(2), "late", [Place("Rome")]))
    return things, view


@pytest.mark.parametrize(
    ("filter", "ids"),
    [
        ({"state": "open"}, [0, 2]),
        ({"state": {"$ne": "open"}}, [1, 3]),
        ({"$nor": [{"state": "open"}, {"due": MAY}]}, [3]),
        ({"$or": [{"state": "open"}, {"due": MAY}], "note": None}, [0, 1, 2]),
        ({"due": {"$lt": JUNE}}, [1, 3]),
        ({"price": Decimal("0.1")}, [1]),
        ({"places.city": "Oslo"}, [2]),
        ({"places": {"$elemMatch": {"city": "Oslo"}}}, [2]),
        ({"places": {"$size": 0}}, [0, 1]),
        ({"state": {"$exists": False}, "price": 5}, [0]),
        ({"$expr": {"$eq": ["$state", "open"]}}, [0, 2]),
        ({"id": 0}, [0]),
    ],
)
def test_filter_tests_what_a_read_returns(tickets: Any, filter: Any, ids: list[int]) -> None:
    for handle in tickets:
        assert [one.id for one in handle.find(filter)] == ids
        assert [one["id"] for one in handle.aggregate([{"$match": filter}])] == ids
        assert (handle.count_documents(filter), handle.distinct("id", filter)) == (len(ids), ids)


@pytest.mark.parametrize(
    "read",
    [
        lambda one: one.find(sort=[("due", 1), ("id", -1)]).to_list(),
        lambda one: one.find({"note": None}, sort=[("state", -1), ("id", 1)], skip=1, limit=1).to_list(),
        lambda one: one.find({"state": "open"}, sort=[("$natural", -1)]).to_list(),
        lambda one: one.find_one(sort=[("price", -1), ("places.city", -1)]),
        lambda one: [one.distinct(key) for key in ("state", "due", "price", "note", "places.city")],
        lambda one: one.aggregate([]).to_list(),
        lambda one: one.aggregate([{"$sort": {"price": 1, "id": 1}}, {"$limit": 3}]).to_list(),
        lambda one: one.aggregate(
            [{"$group": {"_id": "$state", "n": {"$sum": "$price"}}}, {"$sort": {"n": 1}}]
        ).to_list(),
        lambda one: one.aggregate([{"$limit": 9}, {"$match": {"state": {"$exists": True}}}, {"$count": "n"}]).to_list(),
    ],
)
def test_view_without_stages_gives_the_results_of_its_collection(tickets: Any, read: Callable[[Any], Any]) -> None:
    things, view = tickets
    assert read(view) == read(things)


def test_model_reads_results_without_an_id_in_the_collation_of_the_view() -> None:
    @dataclass
    class Row:
        state: str = "open"

    stages, collation = [{"$unset": "_id"}], {"locale": "en", "strength": 2}
    _, view = view_of(Row, {"state": "Waiting"}, {}, {"state": "Open"}, stages=stages, collation=collation)
    assert view.find({"state": "OPEN"}).to_list() == [Row("open"), Row("Open")]
    assert view.find_one(sort=[("state", -1)]) == Row("Waiting")


def test_validator_converts_a_found_document_once() -> None:
    class Cents(BaseModel):
        amount: int

        @field_validator("amount")
        @classmethod
        def add_one(cls, value: int) -> int:
            return value + 1

    things, view = view_of(Cents, {"amount": "1"})
    assert view.find_one({"amount": {"$gt": 0}}, sort=[("amount", 1)]) == things.find_one()


@pytest.mark.parametrize(("filter", "count"), [({"id": 7}, 1), ({"state": "open"}, 1), ({"due": MAY}, 1)])
def test_filter_still_uses_the_indexes_of_the_source(filter: Any, count: int) -> None:
    things, view = view_of(Ticket, {"due": "2026-05-01"}, stages=[{"$unset": "note"}], indexes=["state", "due"])
    things.insert_many([Ticket(id, "done") for id in range(1, 60)])
    statistics = view.find(filter).explain()["stages"][0]["$cursor"]["executionStats"]
    assert (view.count_documents(filter), statistics["totalDocsExamined"]) == (count, count)


def test_text_search_is_left_to_raw() -> None:
    _, view = view_of(Ticket, {}, {"state": "open"}, indexes=[zkv.Index([("state", "text")])])
    with pytest.raises(zkv.DocumentError, match="`raw`"):
        view.find_one({"$text": {"$search": "open"}})
    assert view.raw.count_documents({"$text": {"$search": "open"}}) == 1
