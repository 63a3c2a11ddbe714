"""A cluster of the last release with TTL rows, large documents and locks is upgraded process by process."""

import itertools
import random
from collections.abc import Callable
from contextlib import ExitStack, closing
from functools import partial
from typing import Any

import pymongo
import pytest
import redis
from pymongo.collection import Collection
from pymongo.errors import OperationFailure

import zkv
from tests.cluster.test_upgrade import GATEWAYS, Load, ReleasedCluster, cluster
from tests.cluster.waits import wait_until
from zkv.core.shard.large_values.rows import USER_ENGINE_KEY_BYTES_MAX
from zkv.documents.store.keys import CATALOGUE, PIECE, TABLE, kind_of
from zkv.storage.open_engine import open_engine

__all__ = ["cluster"]

PAGE = random.Random(1).randbytes(1_100_000)  # two pieces, in both releases
NEEDS_NEW_CLIENT = "only a client of release 0.3.0 or later can read it"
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


def old_pieces(client: zkv.Client) -> int:
    return sum(not key.startswith(CATALOGUE) and kind_of(key) == PIECE for key, _ in client.scan(table=TABLE))


def new_pieces(cluster: ReleasedCluster, node: str) -> int:
    """No request shows them, so the node stops meanwhile."""
    assert cluster.terminate(node) == 0
    with closing(open_engine(cluster.folder_of(node) / "rows")) as engine:
        count = sum(len(key) > USER_ENGINE_KEY_BYTES_MAX for key, _ in engine.scan(b"", b"\xff"))
    cluster.start(node)
    cluster.wait_until_whole()
    return count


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


def error_of(call: Callable[[], object]) -> str:
    try:
        call()
    except OperationFailure as error:
        return str(error)
    return "no error"


def check_old_gateway_with_a_new_document(old: Pages, new: Pages) -> None:
    """It reports why it cannot read the document, and neither skips nor changes it."""
    new.insert_one({"_id": "new", "count": 0, "page": PAGE})
    with old.watch(max_await_time_ms=100) as stream:
        new.update_one({"_id": "new"}, {"$inc": {"count": -7}})
        with pytest.raises(OperationFailure, match=NEEDS_NEW_CLIENT):
            wait_until(lambda: (stream.try_next() or {}).get("documentKey") == {"_id": "new"}, "the update arrives")
    for call in (
        lambda: old.find_one({"_id": "new"}),
        lambda: list(old.find()),
        lambda: list(old.find({"count": -7})),  # by the index
        lambda: list(old.find().sort("_id", -1)),
        lambda: old.count_documents({"page": {"$exists": True}}),
        lambda: list(old.aggregate([{"$group": {"_id": None, "sum": {"$sum": "$count"}}}])),
        lambda: old.update_one({"_id": "new"}, {"$inc": {"count": 1}}),
        lambda: old.update_one({"_id": "new"}, {"$inc": {"count": 1}}, upsert=True),
        lambda: old.update_many({"count": -7}, {"$inc": {"count": 1}}),
        lambda: old.replace_one({"_id": "new"}, {"count": 7}),
        lambda: old.delete_one({"_id": "new"}),
        lambda: old.delete_many({"count": -7}),
        lambda: old.create_index("other"),
    ):
        assert NEEDS_NEW_CLIENT in error_of(call), f"line {call.__code__.co_firstlineno}"
    with pytest.raises(OperationFailure):
        old.insert_one({"_id": "new", "count": 7})
    assert counts_in(new, {"_id": "new"}) == {"new": -7}
    assert counts_in(old, {"_id": "cold"}) == {"cold": 0}
    old.update_one({"_id": "small"}, {"$inc": {"count": -1}})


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
        check_old_gateway_with_a_new_document(second, first)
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
        assert counts_in(second) == {**loads.updates, "cold": 0, "small": -1, "new": -7}
        assert counts_in(second, {"count": {"$gt": 0}}) == loads.updates
        database = stack.enter_context(redis.from_url(cluster.redis_url))
        wait_until(lambda: database.dbsize() == len(loads.sessions), "the brief keys have expired")
        assert all(HOUR_S / 2 < database.ttl(name) <= HOUR_S for name in loads.sessions)
        assert HOUR_S / 2 < client.get_entry("kept").ttl_s < HOUR_S
        assert list(client.scan(prefix="brief")) == []


def test_large_documents_are_refused_through_a_new_gateway_while_a_node_is_old(cluster: ReleasedCluster) -> None:
    with ExitStack() as stack:
        client = stack.enter_context(cluster.client(timeout_s=30))
        new, old = (pages_of(cluster, name, stack) for name in GATEWAYS)
        old.insert_many([{"_id": name, "count": 0, "page": PAGE} for name in ("changed", "deleted", "shrunk")])
        for name in ("gateway1", "node1", "node2"):
            cluster.upgrade(name)
        with pytest.raises(pymongo.errors.PyMongoError, match="has not stated protocol 4"):
            new.update_one({"_id": "changed"}, {"$inc": {"count": 1}})
        new.delete_one({"_id": "deleted"})
        new.update_one({"_id": "shrunk"}, {"$unset": {"page": ""}})
        assert counts_in(old) == counts_in(new) == {"changed": 0, "shrunk": 0}
        assert old_pieces(client) == 2
        cluster.upgrade("node3")
        for _ in range(2):
            new.update_one({"_id": "changed"}, {"$inc": {"count": 1}})
        assert counts_in(new) == {"changed": 2, "shrunk": 0}
        assert old_pieces(client) == 0
        wait_until(lambda: new_pieces(cluster, "node3") == 2, "only the pieces of one document are stored")
        with pytest.raises(OperationFailure, match=NEEDS_NEW_CLIENT):
            old.drop()  # it takes effect, but only a new gateway can delete the rows
        assert counts_in(new) == {}
        cluster.upgrade("gateway2")  # it is the primary, which collects garbage
        wait_until(lambda: new_pieces(cluster, "node3") == 0, "the pieces are deleted", within_s=90)
