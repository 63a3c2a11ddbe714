"""The commit of a collection's first write creates it with its indexes (rule 102)."""

from collections.abc import Callable
from dataclasses import dataclass, field
from functools import partial
from itertools import count
from typing import Any

import pytest

import zkv
from tests.client.models.memory_database import database
from tests.documents.store.change_streams import all_events, watch
from tests.documents.store.shop import USERS, Shop
from tests.documents.store.stepping import run_interrupted
from zkv import Index
from zkv.documents.errors import Code
from zkv.documents.store.index_builds.declarations import records_of

pytestmark = pytest.mark.rule(102)


@dataclass
class User:
    id: int
    email: str
    phone: str | None = None
    state: str = "new"
    tags: list[str] = field(default_factory=list)


INDEXES = [Index("email", unique=True), Index("phone", unique=True), "state", "tags"]
WRITES: dict[str, Callable[[Any], object]] = {
    "insert": lambda users: users.insert_one(User(1, "a")),
    "arrays": lambda users: users.insert_one(User(1, "a", tags=["x", "y"])),
    "upsert": lambda users: users.update_one({"id": 1}, {"$set": {"email": "a"}}, upsert=True),
    "upsert by a query": lambda users: users.replace_one({"email": "a"}, User(1, "a"), upsert=True),
    "no match": lambda users: users.update_many({"email": "a"}, {"$set": {"state": "old"}}),
}


def users_of(shop: Shop) -> Any:
    return database(shop).collection("users", User, indexes=INDEXES)


def shop_with_table() -> Shop:
    shop = Shop()
    database(shop).others.insert_one({})
    return shop


def outcome(shop: Shop, write: Callable[[Any], object]) -> list[object]:
    """The result of the write, and all that it leaves but the random ids."""
    stream, users = watch(shop, collection="", showExpandedEvents=True), users_of(shop)
    result = write(users)
    events = [one | {"_id": None, "collectionUUID": None} for one in all_events(shop, stream)]
    users.insert_one(User(9, "z", "9"))  # after a bare creation, it builds the guard indexes
    collection = shop.run(shop.new_client().declared_indexes(USERS, []).find())
    assert collection is not None
    assert shop.run(shop.client.validate(USERS))["valid"]
    return [result, events, collection.indexes, collection.has_text, shop.run(records_of(collection))]


@pytest.mark.parametrize("write", WRITES.values(), ids=list(WRITES))
def test_one_commit_leaves_what_the_builds_of_the_indexes_would(
    write: Callable[[Any], object], monkeypatch: pytest.MonkeyPatch
) -> None:
    shop = shop_with_table()
    before = len(shop.memory.writes)
    write(users_of(shop))
    assert len(shop.memory.writes) == before + 1
    at_once = outcome(shop_with_table(), write)

    def impossible(*_: object, **__: object) -> Any:
        yield from ()

    monkeypatch.setattr("zkv.documents.store.first_writes.FirstWrite.commit_with", impossible)
    assert at_once == outcome(shop_with_table(), write)


def test_the_first_insert_needs_two_requests_and_the_second_one() -> None:
    shop = shop_with_table()
    users = users_of(shop)
    assert shop.requests_of(partial(users.insert_one, User(1, "a", "1"))) == 2
    assert shop.requests_of(partial(users.insert_one, User(2, "b", "2"))) == 1


@pytest.mark.parametrize("email", ["a", "b"])
def test_racing_first_writes_share_one_collection_and_its_unique_indexes(email: str) -> None:
    for answers in count(1):
        shop, refused = shop_with_table(), []

        def insert(user: User, shop: Shop = shop, refused: list[int] = refused) -> None:
            try:
                users_of(shop).insert_one(user)
            except zkv.DocumentError as error:
                refused.append(error.code)

        if not run_interrupted(shop, partial(insert, User(1, "a")), answers, partial(insert, User(2, email))):
            break
        assert refused == ([Code.DuplicateKey] if email == "a" else [])
        assert sorted(one.email for one in users_of(shop).find()) == sorted({"a", email})
    assert answers > 2


def test_a_partly_refused_first_insert_keeps_its_other_documents() -> None:
    users = users_of(shop_with_table())
    with pytest.raises(zkv.DocumentError, match="duplicate"):
        users.insert_many([User(1, "a"), User(2, "a"), User(3, "b")], ordered=False)
    assert users.distinct("id") == [1, 3]


@pytest.mark.parametrize(("number", "size"), [(3, 1), (101, 1), (1, 600_000)])
def test_first_inserts_of_any_size_and_with_many_nones_are_stored(number: int, size: int) -> None:
    shop = shop_with_table()
    users = users_of(shop)
    users.insert_many([User(id, str(id), state="s" * size) for id in range(number)])
    assert users.count_documents({"phone": None}) == number
    assert shop.run(shop.client.validate(USERS))["valid"]


def test_a_stream_follows_the_name_from_a_dropped_collection_to_its_successor() -> None:
    shop = Shop()
    users = users_of(shop)
    users.insert_one(User(1, "a"))
    stream = watch(shop)
    users.drop()
    token = all_events(shop, stream)[-1]["_id"]
    users.insert_one(User(2, "a"))
    assert [one["documentKey"] for one in all_events(shop, watch(shop, startAfter=token))] == [{"_id": 2}]
