"""A cluster of the last release with TTL rows, large documents and locks is upgraded process by process."""

import itertools
import random
from collections.abc import Callable
from contextlib import ExitStack
from functools import partial
from typing import Any

import pymongo
import pytest
import redis
from pymongo.collection import Collection

import zkv
from tests.cluster.released_cluster import GATEWAYS, Load, ReleasedCluster, cluster
from tests.cluster.waits import wait_until
from zkv.documents.store.layout.keys import CATALOGUE, PIECE, TABLE, kind_of

__all__ = ["cluster"]

PAGE = random.Random(1).randbytes(1_100_000)  # two pieces, in both releases
LARGEST = bytes(16 * 1024 * 1024 - 100)  # more than one frame
HOUR_S = 3_600

pytestmark = [pytest.mark.cluster, pytest.mark.release]

Pages = Collection[dict[str, Any]]


def pages_of(cluster: ReleasedCluster, gateway: str, stack: ExitStack) -> Pages:
    return stack.enter_context(pymongo.MongoClient(cluster.gateway(gateway).mongo_uri)).shop.pages


def counts_in(pages: Pages, query: dict[str, Any] | None = None) -> dict[str, int]:
    """The counter of each document. Checks the rest of it."""
    found = list(pages.find(query))
    assert [one["_id"] for one in found if one.get("page", PAGE) != PAGE] == []
    return {one["_id"]: one["count"] for one in found}


def pieces(client: zkv.Client) -> int:
    """Those without a TTL. The row of a session has the answer of `findAndModify`."""
    keys = [key for key, _ in client.scan(table=TABLE) if not key.startswith(CATALOGUE) and kind_of(key) == PIECE]
    return sum(entry is not None and entry.ttl_s is None for entry in [client.get_entry(k, table=TABLE) for k in keys])


class Loads:
    """Writes of all three kinds. Each call of a load must succeed."""

    def __init__(self, cluster: ReleasedCluster, client: zkv.Client, stack: ExitStack) -> None:
        self._cluster, self._client, self._stack = cluster, client, stack
        self._numbers = itertools.count()
        self.tokens: list[int] = []  # in the order in which the lock was held
        self.sessions: list[str] = []
        self.of_locks = [self._start(self._count_under_lock) for _ in range(2)]
        self.updates = dict.fromkeys(GATEWAYS, 0)  # of the document of each gateway
        self.of_gateway: dict[str, list[Load]] = {}

    def start_on(self, gateway: str) -> None:
        """Write keys with a TTL, and update a large document."""
        database = self._stack.enter_context(redis.from_url(self._cluster.gateway(gateway).redis_url))
        pages = pages_of(self._cluster, gateway, self._stack)
        updates = self._start(partial(self._update, pages, gateway), pause_s=1.0)
        self.of_gateway[gateway] = [self._start(partial(self._write_sessions, database)), updates]

    def stop_on(self, gateway: str) -> None:
        """Wait for the last calls."""
        for load in self.of_gateway.pop(gateway):
            load.stop()
            assert load.errors == []

    def wait_for_progress(self) -> None:
        """Return after further calls of each load."""
        for load in itertools.chain(self.of_locks, *self.of_gateway.values()):
            load.wait_for_progress(2)

    def _start(self, call: Callable[[], object], pause_s: float = 0.25) -> Load:
        load = Load(call, pause_s)
        self._stack.callback(load.stop)
        return load

    def _count_under_lock(self) -> None:
        with self._client.lock("turns", ttl_s=60) as lock:
            self.tokens.append(lock.token)
            self._client.put("count", str(int(self._client.get("count") or 0) + 1))

    def _write_sessions(self, database: redis.Redis) -> None:
        number = next(self._numbers)
        database.set(f"brief{number}", "x", px=500)
        database.set(f"session{number}", "x", ex=HOUR_S)
        self.sessions.append(f"session{number}")

    def _update(self, pages: Pages, name: str) -> None:
        pages.update_one({"_id": name}, {"$inc": {"count": 1}})
        self.updates[name] += 1


def check_each_with_documents_of_the_other(old: Pages, new: Pages, client: zkv.Client) -> None:
    """Each gateway reads, changes and deletes the large documents of the other, and no piece remains."""
    before = pieces(client)
    for writer, reader in ((new, old), (old, new)):
        with reader.watch(max_await_time_ms=100) as stream:
            writer.insert_many([{"_id": name, "count": -7, "page": PAGE} for name in ("changed", "deleted")])
            event = next(one for one in stream if one["operationType"] == "insert")
            assert event["fullDocument"] == {"_id": "changed", "count": -7, "page": PAGE}
        assert counts_in(reader, {"count": -7}) == {"changed": -7, "deleted": -7}
        reader.update_one({"_id": "changed"}, {"$inc": {"count": -1}})
        assert reader.find_one_and_delete({"_id": "deleted"})["page"] == PAGE
        assert counts_in(writer, {"count": {"$lt": 0}}) == {"changed": -8}
        writer.delete_one({"_id": "changed"})
        writer.database.dropped.insert_one({"_id": 1, "page": LARGEST})
        assert reader.database.dropped.find_one() == {"_id": 1, "page": LARGEST}
        reader.database.dropped.drop()
        assert writer.database.list_collection_names() == ["pages"]
    wait_until(lambda: pieces(client) == before, "the pieces are deleted", within_s=90)


def test_ttls_large_documents_and_locks_outlast_an_upgrade_under_load(cluster: ReleasedCluster) -> None:
    with ExitStack() as stack:
        client = stack.enter_context(cluster.client(timeout_s=30))
        first, second = (pages_of(cluster, name, stack) for name in GATEWAYS)
        first.create_index("count")
        first.insert_many([{"_id": name, "count": 0, "page": PAGE} for name in (*GATEWAYS, "cold")])
        first.insert_one({"_id": "small", "count": 0})
        client.put("kept", "x", ttl_s=HOUR_S)
        held = stack.enter_context(client.lock("held", ttl_s=30))  # renewed all the while
        loads = Loads(cluster, client, stack)
        for name in GATEWAYS:
            loads.start_on(name)
        loads.wait_for_progress()
        for name in ("node1", "coordinator", "node2", "node3"):
            client.put(f"brief-{name}", "x", ttl_s=2)
            cluster.upgrade(name)
            loads.wait_for_progress()
            assert not client.lock("held").acquire(wait_s=0)
        loads.stop_on("gateway1")
        cluster.upgrade("gateway1")
        loads.start_on("gateway1")
        loads.wait_for_progress()
        assert counts_in(second).keys() == {*GATEWAYS, "cold", "small"}
        loads.stop_on("gateway2")
        cluster.upgrade("gateway2")
        loads.start_on("gateway2")
        loads.wait_for_progress()
        for name in GATEWAYS:
            loads.stop_on(name)
        for load in loads.of_locks:
            load.stop()
            assert load.errors == []

        assert held.owned()
        assert (int(client.get("count")), loads.tokens) == (len(loads.tokens), sorted(set(loads.tokens)))
        assert counts_in(second) == {**loads.updates, "cold": 0, "small": 0}
        assert counts_in(second, {"count": {"$gt": 0}}) == loads.updates
        database = stack.enter_context(redis.from_url(cluster.redis_url))
        wait_until(lambda: database.dbsize() == len(loads.sessions), "the brief keys have expired")
        assert all(HOUR_S / 2 < database.ttl(name) <= HOUR_S for name in loads.sessions)
        assert HOUR_S / 2 < client.get_entry("kept").ttl_s < HOUR_S
        assert list(client.scan(prefix="brief")) == []


def test_new_and_old_gateways_share_large_documents_with_old_and_new_nodes(cluster: ReleasedCluster) -> None:
    with ExitStack() as stack:
        client = stack.enter_context(cluster.client(timeout_s=30))
        new, old = (pages_of(cluster, name, stack) for name in GATEWAYS)
        old.create_index("count")
        for names in (["gateway1"], ["node1", "node2"], ["coordinator", "node3"]):
            for name in names:
                cluster.upgrade(name)
            check_each_with_documents_of_the_other(old, new, client)
