"""Two releases write at once: the old one has a `str` where the new one has another type."""

from contextlib import suppress
from itertools import count
from typing import Any
from uuid import UUID

import pytest
from pydantic import create_model

import zkv
from tests.client.models.memory_database import database, migrate, refused
from tests.client.models.orders import ID
from tests.documents.store.shop import Shop
from zkv.client.documents.blocking import Scope
from zkv.documents.store.layout.collection import Namespace, encode_indexes, with_indexes
from zkv.documents.store.reading.intercepted_requests import with_requests

THINGS = Namespace("shop", "things")
Old = create_model("Old", id=str, key=str, name=(str, "a"))
New = create_model("New", id=int, key=UUID, name=(str, "a"))
LAYOUTS = pytest.mark.parametrize("shard_key", [None, "_id", "key"])
TWINS = pytest.mark.parametrize(
    "twin", [Old(id="007", key=UUID(int=3).hex), Old(id="other", key=ID.urn)], ids=["id", "key"]
)


def releases(shard_key: str | None) -> tuple[Shop, Any, Any]:
    """Return a store, and the collection as a client of each release has it."""
    shop = Shop()
    if shard_key:
        shop.run(shop.client.shard_collection(THINGS, {shard_key: "hashed"}, is_unique=False))
    else:
        database(shop).create_collection("things")
    old, new = (database(shop).collection("things", one, indexes=[zkv.Index("key", unique=True)]) for one in (Old, New))
    new.ensure_indexes()
    old.ensure_indexes()
    return shop, old, new


@LAYOUTS
@TWINS
def test_new_model_meets_the_first_text_at_once(shard_key: str | None, twin: Any) -> None:
    _, old, new = releases(shard_key)
    new.insert_one(New(id=1, key=UUID(int=1)))
    old.raw.insert_one({"_id": twin.id, "key": twin.key})
    with refused("--old-release-stopped") if twin.id == "other" else pytest.raises(zkv.DocumentError):
        new.insert_one(New(id=7, key=ID))
    assert new.raw.count_documents({}) == 2


@LAYOUTS
def test_the_type_changes_only_after_the_other_release_has_stopped(shard_key: str | None) -> None:
    _, old, new = releases(shard_key)
    new.insert_one(New(id=7, key=ID))
    new.delete_many({})
    for things, document in ((old, Old(id="8", key=ID.hex)), (new, New(id=9, key=UUID(int=9)))):
        for is_check in (True, False):
            assert {one.kind for one in migrate(things, is_check=is_check).problems} == {"weakened"}
        with refused("--old-release-stopped"):
            things.insert_one(document)
        assert migrate(things, old_release_stopped=True).passed
        things.insert_one(document)


def test_stored_decoy_only_gives_its_changed_options_to_the_index() -> None:
    model, shop = create_model("Thing", key=(str | None, None)), Shop()
    things = database(shop).collection("things", model, indexes=[zkv.Index("key", unique=True)])
    things.insert_many([model(), model()])
    collection = shop.run(shop.client._state.catalogue.current(THINGS))
    [index] = [one for one in collection.indexes if one.allows_many_nulls]
    decoy = index._replace(number=0xC000, kind="2dsphere", options={"unique": True, "hidden": True})
    row = encode_indexes(collection._replace(indexes=(decoy, index)))
    hidden = index._replace(options={**index.options, "hidden": True})
    assert with_indexes(collection, row, collection.versions).indexes == (hidden,)


def insert(shop: Shop, things: Any, model: Any, in_transaction: bool, before_request: Any = lambda one: one) -> None:
    """Insert the model, unless it is a duplicate or its transaction has a conflict."""
    with suppress(zkv.DocumentError):
        if not in_transaction:
            shop.run(with_requests(things._methods.insert_one(model), before_request))
            return
        transaction = shop.new_client().begin_transaction()
        inner = zkv.Database(Scope(None, lambda: transaction.store), "shop").collection("things", type(model))
        shop.run(with_requests(transaction.within(inner._methods.insert_one(model)), before_request))
        shop.run(with_requests(transaction.commit(), before_request))


def race(shard_key: str | None, models: list[Any], in_transaction: bool, place: int) -> bool:
    """Insert the second model before one request of the first one's insert. Returns whether that has so many."""
    shop, old, new = releases(shard_key)
    things, requests = {Old: old, New: new}, count()

    def before_request(request: Any) -> Any:
        if next(requests) == place:
            insert(shop, things[type(models[1])], models[1], in_transaction=False)
        return request

    insert(shop, things[type(models[0])], models[0], in_transaction, before_request)
    assert new.raw.count_documents({}) == 1
    return next(requests) > place


@pytest.mark.slow
@LAYOUTS
@TWINS
@pytest.mark.parametrize("in_transaction", [False, True])
@pytest.mark.parametrize("order", [1, -1])
def test_one_of_two_racing_twins_is_stored(shard_key: str | None, twin: Any, in_transaction: bool, order: int) -> None:
    place = 0
    while race(shard_key, [New(id=7, key=ID), twin][::order], in_transaction, place):
        place += 1


@LAYOUTS
def test_id_filter_with_a_hit_also_finds_an_unusual_twin(shard_key: str | None) -> None:
    _, old, new = releases(shard_key)
    new.insert_one(New(id=7, key=ID))
    old.raw.insert_one({"_id": "007", "key": UUID(int=1), "name": "b"})
    for query in ({"id": 7}, {"id": 7, "name": {"$ne": "c"}}, {"id": {"$in": [7, 8]}}):
        assert (len(new.find(query).to_list()), new.count_documents(query)) == (2, 2)
        assert new.distinct("name", query) == ["a", "b"]
        assert new.find_one(query, sort={"name": -1}).name == "b"
        assert new.find_one_and_update(query, {"$max": {"name": "a"}}, sort={"name": -1}).name == "b"
    assert new.find_one({"id": 7, "name": "b"})
    assert new.update_one({"id": 7, "name": "b"}, {"$set": {"name": "c"}}).modified_count == 1
    assert new.delete_many({"id": 7}).deleted_count == 2
