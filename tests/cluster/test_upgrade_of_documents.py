"""Cut collections, large documents and resume tokens of the last release, during and after the upgrade."""

import subprocess
import sys
from contextlib import ExitStack
from itertools import islice
from pathlib import Path
from typing import Any
from zlib import crc32

import pymongo
import pytest

import zkv
from tests.cluster.released_cluster import GATEWAYS, ReleasedCluster, cluster
from tests.cluster.waits import wait_until

__all__ = ["cluster"]
pytestmark = [pytest.mark.cluster, pytest.mark.release]

Database = pymongo.database.Database[dict[str, Any]]
NAMES = ("whole", "cut")


def database_at(cluster: ReleasedCluster, gateway: str, stack: ExitStack) -> Database:
    port = cluster.gateway(gateway).mongo_port
    return stack.enter_context(pymongo.MongoClient("127.0.0.1", port, directConnection=True)).shop


def summary(document: dict[str, Any]) -> tuple[int, int]:
    return document["_id"], crc32(document["text"].encode())


class Writes:
    """Writes the same documents to both collections, and remembers the expected documents and events."""

    def __init__(self) -> None:
        self.documents: dict[int, int] = {}
        self.events: list[tuple[int, int]] = []

    def put(self, database: Database, identity: int, size: int = 1_100_000, **options: Any) -> None:
        document = {"_id": identity, "n": identity, "text": str(len(self.events)).rjust(size, "x")}
        for name in NAMES:
            before = database[name].find_one_and_replace({"_id": identity}, document, upsert=True, **options)
            assert (before and summary(before)[1]) == self.documents.get(identity)
        self.documents.update([summary(document)])
        self.events.append(summary(document))

    def check(self, database: Database, names: tuple[str, ...] = NAMES) -> None:
        for name in names:
            assert dict(map(summary, database[name].find({"n": {"$gte": 0}}))) == self.documents

    def check_events(self, database: Database, tokens: dict[str, Any]) -> None:
        for name in NAMES:
            with database[name].watch(resume_after=tokens[name], max_await_time_ms=100) as stream:
                assert [summary(one["fullDocument"]) for one in islice(stream, len(self.events))] == self.events


def prepare(old: Database, client: zkv.Client) -> dict[str, Any]:
    """Create the collections, cut one, and return their resume tokens."""
    tokens = {}
    for name in NAMES:
        old[name].insert_many([{"_id": number} for number in range(10, 100)])
        old[name].create_index("n")
    old.client.admin.command("shardCollection", "shop.cut", key={"_id": 1})
    wait_until(lambda: any(b"/d" in shard.start for shard in client.shard_map().shards), "the collection is cut")
    old.dropped.insert_many([{"_id": number, "text": "x" * 2_000} for number in range(3_500)])
    for name in NAMES:
        with old[name].watch() as stream:
            tokens[name] = stream.resume_token
    return tokens


def test_documents_and_tokens_work_during_and_after_the_upgrade(cluster: ReleasedCluster, tmp_path: Path) -> None:
    with ExitStack() as stack:
        client = stack.enter_context(cluster.client(timeout_s=30))
        old, writes = database_at(cluster, GATEWAYS[0], stack), Writes()
        tokens = prepare(old, client)
        for identity in (1, 2, 200):
            writes.put(old, identity)

        for name in ("node1", GATEWAYS[1]):
            cluster.upgrade(name)
        new = database_at(cluster, GATEWAYS[1], stack)
        writes.put(new, 1)
        writes.put(new, 201, 10)
        with new.client.start_session() as session, session.start_transaction():
            writes.put(new, 2, session=session)
        new.dropped.drop()
        assert old.dropped.count_documents({}) == 0
        writes.check(old)
        writes.check_events(new, tokens)

        for name in ("node2", "node3", "coordinator"):
            cluster.upgrade(name)
        writes.put(old, 1)
        with new.client.start_session() as session, session.start_transaction():
            for identity, size in ((200, 1_100_000), (200, 1_000_000), (1, 10)):
                writes.put(new, identity, size, session=session)
        writes.check(old)
        writes.check_events(old, tokens)

        cluster.upgrade(GATEWAYS[0])
        writes.put(new, 202, 2_500_000)
        writes.check_events(new, tokens)

        saved = str(tmp_path / "saved.zkv")
        for command in (["backup", saved], ["restore", saved, "--collection", "shop.cut", "--as", "shop.restored"]):
            subprocess.run([sys.executable, "-m", "zkv", *command, "--address", cluster.address], check=True)
        writes.check(new, (*NAMES, "restored"))
        assert all(new.validate_collection(name)["valid"] for name in (*NAMES, "restored"))


def test_both_releases_place_documents_alike(cluster: ReleasedCluster) -> None:
    with ExitStack() as stack:
        cluster.upgrade(GATEWAYS[1])
        old, new = (database_at(cluster, name, stack) for name in GATEWAYS)
        for name, first, second in (("by_old", old, new), ("by_new", new, old)):
            first.client.admin.command("shardCollection", f"shop.{name}", key={"tenant": 1})
            assert "buckets" in second[name].find().explain()["queryPlanner"]["winningPlan"]
            first[name].insert_many([{"_id": number, "tenant": number % 5} for number in range(20)])
            second[name].update_one({"_id": 0}, {"$set": {"tenant": 1}})
            assert first[name].count_documents({"tenant": 1}) == 5
            assert second.validate_collection(name)["valid"]
