"""A client with an old collection in its cache answers as a client without a cache does."""

from collections.abc import Callable
from datetime import UTC, datetime
from typing import Any

import pytest

from tests.documents.store.shop import USERS, Shop
from tests.documents.store.stepping import Running, all_of, at_each_step, tiny_pages  # noqa: F401  a fixture
from zkv.core.client.request import KeyRequest, Request
from zkv.documents.errors import Code
from zkv.documents.store.document_store import DocumentStore
from zkv.documents.store.layout.collection import Namespace
from zkv.documents.store.layout.requests import Steps
from zkv.errors import Unavailable

PEOPLE = Namespace("shop", "people")
SOURCE = Namespace("shop", "source")
LONG_AGO = datetime(2000, 1, 1, tzinfo=UTC)
TTL = {"key": {"at": 1}, "expireAfterSeconds": 1}
Operation = Callable[[DocumentStore], Steps[Any]]


def replaced(client: DocumentStore) -> Steps[None]:
    yield from client.drop_collection(USERS)
    yield from client.insert(USERS, [{"_id": 7, "a": 7, "b": 7}])


CHANGES: dict[str, Operation] = {
    "drop": lambda client: client.drop_collection(USERS),
    "replace": replaced,
    "rename": lambda client: client.rename_collection(USERS, PEOPLE),
    "new index": lambda client: client.create_indexes(USERS, [{"key": {"b": 1}, "unique": True}]),
    "no index": lambda client: client.drop_indexes(USERS, "a_1"),
    "multikey": lambda client: client.insert(USERS, [{"_id": 3, "a": [0, 9], "b": 3}]),
    "hidden": lambda client: client.modify_collection(USERS, {"index": {"name": "a_1", "hidden": True}}),
    "validator": lambda client: client.modify_collection(USERS, {"validator": {"b": {"$lt": 5}}}),
}
COMMANDS: dict[str, Operation] = {
    "create a": lambda client: client.create_indexes(USERS, [{"key": {"a": 1}, "unique": True}]),
    "create other a": lambda client: client.create_indexes(USERS, [{"key": {"c": 1}, "name": "a_1"}]),
    "drop b": lambda client: client.drop_indexes(USERS, "b_1"),
    "drop all": lambda client: client.drop_indexes(USERS, "*"),
    "drop": lambda client: client.drop_collection(USERS),
    "hint a": lambda client: all_of(client.find(USERS, hint="a_1")),
    "hint b": lambda client: all_of(client.find(USERS, hint="b_1")),
    "empty range": lambda client: all_of(client.find(USERS, filter={"a": {"$gt": 8, "$lt": 1}})),
    "list": lambda client: client.list_indexes(USERS),
    "collMod": lambda client: client.modify_collection(USERS, {"index": {"name": "b_1", "hidden": True}}),
    "explain": lambda client: client.explain(USERS, {"find": "users", "filter": {"a": 1, "b": 1}}),
    "count": lambda client: client.count(USERS, {"b": 1}, hint="b_1"),
    "count all": lambda client: client.count(USERS, hint="b_1"),
    "distinct": lambda client: client.distinct(USERS, "b", hint="b_1"),
    "statistics": lambda client: client.collection_stats(USERS),
    "update": lambda client: client.update(USERS, [{"q": {"b": 1}, "u": {"$set": {"c": 1}}, "hint": "b_1"}]),
    "delete": lambda client: client.delete(USERS, [{"q": {"b": 1}, "limit": 0, "hint": "b_1"}]),
    "merge on a": lambda client: all_of(client.aggregate(SOURCE, [{"$merge": {"into": "users", "on": "a"}}])),
    "merge on b": lambda client: all_of(client.aggregate(SOURCE, [{"$merge": {"into": "users", "on": "b"}}])),
    "out": lambda client: all_of(client.aggregate(SOURCE, [{"$out": "users"}])),
    "lookup": lambda client: all_of(
        client.aggregate(SOURCE, [{"$lookup": {"from": "users", "pipeline": [], "as": "all"}}])
    ),
}


def outcome(change: Operation, command: Operation, *, has_cache: bool) -> list[Any]:
    shop = Shop()
    shop.insert({"_id": 1, "a": 1, "b": 1}, {"_id": 2, "a": 2, "b": 2})
    shop.run(shop.client.insert(SOURCE, [{"_id": 9, "a": 9, "b": 9}]))
    shop.run(shop.client.create_indexes(USERS, [{"key": {"a": 1}, "unique": True}]))
    shop.find()
    other = shop.new_client()
    shop.run(change(other))
    steps = command(shop.client if has_cache else shop.new_client())
    return [Running(shop, one).finish() for one in (steps, other.list_indexes(USERS), all_of(other.find(USERS)))]


@pytest.mark.slow
@pytest.mark.parametrize("command", COMMANDS)
def test_cache_changes_no_outcome(command: str) -> None:
    for name, change in CHANGES.items():
        cached, fresh = (outcome(change, COMMANDS[command], has_cache=one) for one in (True, False))
        assert cached == fresh, name


def test_a_collection_that_is_renamed_while_it_is_read_is_not_cached_under_the_old_name() -> None:
    def make() -> Shop:
        shop = Shop()
        shop.run(shop.new_client().insert(USERS, [{"_id": 1}]))
        return shop

    for shop, running in at_each_step(make, lambda shop: shop.client.count(USERS)):
        shop.run(shop.new_client().rename_collection(USERS, PEOPLE))
        running.finish()
        shop.insert({"_id": 2})
        assert shop.run(all_of(shop.client.find(PEOPLE))) == [{"_id": 1}]


def test_a_collection_cannot_replace_itself() -> None:
    shop = Shop()
    shop.insert({"_id": 1})
    assert (
        Running(shop, shop.client.rename_collection(USERS, USERS, drop_target=True)).finish() == Code.IllegalOperation
    )
    assert shop.find() == [{"_id": 1}]


def test_a_refused_collmod_changes_nothing() -> None:
    shop = Shop()
    shop.insert({"_id": 1})
    command = {"validator": {"a": 1}, "index": {"name": "a_1", "hidden": True}}
    assert Running(shop, shop.client.modify_collection(USERS, command)).finish() == Code.IndexNotFound
    assert shop.insert({"_id": 2}) == {"n": 1}


def test_expiry_uses_an_index_of_another_client() -> None:
    shop = Shop()
    shop.insert({"_id": 1, "at": LONG_AGO})
    shop.run(shop.new_client().create_indexes(USERS, [TTL, {"key": {"b": 1}, "expireAfterSeconds": None}]))
    assert shop.run(shop.client.expire()) == 1


def test_expiry_keeps_documents_outside_of_a_partial_index() -> None:
    shop = Shop()
    shop.insert({"_id": 1, "at": LONG_AGO, "a": 1}, {"_id": 2, "at": LONG_AGO.replace(year=1990), "a": 1})
    partial = {"at": {"$gte": LONG_AGO}, "$and": [{"a": 1}]}
    shop.run(shop.client.create_indexes(USERS, [{**TTL, "partialFilterExpression": partial}]))
    shop.run(shop.client.expire())
    assert [one["_id"] for one in shop.find()] == [2]


@pytest.mark.usefixtures("tiny_pages")
@pytest.mark.parametrize(
    "change",
    [
        lambda client: client.drop_indexes(USERS, "at_1"),
        lambda client: client.modify_collection(USERS, {"index": {"name": "at_1", "expireAfterSeconds": 10**9}}),
    ],
    ids=["drop", "collMod"],
)
def test_no_document_expires_after_a_change_of_its_index(change: Operation) -> None:
    def make() -> Shop:
        shop = Shop()
        shop.insert(*({"_id": number, "at": LONG_AGO} for number in range(5)))
        shop.run(shop.client.create_indexes(USERS, [TTL]))
        return shop

    for shop, running in at_each_step(make, lambda shop: shop.new_client().expire()):
        shop.run(change(shop.client))
        left = shop.find()
        running.finish()
        assert shop.find() == left


def test_an_unavailable_collection_stops_no_housekeeping_of_others() -> None:
    shop = Shop()
    names = [Namespace("shop", name) for name in "abcdef"]
    for namespace in names:
        shop.run(shop.client.create_indexes(namespace, [TTL]))
        shop.run(shop.client.insert(namespace, [{"at": LONG_AGO}]))
    catalogue = shop.client._state.catalogue
    ids = [one.id for one in shop.run(catalogue.all_names())]
    for namespace in names[3:]:
        shop.run(catalogue.drop(namespace))
    unavailable = (ids[0], min(ids[3:]))

    def fail(request: Request[Any]) -> None:
        items = request.items if isinstance(request, KeyRequest) else ()
        keys = [item if isinstance(item, bytes) else getattr(item, "key", None) or item.start for item in items]
        if any(key.startswith(unavailable) for key in keys):
            raise Unavailable("the shard has no leader")

    shop.memory.before = fail
    for work in (shop.client.expire(), shop.client.collect_garbage()):
        with pytest.raises(Unavailable):
            shop.run(work)
    assert {key[:16] for key in shop.memory.keys if key[16:18] == b"/d"} == set(unavailable)
