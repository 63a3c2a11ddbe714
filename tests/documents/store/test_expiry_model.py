"""Each call of an app gives the result that it would give if the expired documents had been deleted before it."""

from collections.abc import Callable
from copy import deepcopy
from random import Random
from typing import Any

import pytest
from bson import ObjectId, Timestamp

from tests.documents.store.change_streams import all_events, watch
from tests.documents.store.expiring import TTL, Handle, date, handles, has_expired
from tests.documents.store.placed_shop import is_valid, layout
from tests.documents.store.shop import USERS, Shop
from zkv.documents.errors import Code, DocumentError
from zkv.documents.store.layout import limits
from zkv.documents.store.operations import ttl_indexes

Call = Callable[[Handle], Any]
IDS = [ObjectId(bytes([number]) * 12) for number in range(1, 13)]
OTHERS = [
    {"key": {"name": 1}, "unique": True},
    {"key": {"group": 1, "name": 1}},
    {"key": {"words": "text"}},
    {"key": {"place": "2dsphere"}},
]
TTLS = [
    [TTL],
    [{"key": {"at": -1}, "expireAfterSeconds": 60, "hidden": True}],
    [{**TTL, "partialFilterExpression": {"group": 1}}, {"key": {"until": 1}, "expireAfterSeconds": 0}],
]
BY_NAME = [("name", 1)]


def draw_time(rng: Random, now_ms: int) -> Any:
    first, second = [date(now_ms + 20_000 * rng.randint(-4, 4) + rng.choice([0, 1])) for _ in range(2)]
    return rng.choice([*[first] * 8, [second, first], [first, "never"], [[first]], None, 5, Timestamp(1, 1)])


def draw_document(rng: Random, now_ms: int) -> dict[str, Any]:
    name = rng.randrange(16)
    place = {"type": "Point", "coordinates": [name, 0]}
    fields = {"name": name, "group": rng.randrange(3), "words": rng.choice(["tea", "milk"]), "place": place}
    return {"_id": rng.choice(IDS), **fields, "at": draw_time(rng, now_ms), "until": draw_time(rng, now_ms + 60_000)}


def draw_read(rng: Random, one: dict[str, Any], many: dict[str, Any]) -> Call:
    skip, group = rng.randrange(3), {"group": rng.randrange(3)}
    near = {"place": {"$near": {"$geometry": {"type": "Point", "coordinates": [-1, 0]}}}}
    join = {"$lookup": {"from": "users", "localField": "group", "foreignField": "name", "as": "leader"}}

    def pages(users: Handle, after: str | None = None) -> list[Any]:
        page = users.page(many, None, sort=BY_NAME, collation=None, size=2, after=after)
        return [page.items, *(pages(users, page.next) if page.next else ())]

    reads: list[Call] = [
        lambda users: users.find_one(one),
        lambda users: users.find(many, None, BY_NAME, skip=skip, limit=3),
        lambda users: users.find(group, {"_id": 1}, BY_NAME, skip=skip),
        lambda users: users.find({"$text": {"$search": "tea"}}, None, BY_NAME),
        lambda users: [found["name"] for found in users.find(near, limit=3)],
        pages,
        lambda users: (users.count_documents({}), users.count_documents(many, skip=skip), users.count_documents(one)),
        lambda users: (users.distinct("group"), users.distinct("name", many)),
        lambda users: users.aggregate({"$match": many}, {"$count": "all"}),
        lambda users: users.aggregate({"$sample": {"size": 20}}, {"$sort": {"name": 1}}),
        lambda users: users.aggregate({"$sort": {"name": 1}}, join, {"$project": {"leader._id": 1}}),
        lambda users: users.aggregate({"$unionWith": "users"}, {"$sortByCount": "$name"}, {"$sort": {"_id": 1}}),
    ]
    return rng.choice(reads)


def draw_call(rng: Random, now_ms: int) -> Call:
    new, other = draw_document(rng, now_ms), draw_document(rng, now_ms)
    one = rng.choice([{"_id": new["_id"]}, {"_id": new["_id"], "group": new["group"]}, {"name": new["name"]}])
    many = rng.choice([{}, {"group": new["group"]}, {"name": {"$gt": 5}}, {"words": "tea"}, {"_id": {"$in": IDS[:6]}}])
    field = rng.choice(["at", "until", "name", "group"])
    change, fields = {"$set": {field: other[field]}}, {name: new[name] for name in new if name != "_id"}
    writes: list[Call] = [
        *[lambda users: users.insert_one(new)] * 3,
        lambda users: users.update_one(one, change),
        lambda users: users.update_many(many, {"$set": {"at": other["at"]}}),
        lambda users: users.update_one({"_id": new["_id"]}, {"$set": fields}, upsert=True),
        lambda users: users.replace_one({"name": new["name"]}, new, upsert=True),
        lambda users: users.find_one_and_update(many, change, sort=BY_NAME),
        lambda users: users.find_one_and_delete(many, sort=BY_NAME),
        lambda users: users.delete_one(one),
        lambda users: users.delete_many({"group": new["group"], "words": "tea"}),
    ]
    return rng.choice(writes) if rng.random() < 0.55 else draw_read(rng, one, many)


def outcome(call: Call, users: Handle) -> Any:
    try:
        return deepcopy(call(users))
    except DocumentError as error:
        if error.code not in (Code.DuplicateKey, Code.ImmutableField):
            raise
        return error.code, error.details.get("keyValue")


def new_shop(placement: Any) -> Shop:
    shop = Shop()
    if placement:
        shop.run(shop.client.shard_collection(USERS, placement))
    return shop


def compare(seed: int, calls: int) -> None:
    rng, ttls = Random(seed), TTLS[seed % 3]
    placement = [None, {"_id": "hashed"}, {"group": 1}][seed // 3 % 3]
    shop, app, raw = handles(*ttls, *OTHERS, shop=new_shop(placement))
    _, _, model = handles(*OTHERS, shop=new_shop(placement))
    stream, copy = watch(shop, fullDocument="updateLookup"), dict[Any, Any]()
    for step in range(calls):
        shop.wait(rng.choice([0, 0, 0, 0.001, 10]))
        now_ms, transaction = shop.now_ms, shop.client.begin_transaction() if rng.random() < 0.3 else None
        users = app if transaction is None else Handle(shop, transaction.store.of_app, transaction.within)
        for _ in range(1 if transaction is None else 3):
            expired = [one["_id"] for one in model.find({}) if has_expired(one, ttls, now_ms)]
            model.delete_many({"_id": {"$in": expired}})
            call = draw_call(rng, now_ms)
            assert outcome(call, users) == outcome(call, model), (step, call)
        if transaction is not None:
            shop.run(transaction.commit())
        if deletes := rng.random() < 0.03:
            shop.run(ttl_indexes.expire(shop.client._state, layout(shop)))
        stored = raw.find({}, None, BY_NAME)
        live = [one for one in model.find({}, None, BY_NAME) if not has_expired(one, ttls, now_ms)]
        assert [one for one in stored if deletes or not has_expired(one, ttls, now_ms)] == live, step
    for event in all_events(shop, stream):
        id, kind = event["documentKey"]["_id"], event["operationType"]
        assert (copy.pop(id, None) is None) == (kind == "insert")
        copy |= {} if kind == "delete" else {id: kind}
    assert (sorted(copy), is_valid(shop)) == (raw.distinct("_id"), True)


@pytest.mark.rule(111)
@pytest.mark.parametrize("seed", [0, 2])
def test_calls_agree_with_a_collection_without_the_expired_documents(seed: int) -> None:
    compare(seed, 40)


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(9, 18))
def test_many_calls_agree_with_that_collection(seed: int, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(limits, "EXPIRED_ENTRIES", [3, 800][seed % 2])
    compare(seed, 150)
