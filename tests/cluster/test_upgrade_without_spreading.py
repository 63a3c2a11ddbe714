"""Gateways of both releases share data beside a coordinator of the last release that does not allow spreading.

A cluster has that state if it began with 0.2.0, and never finished that upgrade. The old gateway then writes flat Redis
collections, and creates no views or capped collections. The new gateway writes all forms.
"""

from collections.abc import Iterator
from contextlib import ExitStack
from itertools import product
from pathlib import Path
from random import Random

import pymongo
import pytest
import redis

from tests.cluster.released_cluster import GATEWAYS, LAST_RELEASE, ReleasedCluster, extract_release
from zkv.core.client import admin

pytestmark = [pytest.mark.cluster, pytest.mark.release]

KEYS = ("hash", "set", "sorted", "list", "stream")
READS = [
    ("HGETALL", "hash"),
    ("SMEMBERS", "set"),
    ("ZRANGE", "sorted", 0, -1),
    ("LRANGE", "list", 0, -1),
    ("XRANGE", "stream", "-", "+"),
    ("XPENDING", "stream", "all"),
    ("HEXPIRETIME", "hash", "FIELDS", 1, "timed"),
    ("DBSIZE",),
]
YEAR_2100_S = 4_102_444_800


@pytest.fixture(scope="module")
def mixed(tmp_path_factory: pytest.TempPathFactory) -> Iterator[ReleasedCluster]:
    code = extract_release(LAST_RELEASE, tmp_path_factory.mktemp("release"))
    flag = Path(code, "zkv/core/coordinator/admin/upgraded_flag.py")
    flag.write_text(flag.read_text().replace("changeset.never_had_tables", "False"))
    with ReleasedCluster(code) as cluster, cluster.client() as client:
        cluster.upgrade("gateway1")
        assert not client.ask(admin.spreading()).result().is_on
        yield cluster


def changes(step: int) -> Iterator[tuple[str | int, ...]]:
    """Yield commands that change several pages of each key. The long names differ only at their ends."""
    names = [f"{number:0300}" for number in Random(step).sample(range(1_000), 300)]
    added, removed = names[:200], names[200:]
    yield ("HSET", "hash", *[word for name in added for word in (name, step)])
    yield ("ZADD", "sorted", *[word for name in added for word in (step % 2, name)])
    yield from [("SADD", "set", *added), ("LPUSH", "list", *added), ("LTRIM", "list", 30, -70)]
    yield from [("HDEL", "hash", *removed), ("ZREM", "sorted", *removed), ("SREM", "set", *removed)]
    yield from [("XADD", "stream", f"{step}-{number}", "a", "b") for number in range(300)]
    yield ("XREADGROUP", "GROUP", "all", f"worker{step % 3}", "STREAMS", "stream", ">")
    yield ("XACK", "stream", "all", *[f"{step - 1}-{number}" for number in range(0, 300, 7)])
    yield ("XAUTOCLAIM", "stream", "all", f"worker{step % 3}", 0, 0, "COUNT", 20)
    for key in KEYS if step % 3 == 0 else ():  # the old gateway makes a flat copy
        yield from [("RENAME", key, f"{{{key}}}:moved"), ("RENAME", f"{{{key}}}:moved", key)]


def replies(database: redis.Redis, commands: list[tuple[str | int, ...]]) -> list[object]:
    with database.pipeline(transaction=False) as pipe:
        for words in commands:
            pipe.execute_command(*words)
        return pipe.execute()


def test_redis_keys_change_alike_through_both_gateways_and_through_one(mixed: ReleasedCluster) -> None:
    with ExitStack() as stack:
        new, old = (stack.enter_context(redis.from_url(mixed.gateway(name).redis_url)) for name in GATEWAYS)
        model = stack.enter_context(redis.from_url(mixed.gateway("gateway1").redis_url + "/1"))
        for database in (new, model):
            database.xgroup_create("stream", "all", mkstream=True)
            database.execute_command("HSETEX", "hash", "EXAT", YEAR_2100_S, "FIELDS", 1, "timed", 1)
        for step, writer in enumerate([old, new] * 5, 1):
            assert replies(writer, [*changes(step)]) == replies(model, [*changes(step)])
            assert replies(old, READS) == replies(new, READS) == replies(model, READS)
        with pytest.raises(redis.ResponseError, match="upgrade the coordinators first"):
            new.config_set("notify-keyspace-events", "KA")


def test_old_gateway_obeys_the_collections_and_indexes_of_the_new_one(mixed: ReleasedCluster) -> None:
    with ExitStack() as stack:
        new, old = (stack.enter_context(pymongo.MongoClient(mixed.gateway(name).mongo_uri)).shop for name in GATEWAYS)
        new.create_collection("log", capped=True, size=100_000, max=2)
        new.create_collection("words", collation={"locale": "en", "strength": 2}).insert_one({"_id": "tea"})
        old.items.insert_many([{"a": number, "b": number} for number in range(10, 60)])
        new.items.create_index([("a", 1), ("b", 1)], name="both")
        new.client.admin.command("shardCollection", "shop.items", key={"a": 1})
        new.create_collection("small", viewOn="items", pipeline=[{"$match": {"a": 1}}])
        new.client.admin.command("shardCollection", "shop.users", key={"_id": "hashed"})
        new.users.create_index("mail", unique=True)
        new.users.insert_one({"mail": "ana"})

        old.log.insert_many([{"_id": number} for number in range(5)])
        old.items.insert_one({"a": 1, "b": [1, 9]})
        for database, (name, document) in product((old, new), [("words", {"_id": "TEA"}), ("users", {"mail": "ana"})]):
            with pytest.raises(pymongo.errors.DuplicateKeyError):
                database[name].insert_one(dict(document))
        for database in (old, new):
            assert list(database.log.find()) == [{"_id": 3}, {"_id": 4}]
            assert database.items.count_documents({"a": 1, "b": {"$gt": 5, "$lt": 3}}, hint="both") == 1
            assert database.small.count_documents({}) == 1
            assert all(database.command("validate", name)["valid"] for name in ("log", "words", "items", "users"))
