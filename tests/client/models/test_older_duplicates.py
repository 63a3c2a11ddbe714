"""Unique values and ids that an older release has stored as text."""

from datetime import UTC, datetime
from decimal import Decimal
from functools import partial
from random import Random
from typing import Any
from uuid import UUID

import pytest
from pydantic import create_model

import zkv
from tests.client.models.memory_database import database, holding, migrate, refused
from tests.client.models.orders import DAY, ID
from tests.documents.store.shop import Shop
from zkv.documents.store.layout.collection import Namespace

OTHER = UUID(int=99)
SPELLINGS = [
    *[(ID, text) for text in (str(ID), ID.hex.upper(), ID.urn, f"{{{ID}}}")],
    *[(DAY, text) for text in (str(DAY), f"{DAY}T00:00:00Z")],
    *[(70, text) for text in ("70", "0070", " +7_0.0")],
    *[(Decimal("1.50"), text) for text in ("1.5", "0.015E+2", "1.\u0665")],
    *[(datetime(2030, 1, 1, tzinfo=UTC), text) for text in ("2029-12-31T23:00:00-01:00", "1893456000")],
]
TEXTS = pytest.mark.parametrize(("value", "text"), SPELLINGS)
duplicate = partial(pytest.raises, zkv.DocumentError, match="E11000")
unmigrated = partial(refused, "--old-release-stopped")


@pytest.mark.parametrize(("value", "text"), [one for one in SPELLINGS if not one[1].endswith("-01:00")])
def test_unique_value_waits_until_its_text_is_migrated(value: Any, text: str) -> None:
    model = create_model("Thing", id=int, key=(type(value) | None, None))
    things = holding(model, {"key": text}, {}, indexes=[zkv.Index("key", unique=True)])
    for write in (
        partial(things.insert_one, model(id=2, key=value)),
        partial(things.insert_many, [model(id=2, key=value), model(id=3)], ordered=False),
        partial(things.replace_one, {"id": 1}, model(id=1, key=value)),
        partial(things.update_many, {"key": None}, {"$set": {"key": value}}),
        partial(things.update_one, {"id": 2}, {"$set": {"key": value}}, upsert=True),
    ):
        with unmigrated():
            write()
    assert migrate(things, old_release_stopped=True).passed
    with duplicate():
        things.insert_one(model(id=2, key=value))
    assert {one.id: one.key for one in things.find()} == {0: value, 1: None, 3: None}


@TEXTS
@pytest.mark.parametrize("is_sharded", [False, True])
def test_id_meets_its_text(value: Any, text: str, is_sharded: bool) -> None:
    model, base = create_model("Thing", id=type(value), count=(int, 0)), database(Shop())
    base.create_collection("things", sharded=is_sharded).insert_one({"_id": text})
    things = base.collection("things", model)
    assert things.find_one({"id": value}) == model(id=value)
    with unmigrated():
        things.insert_one(model(id=value))
    assert [migrate(things, old_release_stopped=stopped).passed for stopped in (False, True)] == [False, True]
    with duplicate():
        things.insert_one(model(id=value))
    with duplicate():
        things.replace_one({"count": 1}, model(id=value), upsert=True)
    things.delete_one({"id": value})
    things.insert_one(model(id=value))


@TEXTS
def test_old_model_stores_no_text_beside_a_value(value: Any, text: str) -> None:
    old, new, base = create_model("Old", id=str), create_model("New", id=type(value)), database(Shop())
    base.create_collection("things")
    base.collection("things", new).insert_one(new(id=value))
    with unmigrated():
        base.collection("things", old).insert_one(old(id=text))


def test_compound_key_with_text_takes_no_new_entry() -> None:
    model, index = (
        create_model("User", id=int, tenant=UUID, name=str),
        zkv.Index({"name": 1, "tenant": -1}, unique=True),
    )
    users = holding(model, {"tenant": str(ID), "name": "a"}, {"tenant": ID, "name": "b"}, indexes=[index])
    for id, name in enumerate("ba"):
        with unmigrated():
            users.update_one({"id": id}, {"$set": {"name": name}})


def test_long_compound_key_meets_text() -> None:
    model, index = create_model("User", name=str, key=int), zkv.Index({"name": 1, "key": 1}, unique=True)
    users = holding(model, {"name": "a" * 2_000, "key": 1}, indexes=[index])
    users.insert_one(model(name="a" * 2_000, key=2))
    users.raw.insert_one({"name": "a" * 2_000, "key": "07"})
    with unmigrated():
        users.insert_one(model(name="a" * 2_000, key=7))


def test_item_of_a_nested_list_meets_text() -> None:
    model = create_model("Thing", part=create_model("Part", keys=list[UUID]))
    things = holding(model, {"part": {"keys": [str(ID)]}}, indexes=[zkv.Index("part.keys", unique=True)])
    with unmigrated():
        things.insert_one(model(part={"keys": [OTHER, ID]}))


@pytest.mark.parametrize("other", ["7", 7])
@pytest.mark.parametrize("name", ["_id", "key"])
def test_two_spellings_fail_the_check_and_the_run(name: str, other: Any) -> None:
    model, indexes = create_model("Thing", id=int, key=int), [zkv.Index("key", unique=True)]
    things = holding(model, {"key": 1, name: "007"}, {"key": 2, name: other}, indexes=indexes)
    for is_check in (True, False):
        assert migrate(things, is_check=is_check, old_release_stopped=True).problems


def test_existing_duplicates_stay_writable_and_a_union_keeps_both_types() -> None:
    indexes = [zkv.Index("key", unique=True)]
    things = holding(create_model("Thing", key=UUID, count=(int, 0)), {"key": str(ID)}, {"key": ID}, indexes=indexes)
    assert things.update_many({}, {"$inc": {"count": 1}}).modified_count == 2
    model = create_model("Either", key=UUID | str)
    assert holding(model, {"key": str(ID)}, indexes=indexes).insert_one(model(key=ID)).inserted_id


def test_sharded_collection_is_searched_for_text_ids_only_once_it_has_one() -> None:
    model, base = create_model("Thing", id=UUID), database(shop := Shop())
    base.create_collection("things", sharded=True)
    things = base.collection("things", model)
    counts = [shop.requests_of(partial(things.insert_one, model(id=UUID(int=number)))) for number in range(3)]
    assert counts[-1] == 1
    things.raw.insert_one({"_id": str(ID)})
    with duplicate():
        things.insert_one(model(id=ID))


@pytest.mark.parametrize("name", ["id", "key"])
def test_bulk_insert_meets_text_that_a_shard_key_has_placed_elsewhere(name: str) -> None:
    model, shop = create_model("Thing", id=UUID, key=UUID), Shop()
    shop.run(shop.client.shard_collection(Namespace("shop", "things"), {"key": 1}, is_unique=True))
    things = holding(model, {"_id": str(OTHER), "key": str(OTHER)}, shop=shop)
    migrate(things, old_release_stopped=True)
    new = [model(id=UUID(int=number), key=UUID(int=number)) for number in range(10)]
    setattr(new[4], name, OTHER)
    with duplicate():
        things.insert_many(new, ordered=False)
    assert things.count_documents({}) == 10


@pytest.mark.parametrize("is_sharded", [False, True])
def test_bulk_insert_meets_the_first_text_at_once(is_sharded: bool) -> None:
    model, base = create_model("Thing", id=int), database(Shop())
    base.create_collection("things", sharded=is_sharded)
    things = base.collection("things", model)
    things.insert_many([model(id=id) for id in range(10)])
    things.raw.insert_one({"_id": "014"})
    with duplicate():
        things.insert_many([model(id=id) for id in range(10, 20)], ordered=False)
    assert sorted(one.id for one in things.find()) == list(range(20))


@pytest.mark.slow
def test_search_skips_no_spelling() -> None:
    model, random = create_model("Thing", id=int), Random(1)
    numbers = random.sample(range(-20, 130), 50)
    texts = [random.choice(["{}", "{:04}", "{:+}", " {}", "{}.0"]).format(one) for one in numbers[:40]]
    things = holding(model, *[{"_id": text} for text in texts])
    migrate(things, old_release_stopped=True)
    assert {one.id for one in things.find({"id": {"$in": numbers}})} == set(numbers[:40])
    for number in numbers[:40]:
        with duplicate():
            things.insert_one(model(id=number))
    things.insert_many([model(id=one) for one in numbers[40:]])


@pytest.mark.slow
def test_search_does_not_read_all_texts() -> None:
    model, shop, random = create_model("Thing", id=UUID), Shop(), Random(1)
    things = holding(model, *[{"_id": str(UUID(bytes=random.randbytes(16)))} for _ in range(2_000)], shop=shop)
    assert shop.requests_of(partial(things.find_one, {"id": ID})) < 20


def test_insert_without_text_takes_one_request() -> None:
    model, shop = create_model("Thing", id=int, key=int), Shop()
    things = holding(model, {"key": 0}, indexes=[zkv.Index("key", unique=True)], shop=shop)
    assert [shop.requests_of(partial(things.insert_one, model(id=id, key=id))) for id in (1, 2, 3)][-1] == 1


def test_one_update_cannot_make_both_forms_equal() -> None:
    model, index = create_model("User", tenant=int, name=str), zkv.Index({"tenant": 1, "name": 1}, unique=True)
    users = holding(model, {"tenant": "07", "name": "a"}, {"tenant": 7, "name": "b"}, indexes=[index])
    with unmigrated():
        users.update_many({}, {"$set": {"name": "c"}})


def test_filters_return_a_duplicate_that_raw_has_written() -> None:
    model, indexes = create_model("Thing", id=int, key=int), [zkv.Index("key", unique=True)]
    things = holding(model, {"_id": 7, "key": 1}, {"_id": "7", "key": "01"}, indexes=indexes)
    for query in ({"key": 1}, {"id": 7}, {"id": {"$in": [7, 8]}}):
        assert (len(things.find(query).to_list()), things.count_documents(query)) == (2, 2)


@pytest.mark.parametrize("key", [None, "_id", "name"])
def test_each_call_finds_an_unusual_id(key: str | None) -> None:
    model, shop = create_model("Thing", id=int, name=str, count=(int, 0)), Shop()
    if key:
        shop.run(shop.client.shard_collection(Namespace("shop", "things"), {key: "hashed"}, is_unique=False))
    things = holding(model, {"_id": "007", "name": "a"}, shop=shop)
    for query in ({"id": 7}, {"id": 7, "name": "a"}, {"$or": [{"id": 7}, {"id": 8}]}):
        assert (things.count_documents(query), things.distinct("name", query)) == (1, ["a"])
        assert things.find(query).to_list() == [things.find_one(query, sort={"name": 1})]
        for update in (things.update_one, things.update_many):
            assert update(query, {"$inc": {"count": 1}}).modified_count == 1
    assert things.delete_many({"id": 7}).deleted_count == 1
