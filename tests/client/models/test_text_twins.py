"""Two releases write at once: the old one has a `str` where the new one has another type."""

from contextlib import suppress
from functools import partial
from itertools import count
from typing import Any, Literal
from uuid import UUID

import pytest
from pydantic import create_model

import zkv
from tests.client.models.memory_database import database, migrate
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
duplicate = partial(pytest.raises, zkv.DocumentError, match="E11000")


def releases(shard_key: str | None) -> tuple[Shop, Any, Any]:
    """Return a store, and the collection as a client of each release has it."""
    shop = Shop()
    if shard_key:
        shop.run(shop.client.shard_collection(THINGS, {shard_key: "hashed"}, is_unique=False))
    old, new = (database(shop).collection("things", one, indexes=[zkv.Index("key", unique=True)]) for one in (Old, New))
    new.ensure_indexes()
    old.ensure_indexes()
    migrate(new)
    return shop, old, new


@LAYOUTS
@TWINS
@pytest.mark.parametrize("is_raw", [pytest.param(False, marks=pytest.mark.slow), True])
def test_new_model_meets_the_first_text_at_once(shard_key: str | None, twin: Any, is_raw: bool) -> None:
    _, old, new = releases(shard_key)
    new.insert_one(New(id=1, key=UUID(int=1)))
    if is_raw:
        old.raw.insert_one({"_id": twin.id, "key": twin.key})
    else:
        old.insert_one(twin)
    with duplicate():
        new.insert_one(New(id=7, key=ID))


@LAYOUTS
@TWINS
def test_old_model_is_refused_only_while_the_twin_exists(shard_key: str | None, twin: Any) -> None:
    _, old, new = releases(shard_key)
    new.insert_one(New(id=7, key=ID))
    with duplicate():
        old.insert_many([twin, Old(id="8", key=UUID(int=8).hex)], ordered=False)
    with duplicate():
        old.update_one({"id": "8"}, {"$set": {"key": ID.hex}})
    assert new.delete_one({"id": 7}).deleted_count == 1
    assert old.insert_one(twin).inserted_id == twin.id


def test_other_models_and_raw_store_text_beside_a_number() -> None:
    shop, first = Shop(), create_model("First", id=int, name=str, kind=(Literal["a", "b"], "a"))
    base = database(shop)
    base.collection("things", first).insert_many([first(id=id, name="") for id in range(3)])
    migrate(base.collection("things", first))
    for id, fields in enumerate([{"title": (str, "")}, {"name": (str, ""), "kind": (str, "c")}]):
        model = create_model("Second", id=str, **fields)
        database(shop).collection("things", model).insert_one(model(id=str(id)))
    base.collection("things").insert_one({"_id": "2", "name": ""})
    assert base.collection("things").count_documents({}) == 6


@pytest.mark.parametrize("kind", [int, UUID])
@pytest.mark.parametrize("is_migrated", [False, True])
def test_two_models_of_one_program_share_an_id_in_both_orders(kind: Any, is_migrated: bool) -> None:
    user, profile = create_model("User", id=kind, value=int), create_model("Profile", id=str, value=str)
    base = database(Shop())
    users, profiles = base.collection("things", user), base.collection("things", profile)
    first, second = (1, 2) if kind is int else (ID, UUID(int=2))
    users.insert_one(user(id=first, value=0))
    if is_migrated:
        migrate(users, profiles)
    profiles.insert_many([profile(id=str(id), value="a") for id in (first, second)])
    users.insert_one(user(id=second, value=0))
    assert users.raw.count_documents({}) == 4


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


def race(shard_key: str | None, models: list[Any], earlier: list[Any], in_transaction: bool, place: int) -> bool:
    """Insert the second model before one request of the first one's insert. Returns whether that has so many."""
    shop, old, new = releases(shard_key)
    things, requests = {Old: old, New: new}, count()
    for model in earlier:
        things[type(model)].insert_one(model)

    def before_request(request: Any) -> Any:
        if next(requests) == place:
            insert(shop, things[type(models[1])], models[1], in_transaction=False)
        return request

    insert(shop, things[type(models[0])], models[0], in_transaction, before_request)
    assert new.raw.count_documents({}) == len(earlier) + 1
    return next(requests) > place


@pytest.mark.slow
@LAYOUTS
@TWINS
@pytest.mark.parametrize("in_transaction", [False, True])
@pytest.mark.parametrize("order", [1, -1])
def test_one_of_two_racing_twins_is_stored(shard_key: str | None, twin: Any, in_transaction: bool, order: int) -> None:
    earlier = [New(id=1, key=UUID(int=1)), Old(id="2", key=UUID(int=2).hex)]
    for length in range(3):
        place = 0
        while race(shard_key, [New(id=7, key=ID), twin][::order], earlier[:length], in_transaction, place):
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
