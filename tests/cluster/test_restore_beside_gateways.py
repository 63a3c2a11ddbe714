"""Restores beside the background work of gateways, after a kill, and into a cluster that cannot take them."""

import asyncio
import signal
import subprocess
import sys
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any

import pymongo
import pytest
import redis

import zkv
from tests.cluster.backup_follower import Follower
from tests.cluster.waits import wait_until
from zkv.backup.format import ArchivedTable, Header
from zkv.backup.row_writer import RowWriter
from zkv.backup.saving import write_archive
from zkv.cli.main import run
from zkv.client.aio import AsyncClient
from zkv.client.documents import blocking as documents
from zkv.core.client import admin
from zkv.core.shardmap.messages import Partitioner
from zkv.documents.store.layout.collection import Namespace
from zkv.documents.store.layout.keys import CATALOGUE_LEASES
from zkv.documents.store.operations.housekeeping import collect_garbage
from zkv.documents.store.spreading.cut_requests import cut_collection
from zkv.gateway.redis.engine.sweeper import Sweeper
from zkv.testing import Cluster

pytestmark = pytest.mark.cluster
ITEMS = [b"%04d" % number * 250 for number in range(3_000)]
KILLED = """
import os, signal, sys
from zkv.backup.collection_writer import CollectionWriter
from zkv.cli.main import run
CollectionWriter.finish = lambda *_, **__: os.kill(os.getpid(), signal.SIGKILL)
run(sys.argv[1:])
"""


@pytest.fixture(scope="module")
def cluster() -> Iterator[Cluster]:
    with Cluster(nodes=1) as running:
        yield running


@pytest.fixture(scope="module")
def client(cluster: Cluster) -> Iterator[zkv.Client]:
    with cluster.client(timeout_s=30) as client:
        yield client


def command(cluster: Cluster, *words: object) -> int:
    return run([*map(str, words), "--address", cluster.address])


@pytest.fixture
def _sweeps(cluster: Cluster, monkeypatch: pytest.MonkeyPatch) -> None:
    """A pass of the sweeper follows each piece, as in a restore that takes minutes."""
    write = RowWriter.write

    async def sweep() -> None:
        async with AsyncClient(cluster.address) as client:
            await Sweeper(client).sweep()

    def write_and_sweep(writer: RowWriter, table: str, rows: Any) -> None:
        write(writer, table, rows)
        if rows:
            writer.finish()
            asyncio.run(sweep())

    monkeypatch.setattr(RowWriter, "write", write_and_sweep)


@pytest.mark.usefixtures("_sweeps")
def test_redis_key_across_a_cut_keeps_its_pages(cluster: Cluster, client: zkv.Client, tmp_path: Path) -> None:
    with redis.Redis.from_url(cluster.redis_url, db=1) as one, redis.Redis.from_url(cluster.redis_url, db=2) as two:
        one.mset({f"{{a}}{number}": "v" for number in range(3_000)})  # the head of the list comes after these
        one.rpush("{a}list", *ITEMS)
        keys = [key for key, _ in client.scan(table="redis-1")]
        client.ask(admin.cut_group("redis-1", keys[-100])).result()
        assert command(cluster, "backup", tmp_path / "a", "-t", "redis-1") == 0
        assert command(cluster, "restore", tmp_path / "a", "-t", "redis-1", "--as", "redis-2") == 0
        assert [two.lrange("{a}list", 0, -1) == ITEMS] == [True]
        two.flushall()


@pytest.mark.usefixtures("_sweeps")
def test_point_keeps_the_new_pages_of_a_renamed_redis_key(cluster: Cluster, client: zkv.Client, tmp_path: Path) -> None:
    with redis.Redis.from_url(cluster.redis_url, db=3) as three:
        three.rpush("first", *ITEMS)
        three.rename("first", "list")
        with Follower(cluster, str(tmp_path)) as follower:
            follower.next_point()
            three.rpush("list", *ITEMS[:20])
            follower.point_after_now()
        assert command(cluster, "restore", tmp_path, "--to", "latest", "-t", "redis-3", "--replace") == 0
        assert [three.lrange("list", 0, -1) == ITEMS + ITEMS[:20]] == [True]
        client.drop_table("redis-3")
        assert command(cluster, "restore", tmp_path, "--to", "latest", "-t", "redis-3") == 0
        assert [three.lrange("list", 0, -1) == ITEMS + ITEMS[:20]] == [True]
        three.flushall()


def test_cut_collection_returns_with_each_kind_of_index(cluster: Cluster, client: zkv.Client, tmp_path: Path) -> None:
    places = [{"_id": one, "code": f"C{one}", "text": f"tea n{one}", "at": [one / 9, 1.0]} for one in range(300)]
    with pymongo.MongoClient[dict[str, Any]](cluster.mongo_uri) as mongo:
        mongo.maps.places.insert_many(places[:200])
        mongo.maps.places.create_index("code", unique=True, collation={"locale": "en", "strength": 2})
        for key in ({"text": "text"}, {"at": "2dsphere"}, {"at": "2d"}, {"$**": 1}):
            mongo.maps.places.create_index(list(key.items()))
        indexes, catalogue = mongo.maps.places.index_information(), documents.new_store()._state.catalogue
        found = documents.run(client.ask, catalogue.current(Namespace("maps", "places")))
        keys = [key for key, _ in client.scan(prefix=found.id, table="documents")]
        documents.run(client.ask, cut_collection(catalogue, found, [keys[100], keys[-100]]))
        mongo.maps.places.insert_many(places[200:])
        found = documents.run(client.ask, catalogue.current(found.namespace))
        unready = found.indexes[0]._replace(number=found.next_index, name="new", is_ready=False, build=found.next_index)
        client.put(CATALOGUE_LEASES + found.id + unready.build.to_bytes(2, "big"), "", table="documents", ttl_s=60)
        assert documents.run(client.ask, catalogue.change_indexes(found, [*found.indexes, unready], unready.number + 1))
        assert (found.has_roots, command(cluster, "backup", tmp_path / "a", "-t", "documents")) == (True, 0)
        assert command(cluster, "restore", tmp_path / "a", "--collection", "maps.places", "--as", "old.places") == 0
        old = mongo.old.places
        assert (list(old.find().sort("_id")), old.index_information()) == (places, indexes)
        assert (old.estimated_document_count(), mongo.old.command("validate", "places")["errors"]) == (300, [])
        assert [one["_id"] for one in old.find({"$text": {"$search": "n250"}})] == [250]
        assert old.find_one({"at": {"$near": {"$geometry": {"type": "Point", "coordinates": [2, 1]}}}}) == places[18]
        with pytest.raises(pymongo.errors.DuplicateKeyError):
            old.insert_one({"code": "c7"})
        mongo.drop_database("maps")


def test_killed_restore_keeps_the_collection_and_leaves_no_rows(
    cluster: Cluster, client: zkv.Client, tmp_path: Path
) -> None:
    notes = client.documents("notes")
    notes.all.insert_one({"_id": 1, "text": "only in the backup"})
    assert command(cluster, "backup", tmp_path / "a", "-t", "documents") == 0
    notes.all.replace_one({"_id": 1}, {"text": "new"})
    words = ["restore", tmp_path / "a", "--collection", "notes.all", "--replace", "--address", cluster.address]
    assert subprocess.run([sys.executable, "-c", KILLED, *words], timeout=60).returncode == -signal.SIGKILL
    client.delete_range(prefix=CATALOGUE_LEASES, table="documents")  # as after their TTL

    def is_clean() -> bool:
        documents.run(client.ask, collect_garbage(documents.new_store()._state))
        return not any(b"only in the backup" in value for _, value in client.scan(table="documents"))

    wait_until(is_clean, "the rows of the temporary collection are deleted", within_s=20)
    assert (list(notes.all.find()), notes.list_collection_names()) == ([{"_id": 1, "text": "new"}], ["all"])


def test_readers_find_a_key_of_both_copies_during_the_whole_restore(cluster: Cluster, tmp_path: Path) -> None:
    with (
        redis.Redis.from_url(cluster.redis_url, db=5) as five,
        pymongo.MongoClient[dict[str, Any]](cluster.mongo_uri) as mongo,
        ThreadPoolExecutor() as pool,
    ):
        five.rpush("list", *ITEMS[:100])
        five.set("key", "both")
        mongo.both.items.insert_one({"_id": 1})
        assert command(cluster, "backup", tmp_path / "a", "-t", "redis-5", "-t", "documents") == 0
        words = [sys.executable, "-m", "zkv", "restore", tmp_path / "a", "--replace", "--address", cluster.address]
        with subprocess.Popen(words, stdin=subprocess.DEVNULL) as restore:

            def always(is_right: Callable[[], bool]) -> bool:
                return all(is_right() for _ in iter(lambda: restore.poll() is None, False)) and is_right()

            reads = [
                lambda: five.get("key") == b"both",
                lambda: five.dbsize() == 2,
                lambda: five.lrange("list", 0, -1) == ITEMS[:100],
                lambda: list(mongo.both.items.find()) == [{"_id": 1}],
            ]
            assert list(pool.map(always, reads)) == [True] * len(reads)
        assert restore.returncode == 0


def test_too_few_nodes_are_refused_before_a_drop(cluster: Cluster, client: zkv.Client, tmp_path: Path) -> None:
    table = ArchivedTable("default", Partitioner.HASH, 3, b"", 1, ())
    with (tmp_path / "a").open("wb") as file:
        write_archive(file, Header(0, 1, (table,)), iter(()), lambda rows: None)
    client.put("kept", "1")
    assert command(cluster, "restore", tmp_path / "a", "--replace", "--timeout", "2") == 4
    assert client.get("kept") == b"1"
