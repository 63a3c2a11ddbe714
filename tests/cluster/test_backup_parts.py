"""Single tables and collections of a backup, restored on real processes beside what has changed since."""

import os
import pty
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pymongo
import pytest
import redis

import zkv
from tests.cluster.waits import wait_until
from zkv.backup.collection_writer import CollectionWriter
from zkv.cli.main import run
from zkv.client.documents import blocking as documents
from zkv.documents.store.catalogue.garbage import collect_garbage
from zkv.testing import Cluster

pytestmark = pytest.mark.cluster
Database = pymongo.database.Database[dict[str, Any]]
USERS = [{"_id": number, "mail": f"{number}@a", "tags": ["x", number], "bio": "likes tea"} for number in range(1_200)]
USERS.append({"_id": "large", "mail": "large@a", "bio": "z " * 1_500_000})


@pytest.fixture(scope="module")
def cluster() -> Iterator[Cluster]:
    with Cluster(nodes=1) as running:
        yield running


@pytest.fixture(scope="module")
def client(cluster: Cluster) -> Iterator[zkv.Client]:
    with cluster.client(timeout_s=30) as client:
        yield client


@pytest.fixture(scope="module")
def shop(cluster: Cluster) -> Iterator[Database]:
    with pymongo.MongoClient[dict[str, Any]](cluster.mongo_uri) as mongo:
        yield mongo.shop


def command(cluster: Cluster, *words: object) -> int:
    return run([*map(str, words), "--address", cluster.address])


def test_one_table_returns_under_another_name(cluster: Cluster, client: zkv.Client, tmp_path: Path) -> None:
    client.create_table("orders", "range", splits=["m"])
    client.mput({"a": "1", "z": "2"}, table="orders")
    client.put("other", "old")
    assert command(cluster, "backup", tmp_path) == command(cluster, "backup", tmp_path, "-t", "orders") == 0
    client.put("a", "new", table="orders")
    client.put("other", "new")
    assert command(cluster, "restore", tmp_path, "-t", "orders", "--as", "old-orders") == 0
    assert list(client.scan(table="old-orders")) == [(b"a", b"1"), (b"z", b"2")]
    assert client.get("a", table="orders") == b"new"
    (partial,) = tmp_path.glob("*Z-*.zkv")
    assert command(cluster, "restore", partial, "--replace") == 0
    assert (client.get("a", table="orders"), client.get("other")) == (b"1", b"new")


@pytest.mark.promise("backups")
def test_redis_database_returns_as_another_one(cluster: Cluster, tmp_path: Path) -> None:
    fields = {b"%d" % number: b"v" * 200 for number in range(3_000)}
    with redis.Redis.from_url(cluster.redis_url, db=1) as one, redis.Redis.from_url(cluster.redis_url, db=2) as two:
        one.hset("first", mapping=fields)
        one.hexpireat("first", 4_000_000_000, *[*fields][1:])
        one.rename("first", "paged")
        one.set("large", b"s" * 2_000_000, ex=10_000)
        two.set("replaced", "1")
        assert command(cluster, "backup", tmp_path / "a", "-t", "redis-1") == 0
        one.delete("paged")
        assert command(cluster, "restore", tmp_path / "a", "-t", "redis-1", "--as", "redis-2", "--replace") == 0
        assert (sorted(two.keys()), one.keys()) == ([b"large", b"paged"], [b"large"])
        assert (two.hgetall("paged") == fields, two.strlen("large"), two.ttl("large") > 0) == (True, 2_000_000, True)
        assert two.hexpiretime("paged", "0", "2999") == [-1, 4_000_000_000]


@pytest.mark.parametrize("is_sharded", [False, True])
def test_collection_returns_whole(cluster: Cluster, shop: Database, tmp_path: Path, is_sharded: bool) -> None:
    shop.client.drop_database("shop")
    users = shop.create_collection("users", validator={"mail": {"$type": "string"}})
    if is_sharded:
        shop.client.admin.command("shardCollection", "shop.users", key={"_id": "hashed"})
    users.create_index("mail", unique=True)
    users.create_index("tags")
    users.insert_many(USERS)
    shop.create_collection("log", capped=True, size=10_000, max=2).insert_many([{"_id": one} for one in (3, 2, 1)])
    shop.create_collection("view", viewOn="users")
    path, indexes = tmp_path / "a", users.index_information()
    assert command(cluster, "backup", path) == 0
    users.delete_many({"_id": {"$lt": 5}})
    shop.later.insert_one({"_id": 1})
    assert command(cluster, "restore", path, "--collection", "shop.users") == 1
    assert command(cluster, "restore", path, "--collection", "shop.view") == 2
    assert command(cluster, "restore", path, "--collection", "shop.users", "--as", "shop.view", "--replace") == 1
    with shop.watch([{"$match": {"documentKey._id": "new"}}]) as changes:
        assert command(cluster, "restore", path, "--collection", "shop.users", "--as", "shop.old") == 0
        assert users.count_documents({}) == len(USERS) - 5
        assert command(cluster, "restore", path, "--collection=shop.users", "--collection=shop.log", "--replace") == 0
        for restored in (shop.old, users):
            assert [list(restored.find().sort("_id")) == USERS] == [True]
            assert (restored.estimated_document_count(), restored.index_information()) == (len(USERS), indexes)
            assert [one["_id"] for one in restored.find({"tags": {"$in": [3, 4]}}).hint("tags_1").sort("_id")] == [3, 4]
            for refused in ({"mail": "3@a"}, {"mail": 3}):
                with pytest.raises(pymongo.errors.WriteError):
                    restored.insert_one(refused)
            restored.insert_one({"_id": "new", "mail": "new@a"})
            event = next(changes)
            assert (event["ns"]["coll"], event["documentKey"]["_id"]) == (restored.name, "new")
    shop.log.insert_one({"_id": 9})
    assert list(shop.log.find()) == [{"_id": 1}, {"_id": 9}]
    assert sorted(shop.list_collection_names()) == ["later", "log", "old", "users", "view"]


def test_stream_has_a_restored_large_document_after_its_deletion(
    cluster: Cluster, shop: Database, tmp_path: Path
) -> None:
    shop.client.drop_database("shop")
    shop.users.insert_one(USERS[-1])
    assert command(cluster, "backup", tmp_path / "a", "-t", "documents") == 0
    with shop.watch() as changes:
        assert command(cluster, "restore", tmp_path / "a", "--collection", "shop.users", "--as", "shop.old") == 0
        shop.old.delete_many({})
        assert [next(changes)["fullDocument"] == USERS[-1]] == [True]


@pytest.mark.parametrize("is_dropped", [False, True], ids=["interrupted", "lease lost"])
def test_failed_restore_keeps_the_collection_and_leaves_no_rows(
    cluster: Cluster, client: zkv.Client, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, is_dropped: bool
) -> None:
    notes, moved = client.documents("notes"), CollectionWriter.moved
    notes.all.drop()
    notes.all.insert_one({"_id": 1, "text": "only in the backup"})
    assert command(cluster, "backup", tmp_path / "a", "-t", "documents") == 0
    notes.all.replace_one({"_id": 1}, {"text": "new"})

    def interrupt(*arguments: object, **options: object) -> None:
        raise KeyboardInterrupt

    def drop_first(*arguments: Any) -> object:
        for name in {*notes.list_collection_names()} - {"all"}:
            notes[name].drop()
        return moved(*arguments)

    def is_clean() -> bool:
        documents.run(client.ask, collect_garbage())
        return not any(b"only in the backup" in value for _, value in client.scan(table="documents"))

    monkeypatch.setattr(CollectionWriter, *(("moved", drop_first) if is_dropped else ("finish", interrupt)))
    code = command(cluster, "restore", tmp_path / "a", "--collection", "notes.all", "--replace")
    assert code == (1 if is_dropped else 130)
    assert (list(notes.all.find()), notes.list_collection_names()) == ([{"_id": 1, "text": "new"}], ["all"])
    wait_until(is_clean, "the rows of the temporary collection are deleted", within_s=20)


def test_replace_asks_on_a_terminal(cluster: Cluster, client: zkv.Client, tmp_path: Path) -> None:
    client.put("asked", "old")
    assert command(cluster, "backup", tmp_path / "a", "-t", "default") == 0
    words = [sys.executable, "-m", "zkv", "restore", tmp_path / "a", "--replace", "--address", cluster.address]
    for answer, options, code, value in ((b"n\n", [], 1, b"new"), (b"y\n", [], 0, b"old"), (b"", ["-y"], 0, b"old")):
        client.put("asked", "new")
        user, terminal = pty.openpty()
        os.write(user, answer)
        assert subprocess.run([*words, *options], stdin=terminal, stderr=terminal, timeout=60).returncode == code
        assert (b"Replace all rows of default by the backup of 20" in os.read(user, 2**16)) == (not options)
        assert client.get("asked") == value
        os.close(user)
        os.close(terminal)
