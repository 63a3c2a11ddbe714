"""Writes of one model on documents that another one has written: whose fields are kept."""

from dataclasses import dataclass
from datetime import date
from decimal import Decimal
from enum import Enum
from functools import partial
from typing import Any
from uuid import uuid4

import pytest
from pydantic import BaseModel, Field, create_model
from pymongo import ReplaceOne

import zkv
from tests.client.models.carts import Bill, Card, Cart, Line
from tests.client.models.memory_database import holding, migrate
from tests.client.models.orders import models
from zkv.client.models.shapes import fields_in


class Color(Enum):
    RED = "red"


class Tree(BaseModel):
    children: list["Tree"] = Field(default_factory=lambda: [Tree(children=[])])


class Token(BaseModel):
    value: Any = Field(default_factory=uuid4)


def test_document_of_another_untagged_model_is_not_replaced() -> None:
    lines = holding(Line, {"draft": "text"}, {"count": 2})
    with pytest.raises(zkv.DocumentError, match=r"would lose `draft`.*`update_one`.*`raw`") as caught:
        lines.replace_one({"_id": 0}, Line("a"))
    assert (caught.value.code, caught.value.effect) == (121, "none")
    lines.replace_one({"_id": 1}, Line("a"))  # the model declares all that this one has
    assert lines.raw.find().to_list() == [{"_id": 0, "draft": "text"}, {"_id": 1, "sku": "a", "count": 1}]


@pytest.mark.parametrize("is_update", [False, True])
@pytest.mark.parametrize("place", ["line", "lines", "by_name"])
@pytest.mark.parametrize("undeclared", ["latitude", "id"])
def test_changed_object_with_undeclared_fields_is_refused(place: str, undeclared: str, *, is_update: bool) -> None:
    def at_place(one: Any) -> Any:
        return {"line": one, "lines": [one], "by_name": {"a": one}}[place]

    model = models(**{place: {"line": Line, "lines": list[Line], "by_name": dict[str, Line]}[place]})[0]
    stored = {place: at_place({"sku": "a", "count": 1, undeclared: 52})}
    things = holding(model, stored)

    def save(line: Line) -> None:
        new = {place: at_place(line)}
        things.update_one({}, {"$set": new}) if is_update else things.replace_one({}, model(**new))

    save(Line("a"))
    for changed in (Line("b"), Line("a", 2)):
        with pytest.raises(zkv.DocumentError, match=f"undeclared field `{undeclared}`"):
            save(changed)
    assert things.raw.find_one() == {"_id": 0, **stored}


@pytest.mark.parametrize("is_list", [False, True])
def test_undeclared_none_blocks_no_save(*, is_list: bool) -> None:
    stored = {"sku": "a", "count": 1, "fax": None}
    model = models(value=list[Line] if is_list else Line)[0]
    things = holding(model, {"value": [stored] if is_list else stored})
    assert migrate(things, is_check=True).warnings == []
    things.replace_one({}, model(value=[Line("b")] if is_list else Line("b")))
    assert things.count_documents({"value.sku": "b"}) == 1


class Open(BaseModel, extra="allow"):
    name: str = ""


@pytest.mark.parametrize("is_bulk", [False, True])
def test_replacement_keeps_the_extras_that_it_has_not_read_and_removes_the_deleted_ones(*, is_bulk: bool) -> None:
    things = holding(Open, {"a": 1, "b": 1})

    def save(model: Open) -> Any:
        things.bulk_write([ReplaceOne({}, model)]) if is_bulk else things.replace_one({}, model)
        return things.raw.find_one({}, {"_id": 0})

    read = things.find_one()
    del read.a
    things.raw.update_one({}, {"$set": {"new": 1}})
    assert save(read) == {"name": "", "b": 1, "new": 1}
    things.raw.update_one({}, {"$set": {"a": 3}})
    assert save(Open(name="x", b=2)) == {"name": "x", "a": 3, "b": 2, "new": 1}


def test_deleted_extra_stays_in_the_other_documents_of_a_bulk_write() -> None:
    things = holding(Open, {"name": "x", "a": 1})
    things.raw.insert_one({"name": "y", "a": 2})
    read = things.find_one({"name": "x"})
    del read.a
    things.bulk_write([ReplaceOne({"name": "x"}, read), ReplaceOne({"name": "y"}, Open(name="y"))])
    assert things.raw.find({}, {"_id": 0}).sort("name").to_list() == [{"name": "x"}, {"name": "y", "a": 2}]


def test_nested_model_with_another_id_keeps_nothing() -> None:
    @dataclass
    class User:
        id: int

    things = holding(models(owner=User)[1], {"owner": {"id": 1, "email": "of the first"}})
    things.update_one({}, {"$set": {"owner": User(2)}})
    assert things.raw.find_one()["owner"] == {"id": 2}


def test_tag_does_not_identify_an_item() -> None:
    model = models(payments=list[Card | Bill])[0]
    things = holding(model, {"payments": [{"kind": "card", "number": "1", "bank": "b"}]})
    with pytest.raises(zkv.DocumentError, match="undeclared field `bank`"):
        things.replace_one({}, model(payments=[Card(number="2")]))
    things.replace_one({}, model(payments=[Card(number="1"), Card(number="2")]))
    assert [one.get("bank") for one in things.raw.find_one()["payments"]] == ["b", None]


@pytest.mark.parametrize(
    "factory",
    [
        lambda: Decimal("0.5"),
        lambda: Color.RED,
        lambda: Line("a"),
        partial(int, 0),
        list[str],
    ],
)
def test_filter_finds_the_default_of_a_constant_factory(factory: Any) -> None:
    model = create_model("Model", value=(type(factory()), Field(default_factory=factory)))
    assert holding(model, {}, indexes=["value"]).count_documents({"value": factory()}) == 1


@pytest.mark.parametrize("factory", [lambda: [date.today()], lambda: [Token()], lambda new=uuid4: new(), Tree])
def test_factory_that_may_vary_is_not_constant(factory: Any) -> None:
    assert not fields_in(create_model("Model", value=(Any, Field(default_factory=factory))))[0].is_constant


ITEM = {"sku": {"$exists": True}, "count": 1}


@pytest.mark.parametrize("indexes", [[], ["credits", "lines.count"]])
@pytest.mark.parametrize(
    ("query", "ids"),
    [
        ({"lines": {"$elemMatch": ITEM}}, [0]),
        ({"lines": {"$all": [{"$elemMatch": ITEM}]}}, [0]),
        ({"lines": {"$not": {"$elemMatch": ITEM}}}, [1]),
        ({"lines": {"$elemMatch": {"$or": [{"count": {"$exists": False, "$lt": 2}}]}}}, [0]),
        ({"credits": {"$not": {"$exists": False, "$gt": 9}}}, [1]),
    ],
)
def test_condition_beside_exists_sees_the_default(query: Any, ids: list[int], indexes: list[str]) -> None:
    carts = holding(Cart, {"lines": [{"sku": "a"}]}, {"credits": 10}, indexes=indexes)
    assert [one.id for one in carts.find(query)] == ids


def test_update_beside_exists_sees_defaults() -> None:
    carts = holding(Cart, {"lines": [{"sku": "a", "count": 5}, {"sku": "b"}, {"sku": "c"}, {"sku": "d"}]})
    carts.update_one({"lines": {"$elemMatch": ITEM}}, {"$inc": {"lines.$.count": 2}})
    chosen = [{"one.sku": {"$exists": True, "$eq": "c"}}]
    carts.update_one({}, {"$inc": {"lines.$[one].count": 1}}, array_filters=chosen)
    carts.update_one({}, {"$pull": {"lines": {"count": {"$exists": False}}}, "$inc": {"credits": -1}})
    assert carts.find_one() == Cart(0, [Line("a", 5), Line("b", 3), Line("c", 2)], credits=9)


def test_rename_moves_what_is_stored_beside_an_update_of_a_default() -> None:
    class Moves(BaseModel):
        here: Line | None = None
        there: Line | None = None
        credits: int = 10

    moved, replaced = {"sku": "a", "gift": 1}, {"sku": "b", "paid": True}
    things = holding(Moves, {"here": moved | {"count": 1}, "there": replaced}, {"old": moved, "there": replaced})
    things.update_many({}, {"$rename": {"here": "there"}, "$inc": {"credits": -1}})
    assert things.raw.find().to_list() == [
        {"_id": 0, "there": moved | {"count": 1}, "credits": 9},
        {"_id": 1, "old": moved, "there": replaced, "credits": 9},
    ]


@pytest.mark.parametrize("search", [{"$text": {"$search": "tea"}}, {"at": {"$near": [0, 0], "$maxDistance": 9}}])
def test_search_beside_exists_sees_the_default(search: Any) -> None:
    model = create_model("Place", at=list[float], name=str, credits=(int, 10))
    indexes = [zkv.Index([("at", "2d")]), zkv.Index([("name", "text")])]
    places = holding(model, {"at": [1, 1], "name": "tea"}, indexes=indexes)
    assert places.find_one(search | {"credits": {"$exists": False, "$gt": 9}}).name == "tea"
