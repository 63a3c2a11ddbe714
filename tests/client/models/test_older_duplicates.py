"""Unique values and ids that an older release has stored as text."""

from functools import partial
from typing import Any
from uuid import UUID

import pytest
from pydantic import create_model

import zkv
from tests.client.models.memory_database import database, holding
from tests.client.models.orders import DAY, ID
from tests.documents.store.shop import Shop
from zkv.documents.store.layout.collection import Namespace

OTHER = UUID(int=99)
TEXTS = pytest.mark.parametrize(("value", "text"), [(ID, str(ID)), (ID, ID.hex), (DAY, str(DAY))])
duplicate = partial(pytest.raises, zkv.DocumentError, match="E11000")


@TEXTS
def test_unique_value_meets_its_text(value: Any, text: str) -> None:
    model = create_model("Thing", id=int, key=(type(value) | None, None))
    things = holding(model, {"key": text}, {}, indexes=[zkv.Index("key", unique=True)])
    for write in (
        partial(things.insert_one, model(id=2, key=value)),
        partial(things.insert_many, [model(id=2, key=value), model(id=3)], ordered=False),
        partial(things.replace_one, {"id": 1}, model(id=1, key=value)),
        partial(things.update_many, {"key": None}, {"$set": {"key": value}}),
        partial(things.update_one, {"id": 2}, {"$set": {"key": value}}, upsert=True),
    ):
        with duplicate():
            write()
    assert things.replace_one({"id": 0}, model(id=0, key=value)).modified_count == 1
    assert {one.id: one.key for one in things.find()} == {0: value, 1: None, 3: None}


@TEXTS
@pytest.mark.parametrize("is_sharded", [False, True])
def test_id_meets_its_text(value: Any, text: str, is_sharded: bool) -> None:
    model, base = create_model("Thing", id=type(value), count=(int, 0)), database(Shop())
    base.create_collection("things", sharded=is_sharded).insert_one({"_id": text})
    things = base.collection("things", model)
    with duplicate():
        things.insert_one(model(id=value))
    with duplicate():
        things.replace_one({"count": 1}, model(id=value), upsert=True)
    things.delete_one({"id": value})
    things.insert_one(model(id=value))


def test_compound_key_meets_its_other_form_in_both_directions() -> None:
    model = create_model("User", id=int, tenant=UUID, name=str)
    users = holding(
        model, {"tenant": str(ID), "name": "a"}, indexes=[zkv.Index({"tenant": -1, "name": 1}, unique=True)]
    )
    users.insert_one(model(id=1, tenant=ID, name="b"))
    for id, name in enumerate("ba"):
        with duplicate():
            users.update_one({"id": id}, {"$set": {"name": name}})


def test_item_of_a_nested_list_meets_its_text() -> None:
    model = create_model("Thing", part=create_model("Part", keys=list[UUID]))
    things = holding(model, {"part": {"keys": [str(ID)]}}, indexes=[zkv.Index("part.keys", unique=True)])
    with duplicate():
        things.insert_one(model(part={"keys": [OTHER, ID]}))
    assert things.update_one({}, {"$push": {"part.keys": OTHER}}).modified_count == 1


def test_existing_duplicates_stay_writable_and_a_union_keeps_both_types() -> None:
    indexes = [zkv.Index("key", unique=True)]
    things = holding(create_model("Thing", key=UUID, count=(int, 0)), {"key": str(ID)}, {"key": ID}, indexes=indexes)
    assert things.update_many({}, {"$inc": {"count": 1}}).modified_count == 2
    model = create_model("Either", key=UUID | str)
    assert holding(model, {"key": str(ID)}, indexes=indexes).insert_one(model(key=ID)).inserted_id


def test_sharded_collection_is_searched_for_text_ids_only_now_and_then() -> None:
    model, base = create_model("Thing", id=UUID), database(shop := Shop())
    base.create_collection("things", sharded=True)
    things = base.collection("things", model)
    counts = [shop.requests_of(partial(things.insert_one, model(id=UUID(int=number)))) for number in range(3)]
    assert counts[-1] == 1
    things.raw.insert_one({"_id": str(ID)})
    shop.wait(10)
    with duplicate():
        things.insert_one(model(id=ID))


@pytest.mark.parametrize("name", ["id", "key"])
def test_bulk_insert_meets_text_that_a_shard_key_has_placed_elsewhere(name: str) -> None:
    model, shop = create_model("Thing", id=UUID, key=UUID), Shop()
    shop.run(shop.client.shard_collection(Namespace("shop", "things"), {"key": 1}, is_unique=True))
    things = holding(model, {"_id": str(OTHER), "key": str(OTHER)}, shop=shop)
    new = [model(id=UUID(int=number), key=UUID(int=number)) for number in range(10)]
    setattr(new[4], name, OTHER)
    with duplicate():
        things.insert_many(new, ordered=False)
    assert things.count_documents({}) == 10
