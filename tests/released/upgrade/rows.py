"""Rows of the Python client and of Redis: counters, transactions, locks, TTLs, and tables that are dropped."""

import itertools
from functools import partial

import zkv
from tests.cluster.moved_rows import Moves
from tests.cluster.released_cluster import GATEWAYS
from tests.cluster.waits import wait_until
from tests.released.upgrade.scene import Scene, Subject

HOUR_S = 3_600


def transfer(txn: zkv.Transaction) -> None:
    txn.increment("ada", -1)
    txn.increment("grace", 1)


class Counters(Subject):
    """A lost or a repeated write changes a count."""

    def __init__(self, scene: Scene) -> None:
        self._client, self._redis = scene.client, scene.redis
        self._counts = dict(zip(GATEWAYS, [one.counts for one in scene.databases("counters")], strict=True))
        self._counts[GATEWAYS[0]].insert_one({"_id": 1, "count": 0})
        self._transfers = scene.repeat(partial(scene.client.transact, transfer), 0.15)
        self._additions = [scene.repeat(partial(self._add, name), 0.6, gateway=name) for name in GATEWAYS]

    def _add(self, gateway: str) -> None:
        self._redis[gateway].incr("count")
        self._redis[gateway].rpush("list", "x" * 100)
        self._counts[gateway].update_one({"_id": 1}, {"$inc": {"count": 1}})

    def exercise(self, stage: int) -> None:
        """Write a transaction of several parts, and a large value."""
        rows = {b"many/%d" % number: b"%d" % stage for number in range(2_000)}
        self._client.transact(lambda txn: [txn.put(key, value) for key, value in rows.items()])
        assert dict(self._client.scan(prefix="many/")) == rows
        self._client.put("large", bytes([stage]) * 2_000_000)
        assert self._client.get("large") == bytes([stage]) * 2_000_000

    def check(self) -> None:
        done = self._transfers.done
        assert (int(self._client.get("ada")), int(self._client.get("grace"))) == (-done, done)
        calls = sum(load.done for load in self._additions)
        for name, database in self._redis.items():
            found = int(database.get("count")), database.llen("list"), self._counts[name].find_one()["count"]
            assert found == (calls, calls, calls)


class Locks(Subject):
    """Two threads count under one lock, and another lock is renewed all the while."""

    def __init__(self, scene: Scene) -> None:
        self._client = scene.client
        self._tokens: list[int] = []  # in the order in which the lock was held
        self._held = scene.enter_context(scene.client.lock("held", ttl_s=30))
        for _ in range(2):
            scene.repeat(self._count, 2)

    def _count(self) -> None:
        with self._client.lock("turns", ttl_s=60) as lock:
            self._tokens.append(lock.token)
            self._client.put("turns taken", str(int(self._client.get("turns taken") or 0) + 1))

    def exercise(self, stage: int) -> None:
        assert not self._client.lock("held").acquire(wait_s=0), stage

    def check(self) -> None:
        assert self._held.owned()
        assert (int(self._client.get("turns taken")), self._tokens) == (len(self._tokens), sorted(set(self._tokens)))


class Expiry(Subject):
    """Brief keys expire, and the others keep their TTLs."""

    def __init__(self, scene: Scene) -> None:
        self._client, self._redis = scene.client, scene.redis
        self._numbers = itertools.count()
        self._sessions: list[str] = []
        assert scene.client.increment("kept", ttl_s=HOUR_S) == 1
        for name in GATEWAYS:
            scene.repeat(partial(self._write, name), 2, gateway=name)

    def _write(self, gateway: str) -> None:
        number = next(self._numbers)
        self._client.increment(f"brief{number}", ttl_s=2)
        self._redis[gateway].set(f"brief{number}", "x", px=500)
        self._redis[gateway].set(f"session{number}", "x", ex=HOUR_S)
        self._sessions.append(f"session{number}")

    def check(self) -> None:
        database = self._redis[GATEWAYS[0]]
        others = len(database.keys("[^bs]*"))
        wait_until(lambda: database.dbsize() == others + len(self._sessions), "the brief keys are deleted")
        assert [name for name in self._sessions if not HOUR_S / 2 < database.ttl(name) <= HOUR_S] == []
        assert HOUR_S / 2 < self._client.get_entry("kept").ttl_s < HOUR_S
        wait_until(lambda: not list(self._client.scan(prefix="brief")), "the brief rows have expired")


class Drops(Subject):
    """Transactions move rows out of a lasting table, and out of one that is dropped after each restart."""

    def __init__(self, scene: Scene) -> None:
        self._client, self._moves = scene.client, Moves(scene.client)
        self._versions: list[int] = []
        for source in ("lasting", "staging"):
            self._moves.create_source(source)
        scene.repeat(partial(self._moves.from_table, "lasting"), 1)
        scene.repeat(partial(self._moves.from_table_that_may_be_dropped, "staging"), 0.5)
        scene.between_restarts.append(self._drop_and_create)

    def _drop_and_create(self) -> None:
        self._versions.append(self._client.put("left", "row", table="staging"))
        self._moves.from_table("staging")
        self._client.drop_table("staging")
        self._moves.create_source("staging")

    def check(self) -> None:
        self._moves.check()
        assert list(self._client.scan(table="lasting")) == []
        assert {key for key, _ in self._client.scan(table="staging")}.isdisjoint(self._moves.acknowledged)
        assert self._versions == sorted(set(self._versions)), "each table continues the versions of the dropped one"
