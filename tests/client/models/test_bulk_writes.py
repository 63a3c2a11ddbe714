"""`bulk_write` of collections with dicts and with models: options, errors, indexes and the number of requests."""

import pickle
from dataclasses import dataclass
from datetime import UTC, datetime
from functools import partial
from typing import Any
from uuid import UUID

import pymongo
import pytest
from pydantic import create_model
from pymongo import DeleteMany, DeleteOne, InsertOne, ReplaceOne, UpdateMany, UpdateOne
from pymongo.collation import Collation

import zkv
from tests.client.models.memory_database import database, holding, of_app, refused
from tests.documents.store.shop import Shop

UNIQUE = [zkv.Index("name", unique=True)]
ADD = {"$inc": {"count": 1}}


@dataclass
class Item:
    id: int
    name: str
    count: int = 0


def test_result_counts_each_kind_of_request() -> None:
    items, new = database(Shop()).items, {"count": 5}
    result = items.bulk_write(
        iter(
            [
                InsertOne(new),
                UpdateOne({"_id": 1}, ADD, upsert=True),
                ReplaceOne({"_id": 2}, {"count": 0}, upsert=True),
                UpdateMany({}, [{"$set": {"count": {"$max": ["$count", 1]}}}]),
                DeleteOne({"count": 5}),
                DeleteMany({"count": 1}),
            ]
        )
    )
    assert result == zkv.BulkWriteResult(1, 3, 1, 3, 2, {0: new["_id"]}, {1: 1, 2: 2})
    assert items.bulk_write([]) == (0, 0, 0, 0, 0, {}, {})


@pytest.mark.parametrize("ordered", [True, False])
def test_error_says_what_has_taken_effect(ordered: bool) -> None:
    items = holding(Item, {"name": "a"}, indexes=UNIQUE)
    requests = [InsertOne(Item(id, name)) for id, name in enumerate("bacb", 1)]
    with pytest.raises(zkv.BulkWriteError, match="request 1") as caught:
        items.bulk_write(requests, ordered=ordered)
    error = pickle.loads(pickle.dumps(caught.value))
    assert (error.code, error.effect, error.details["keyValue"]) == (11000, "unknown", {"name": "a"})
    assert {at: one.effect for at, one in error.errors.items()} == dict.fromkeys([1] if ordered else [1, 3], "none")
    assert error.result.inserted_ids == ({0: 1} if ordered else {0: 1, 2: 3})
    with pytest.raises(zkv.BulkWriteError, match="nothing was written"):
        items.bulk_write([UpdateOne({"id": 9}, ADD), requests[1]], ordered=ordered)


def test_failure_after_a_write_has_an_unknown_effect(monkeypatch: pytest.MonkeyPatch) -> None:
    items = holding(Item, {"name": "a"})

    def fail(*_: Any, **__: Any) -> None:
        raise zkv.Unavailable("no leader")

    monkeypatch.setattr(type(items._scope.client_store()), "delete", fail)
    with pytest.raises(zkv.Unavailable, match="before position 1 had run; the write may or may not"):
        items.bulk_write([UpdateOne({"id": 0}, ADD), DeleteOne({})])
    with pytest.raises(zkv.Unavailable, match="nothing was written"):
        items.bulk_write([DeleteOne({})])


class NewerDelete(DeleteOne):
    def _add_to_bulk(self, bulkobj: Any) -> None:
        bulkobj.add_delete({}, 1, newer=True)


@pytest.mark.parametrize(
    ("wrong", "error", "text"),
    [
        ({"name": "b"}, zkv.DocumentError, "InsertOne.*not dict"),
        (DeleteOne({}, namespace="shop.others"), zkv.UnsupportedArgument, "namespace"),
        (NewerDelete({}), zkv.UnsupportedArgument, "newer"),
        (DeleteOne({}, collation="en"), zkv.DocumentError, "collation"),
        (InsertOne({"name": "b"}), zkv.CodecError, "dict"),
        (UpdateOne({"nmae": "a"}, ADD), zkv.CodecError, "nmae"),
        (UpdateOne({}, {"name": "b"}), zkv.CodecError, "operators"),
        (DeleteOne({}, hint=[("nmae", 1)]), zkv.CodecError, "nmae"),
    ],
)
def test_invalid_request_is_refused_before_any_has_run(wrong: Any, error: type[Exception], text: str) -> None:
    items = holding(Item, {"name": "a"})
    with pytest.raises(error, match=f"request 1: .*{text}.*nothing was written"):
        items.bulk_write([DeleteMany({}), wrong], ordered=False)
    assert items.count_documents({}) == 1


@pytest.mark.parametrize("is_typed", [True, False])
def test_collation_and_hint_are_honoured(is_typed: bool) -> None:
    items = holding(Item, {"name": "a"}, {"name": "b"}, indexes=["name"])
    handle, new = (items, Item(0, "a")) if is_typed else (items.raw, {"name": "a"})
    kinds = [partial(one, update=ADD) for one in (UpdateOne, UpdateMany)] + [partial(ReplaceOne, replacement=new)]
    any_case = Collation("en", strength=2)
    assert handle.bulk_write([one({"name": "A"}, collation=any_case) for one in kinds]).matched_count == 3
    assert handle.bulk_write([one({"name": "a"}, hint=[("name", 1)]) for one in kinds]).matched_count == 3
    with pytest.raises(zkv.BulkWriteError, match=r"request 0 and 4 more: .*hint"):
        handle.bulk_write([one({"name": "a"}, hint="none") for one in (*kinds, DeleteOne, DeleteMany)], ordered=False)
    deletes = [DeleteOne({"name": "A"}, any_case), DeleteMany({"name": "B"}, any_case)]
    assert handle.bulk_write(deletes).deleted_count == 2


@pytest.mark.skipif(pymongo.version_tuple < (4, 11), reason="its requests have no sort")
def test_sort_chooses_the_document() -> None:
    items = holding(Item, {"name": "a"}, {"name": "b"}, {"name": "c"})
    items.bulk_write([UpdateOne({}, ADD, sort={"id": -1}), ReplaceOne({"count": 0}, Item(1, "d"), sort={"name": -1})])
    assert items.find().to_list() == [Item(0, "a"), Item(1, "d"), Item(2, "c", 1)]


@pytest.mark.parametrize("ordered", [True, False])
def test_dropped_index_is_created_again(ordered: bool) -> None:
    shop = Shop()
    items = holding(Item, {"name": "a"}, indexes=UNIQUE, shop=shop)
    items.insert_one(Item(1, "b"))
    database(shop).things.drop_index("name_1")
    with pytest.raises(zkv.BulkWriteError) as caught:
        items.bulk_write([InsertOne(Item(id, name)) for id, name in enumerate("cda", 2)], ordered=ordered)
    assert ([*caught.value.errors], caught.value.code, caught.value.result.inserted_count) == ([2], 11000, 2)


def test_bulk_repairs_the_duplicates_that_block_an_index() -> None:
    shop = database(Shop())
    shop.things.insert_many([{"_id": id, "name": "a", "count": 0} for id in range(3)])
    items = shop.collection("things", Item, indexes=UNIQUE)
    with refused("cannot be created") as caught:
        items.bulk_write([UpdateOne({"id": id}, {"$set": {"name": "b"}}) for id in (1, 2)])
    assert ([*caught.value.errors], items.distinct("name")) == ([1], ["a", "b"])


@dataclass
class Product:
    id: UUID
    number: int
    until: datetime
    count: int = 0


@pytest.mark.parametrize("key", ["id", "number"])
@pytest.mark.parametrize("has_ttl", [False, True])
def test_typed_upserts_share_their_requests(key: str, has_ttl: bool) -> None:
    shop, until = Shop(), datetime(2100, 1, 1, tzinfo=UTC)
    indexes = [zkv.Index("number", unique=True), *[zkv.Index("until", expireAfterSeconds=0)] * has_ttl]
    products = of_app(shop).collection("products", Product, indexes=indexes)
    wanted = [Product(UUID(int=number), number, until, 1) for number in range(200)]
    products.insert_many(wanted[::2])
    requests = [ReplaceOne({key: getattr(one, key)}, one, upsert=True) for one in wanted]
    assert shop.requests_of(lambda: products.bulk_write(requests)) <= 10
    assert products.find().to_list() == wanted


def test_older_form_that_arrives_before_the_commit_is_matched(monkeypatch: pytest.MonkeyPatch) -> None:
    shop, reads_text = Shop(), create_model("Item", id=int, name=str, count=int)
    items = holding(reads_text, {"name": "a", "count": 1}, indexes=["count"], shop=shop)
    items.update_one({"count": 1}, ADD)
    write = shop.memory.write

    def after_old_release(operations: Any) -> Any:
        monkeypatch.undo()
        database(shop).things.insert_one({"_id": 1, "name": "b", "count": "7"})
        return write(operations)

    monkeypatch.setattr(shop.memory, "write", after_old_release)
    upserts = [UpdateOne({"count": id}, {"$set": {"name": "c"}, "$setOnInsert": {"id": id}}, True) for id in (6, 7)]
    result = items.bulk_write(upserts)
    assert (result.matched_count, result.upserted_ids) == (1, {0: 6})
