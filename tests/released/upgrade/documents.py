"""The gateways of both releases share large documents, and collections that are cut or placed by a shard key."""

import random
from functools import partial
from itertools import islice
from typing import Any
from zlib import crc32

import zkv
from tests.cluster.released_cluster import GATEWAYS
from tests.cluster.waits import wait_until
from tests.released.clients import command
from tests.released.upgrade.scene import Database, Scene, Subject
from zkv.documents.store.layout.keys import CATALOGUE, PIECE, TABLE, kind_of

PAGE = random.Random(1).randbytes(1_100_000)  # two pieces, in both releases
LARGEST = bytes(16 * 1024 * 1024 - 100)  # more than one frame
NAMES = ("whole", "cut")


def counts_in(database: Database, query: dict[str, Any] | None = None) -> dict[str, int]:
    """Return the counter of each document, and check the rest of it."""
    found = list(database.pages.find(query))
    assert [one["_id"] for one in found if one["page"] != PAGE] == []
    return {one["_id"]: one["count"] for one in found}


def pieces(client: zkv.Client) -> int:
    """Count the pieces without a TTL. The row of a session has the answer of `findAndModify`."""
    keys = [key for key, _ in client.scan(table=TABLE) if not key.startswith(CATALOGUE) and kind_of(key) == PIECE]
    return sum(entry is not None and entry.ttl_s is None for entry in [client.get_entry(k, table=TABLE) for k in keys])


class LargeDocuments(Subject):
    """Each gateway reads, changes and deletes the large documents of the other, and no piece remains."""

    def __init__(self, scene: Scene) -> None:
        self._client, self._databases = scene.client, scene.databases("large")
        self._databases[0].pages.create_index("count")
        self._databases[0].pages.insert_many([{"_id": name, "count": 0, "page": PAGE} for name in (*GATEWAYS, "cold")])
        self._pieces = pieces(scene.client)
        self._updates = {
            name: scene.repeat(partial(one.pages.update_one, {"_id": name}, {"$inc": {"count": 1}}), 15, gateway=name)
            for name, one in zip(GATEWAYS, self._databases, strict=True)
        }

    def exercise(self, stage: int) -> None:
        writer, reader = self._databases
        with reader.pages.watch([{"$match": {"operationType": "insert"}}], max_await_time_ms=100) as stream:
            writer.pages.insert_many([{"_id": name, "count": -7, "page": PAGE} for name in ("changed", "deleted")])
            assert next(stream)["fullDocument"] == {"_id": "changed", "count": -7, "page": PAGE}
        assert counts_in(reader, {"count": -7}) == {"changed": -7, "deleted": -7}
        reader.pages.update_one({"_id": "changed"}, {"$inc": {"count": -1}})
        assert reader.pages.find_one_and_delete({"_id": "deleted"})["page"] == PAGE
        assert counts_in(writer, {"count": {"$lt": 0}}) == {"changed": -8}
        writer.pages.delete_one({"_id": "changed"})
        page = LARGEST if stage < 2 else PAGE  # once in each direction
        writer.dropped.insert_one({"_id": 1, "page": page})
        assert reader.dropped.find_one() == {"_id": 1, "page": page}
        reader.dropped.drop()
        assert writer.list_collection_names() == ["pages"]

    def check(self) -> None:
        updates = {name: load.done for name, load in self._updates.items()}
        assert counts_in(self._databases[0]) == updates | {"cold": 0}
        assert counts_in(self._databases[1], {"count": {"$gt": 0}}) == updates
        wait_until(lambda: pieces(self._client) == self._pieces, "the pieces are deleted", within_s=90)


def summary(document: dict[str, Any]) -> tuple[int, int]:
    return document["_id"], crc32(document["text"].encode())


class CutCollections(Subject):
    """A whole and a cut collection get the same documents, and keep the resume tokens of the last release."""

    def __init__(self, scene: Scene) -> None:
        self._scene, self._databases = scene, scene.databases("cuts")
        self._documents: dict[int, int] = {}
        self._events: list[tuple[int, int]] = []
        self._tokens = {}
        old = self._databases[0]
        for name in NAMES:
            old[name].insert_many([{"_id": number} for number in range(10, 100)])
            old[name].create_index("n")
        old.client.admin.command("shardCollection", "cuts.cut", key={"_id": 1})
        wait_until(lambda: any(b"/d" in one.start for one in scene.client.shard_map().shards), "the collection is cut")
        for name in NAMES:
            with old[name].watch() as stream:
                self._tokens[name] = stream.resume_token
        self._put(old, 200, 1_100_000)

    def _put(self, database: Database, identity: int, size: int, **options: Any) -> None:
        document = {"_id": identity, "n": identity, "text": str(len(self._events)).rjust(size, "x")}
        for name in NAMES:
            before = database[name].find_one_and_replace({"_id": identity}, document, upsert=True, **options)
            assert (before and summary(before)[1]) == self._documents.get(identity)
        self._documents.update([summary(document)])
        self._events.append(summary(document))

    def _check_documents(self, database: Database, *names: str) -> None:
        for name in names:
            assert dict(map(summary, database[name].find({"n": {"$gte": 0}}))) == self._documents

    def exercise(self, stage: int) -> None:
        writer, reader = self._databases
        self._put(writer, stage, 10)
        with writer.client.start_session() as session, session.start_transaction():
            self._put(writer, 200, 1_100_000, session=session)
            self._put(writer, 0, 20, session=session)
        self._check_documents(reader, *NAMES)
        for name in NAMES:
            with reader[name].watch(resume_after=self._tokens[name], max_await_time_ms=100) as stream:
                assert [summary(one["fullDocument"]) for one in islice(stream, len(self._events))] == self._events

    def check(self) -> None:
        database, saved = self._databases[0], str(self._scene.directory / "cuts.zkv")
        command(self._scene.cluster, "backup", saved)
        command(self._scene.cluster, "restore", saved, "--collection", "cuts.cut", "--as", "cuts.restored")
        self._check_documents(database, *NAMES, "restored")
        assert all(database.validate_collection(name)["valid"] for name in (*NAMES, "restored"))
        database.client.drop_database("cuts")  # `LargeDocuments` counts the pieces of all collections


class ShardKeys(Subject):
    """Both releases place a document alike."""

    def __init__(self, scene: Scene) -> None:
        self._databases = scene.databases("placed")

    def exercise(self, stage: int) -> None:
        (first, second), name = self._databases, f"stage{stage}"
        first.client.admin.command("shardCollection", f"placed.{name}", key={"tenant": 1})
        assert "buckets" in second[name].find().explain()["queryPlanner"]["winningPlan"]
        first[name].insert_many([{"_id": number, "tenant": number % 5} for number in range(20)])
        second[name].update_one({"_id": 0}, {"$set": {"tenant": 1}})
        assert first[name].count_documents({"tenant": 1}) == 5
        assert second.validate_collection(name)["valid"]
