"""Writes of one model on documents that another one has written: two names of a field, and whose fields are kept."""

from dataclasses import dataclass
from datetime import date
from decimal import Decimal
from enum import Enum
from functools import partial
from typing import Any
from uuid import uuid4

import pytest
from pydantic import AliasChoices, BaseModel, Field, create_model

import zkv
from tests.client.models.carts import Bill, Card, Cart, Line, Renamed
from tests.client.models.memory_database import holding
from tests.client.models.orders import models
from zkv.client.migrations.forms import in_form
from zkv.client.models.shapes import fields_in


class Aliased(BaseModel):
    count: int | None = Field(None, alias="n")


class Color(Enum):
    RED = "red"


class Tree(BaseModel):
    children: list["Tree"] = Field(default_factory=lambda: [Tree(children=[])])


class Token(BaseModel):
    value: Any = Field(default_factory=uuid4)


@pytest.mark.parametrize("unrelated", [1, "many"])
def test_unrelated_field_with_the_python_name_is_neither_read_nor_written(unrelated: Any) -> None:
    things = holding(Aliased, {"n": 1, "count": unrelated})
    assert things.find_one_and_update({"count": 1}, {"$inc": {"count": 1}}) == Aliased(n=1)
    things.replace_one({"count": 2}, Aliased(n=3))
    with pytest.raises(zkv.DocumentError, match="would be read in its place"):
        things.update_one({}, {"$unset": {"count": 1}})
    assert things.raw.find_one() == {"_id": 0, "n": 3, "count": unrelated}


def test_leftover_old_name_does_not_stop_a_read() -> None:
    assert holding(Renamed, {"remark": "a", "note": "outdated"}).find_one().remark == "a"


def test_old_name_that_is_set_back_to_the_default_is_noticed() -> None:
    things = holding(Renamed, {"note": "a"})
    things.update_one({}, {"$set": {"remark": "b"}})
    things.raw.update_one({}, {"$set": {"note": ""}})
    with pytest.raises(zkv.CodecError, match="different values"):
        things.find_one()
    with pytest.raises(zkv.DocumentError, match="different values"):
        things.replace_one({}, Renamed(id=0, remark="b"))
    things.raw.update_one({}, {"$unset": {"remark": 1}})
    assert things.find_one().remark == ""


def test_new_name_can_change_alone_and_outlive_the_old_one() -> None:
    things = holding(Renamed, {"note": "a"})
    things.update_one({}, {"$set": {"remark": "b"}})
    things.raw.update_one({}, {"$set": {"remark": "c"}})
    assert things.find_one().remark == "c"
    things.raw.update_one({}, {"$unset": {"note": 1}})
    assert in_form([things._declared], things.raw.find_one()) == {"_id": 0, "remark": "c"}


def test_renames_in_models_that_allow_or_forbid_extras() -> None:
    class Open(Renamed, extra="allow"):
        pass

    class Closed(Aliased, extra="forbid"):
        pass

    things = holding(Open, {"note": "a"}, {"remark": "a", "note": "extra"})
    things.update_many({}, {"$set": {"remark": "b"}})
    for one in things.find().to_list():
        things.replace_one({"id": one.id}, one.model_copy(update={"remark": "c"}))
    assert [one.model_extra for one in things.find()] == [{}, {"note": "extra"}]
    assert things.raw.distinct("note") == ["c", "extra"]
    things = holding(Closed, {"count": 1})
    things.replace_one({}, Closed(n=2))
    assert things.raw.find_one() == {"_id": 0, "n": 2}


def test_document_of_another_untagged_model_is_replaced_whole() -> None:
    lines = holding(Line, {"draft": "text"})
    lines.replace_one({}, Line("a"))
    assert lines.raw.find_one() == {"_id": 0, "sku": "a", "count": 1}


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
    things.replace_one({}, model(payments=[Card(number="1", fee=1), Card(number="2")]))
    assert [one.get("bank") for one in things.raw.find_one()["payments"]] == ["b", None]


@pytest.mark.parametrize(
    "factory",
    [
        lambda: Decimal("0.5"),
        lambda: Color.RED,
        lambda: Line("a"),
        lambda: date(2026, 5, 1),
        partial(int, 1),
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


def test_pull_by_exists_keeps_the_old_name_of_other_items() -> None:
    things = holding(models(items=list[Renamed])[0], {"items": [{"id": 1, "note": "a"}, {"id": 2, "remark": "b"}]})
    things.update_one({}, {"$pull": {"items": {"remark": {"$exists": True}}}})
    assert things.raw.find_one()["items"] == [{"id": 1, "note": "a"}]


def test_rename_moves_what_is_stored_beside_an_update_of_a_default() -> None:
    class Moves(BaseModel):
        here: Line | None = Field(None, validation_alias=AliasChoices("here", "old"))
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
