"""Commands on a collection with a shard key have the same results and events as on a mongos with two shards."""

from collections.abc import Callable, Iterator
from itertools import takewhile
from random import Random
from typing import Any

import pymongo
import pytest
from bson import Decimal128, MinKey, Regex
from pymongo.errors import OperationFailure

from tests.differential import real_servers
from zkv.testing import Cluster

pytestmark = [pytest.mark.release, pytest.mark.cluster]
TENANTS = ("a", "z")  # on both servers, they lie apart
Call = Callable[[Any], object]


def routing(spec: dict[str, Any]) -> Call:
    return lambda orders: orders.find(spec).explain()["queryPlanner"]["winningPlan"]["stage"]


def finding(spec: dict[str, Any], **options: Any) -> Call:
    return lambda orders: list(orders.find(spec, **options).sort("_id"))


def in_transaction(orders: Any) -> None:
    with orders.database.client.start_session() as session, session.start_transaction():
        orders.update_one({"t": "z", "at": 0}, {"$set": {"t": "a"}}, session=session)


FIXED: list[Call] = [
    lambda orders: orders.insert_one({"_id": 100, "t": "z", "at": 0}),
    lambda orders: orders.insert_one({"_id": 100, "t": "z", "at": 0}),
    lambda orders: orders.insert_one({"_id": 101}),
    lambda orders: orders.insert_one({"_id": 102, "t": None}),
    lambda orders: orders.insert_one({"_id": 103, "t": Decimal128("1.0"), "at": 0}),
    lambda orders: orders.insert_one({"_id": 104, "t": ["a"], "at": 0}),
    lambda orders: orders.insert_one({"_id": 105, "t": "a", "at": [0]}),
    lambda orders: orders.update_one({"t": "z", "at": 0}, {"$set": {"t": ["a"]}}),
    lambda orders: orders.update_many({"t": "z"}, {"$set": {"t": "z", "n": 1}}),
    in_transaction,
    lambda orders: orders.update_one({"t": "a", "at": 0}, {"$set": {"at": -1}}),
    lambda orders: orders.replace_one({"_id": 106, "t": "z", "at": -2}, {"t": "z", "at": -2}, upsert=True),
    lambda orders: orders.replace_one({"_id": 107, "t": "z", "at": -3}, {"n": 1}, upsert=True),
    *[finding({"t": test}) for test in (1, None, Regex("^a"), ["a"], {"$in": ["a", 1]}, {"$gt": "a"})],
    finding({"t": "A"}, collation={"locale": "en", "strength": 1}),
    *map(routing, [{"t": "a"}, {"t": "z", "at": {"$gt": 1}}, {"t": {"$in": TENANTS}}, {"at": 1}, {"_id": 100}]),
]


def random_call(rng: Random, number: int) -> Call:
    """No call stores a taken `_id` under another tenant, which only mongos accepts."""
    old, tenant = rng.randint(max(1, number - 8), number), rng.choice(TENANTS)
    key, change = {"t": rng.choice(TENANTS), "at": old}, {"$set": {"t": tenant}, "$inc": {"n": 1}}
    calls: list[Call] = [
        lambda orders: orders.update_one(key, change),
        lambda orders: orders.find_one_and_update(key, change, return_document=True),
        lambda orders: orders.replace_one(key, {"t": tenant, "at": old, "n": -number}),
        lambda orders: orders.update_one({"_id": -old}, {"$inc": {"n": 1}}),
        lambda orders: orders.delete_one(key),
        finding({"_id": -old}),
        finding({"t": tenant}),
    ]
    chosen = rng.choice(calls)

    def after_insert(orders: Any) -> object:
        orders.insert_one({"_id": -number, "t": tenant, "at": number})
        return chosen(orders)

    return after_insert


def outcome(call: Call, orders: Any) -> object:
    try:
        result = call(orders)
    except OperationFailure as error:
        return error.code
    if hasattr(result, "raw_result"):
        return result.raw_result["n"], result.raw_result.get("nModified")
    return getattr(result, "inserted_id", result)


def outcomes(orders: Any) -> Iterator[object]:
    rng = Random(1)
    with orders.watch(max_await_time_ms=500) as stream:
        for call in [*FIXED, *[random_call(rng, number) for number in range(1, 150)], finding({})]:
            yield outcome(call, orders)
        orders.drop()
        events = list(takewhile(lambda event: "documentKey" in event, stream))
    # On mongos, the two events of a move have the same time, and so no fixed order.
    shown = [(list(one["documentKey"].items()), one["operationType"], one.get("fullDocument")) for one in events]
    yield from sorted(shown, key=lambda event: str(event[0]))


def test_results_and_events_are_those_of_mongos() -> None:
    for name in ("mongod", "mongos"):
        if real_servers.find(name) is None:
            pytest.skip(real_servers.missing(name))
    with real_servers.mongos() as port, pymongo.MongoClient("127.0.0.1", port) as real:
        real.admin.command("enableSharding", "shop", primaryShard="first")
        real.admin.command("shardCollection", "shop.orders", key={"t": 1, "at": 1})
        real.admin.command("split", "shop.orders", middle={"t": "m", "at": MinKey()})
        real.admin.command("moveChunk", "shop.orders", find={"t": "z", "at": 0}, to="second")
        wanted = list(outcomes(real.shop.orders))
    with Cluster(nodes=1, gateways=1) as cluster, pymongo.MongoClient(cluster.mongos_uri) as own:
        own.admin.command("shardCollection", "shop.orders", key={"t": 1, "at": 1})
        found = list(outcomes(own.shop.orders))
    assert [(at, *pair) for at, pair in enumerate(zip(found, wanted, strict=False)) if pair[0] != pair[1]][:8] == []
    assert len(found) == len(wanted)
