"""`zkv backups follow` and `zkv restore --to` on real processes, while clients transfer amounts."""

import json
import random
import sys
import threading
import time
from collections import Counter
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, contextmanager, suppress
from datetime import UTC, datetime
from itertools import count
from pathlib import Path
from typing import Any

import pymongo
import pytest
import redis

import zkv
from tests.backup.seaweedfs import s3, s3_server  # noqa: F401
from tests.cluster.backup_follower import Follower
from zkv.cli.main import run
from zkv.client.transactions.blocking import Transaction
from zkv.testing import Cluster

pytestmark = pytest.mark.cluster
LETTERS = "bhpw"
ACCOUNTS = [(table, f"{letter}/account") for table in ("east", "west") for letter in LETTERS]
LARGE = random.Random(1).randbytes(3_000_000)


class Bank:
    """Accounts behind three interfaces. Each transfer also stores its number. `done`: the acknowledged numbers."""

    def __init__(self, cluster: Cluster, stack: ExitStack) -> None:
        self.client = stack.enter_context(cluster.client(timeout_s=30))
        self.redis = stack.enter_context(redis.Redis.from_url(cluster.redis_url))
        self.mongo: Any = stack.enter_context(pymongo.MongoClient(cluster.mongo_uri))
        self.done: dict[str, list[int]] = {"native": [], "redis": [], "mongo": []}
        self.client.create_table("east", "range", splits=["g", "m"], delimiter="/")
        self.client.create_table("west", "hash", shards=3)
        for table, key in ACCOUNTS:
            self.client.put(key, "100", table=table)
        self.redis.mset(dict.fromkeys(LETTERS, 100))
        for name in ("one", "other"):
            self.mongo.bank[name].insert_many([{"_id": letter, "balance": 100} for letter in LETTERS])
        self.mongo.bank.create_collection("numbers")

    def _native(self, number: int) -> None:
        def transfer(txn: Transaction) -> None:
            for place, amount in ((number, -7), (number + 3, 7)):
                table, key = ACCOUNTS[place % len(ACCOUNTS)]
                txn.put(key, str(int(txn.get(key, table=table) or 0) + amount), table=table)
            txn.put(f"n/{number}", "", table="west")

        self.client.transact(transfer, timeout_s=30)

    def _redis(self, number: int) -> None:
        pipeline = self.redis.pipeline().decrby(LETTERS[number % 4], 7).incrby(LETTERS[number % 3], 7)
        pipeline.sadd("numbers", number).execute()

    def _mongo(self, number: int) -> None:
        def transfer(session: Any) -> None:
            for name, place, amount in (("one", number % 4, -7), ("other", number % 3, 7)):
                self.mongo.bank[name].update_one(
                    {"_id": LETTERS[place]}, {"$inc": {"balance": amount}}, session=session
                )
            self.mongo.bank.numbers.insert_one({"_id": number}, session=session)

        with self.mongo.start_session() as session:
            session.with_transaction(transfer)

    @contextmanager
    def transfers(self) -> Iterator[None]:
        ended = threading.Event()

        def work(kind: str, transfer: Callable[[int], None]) -> None:
            for number in count():
                if ended.wait(0.01):
                    return
                with suppress(zkv.ZkvError, redis.RedisError, pymongo.errors.PyMongoError):
                    transfer(number)
                    self.done[kind].append(number)

        with ThreadPoolExecutor(3) as threads:
            workers = [threads.submit(work, kind, getattr(self, f"_{kind}")) for kind in self.done]
            try:
                yield
            finally:
                ended.set()
        for worker in workers:
            worker.result()

    def go_on(self, follower: Follower) -> None:
        """Wait for points until each interface has made further transfers."""
        before = {kind: len(done) for kind, done in self.done.items()}
        while any(len(self.done[kind]) < number + 10 for kind, number in before.items()):
            follower.next_point()

    def sums(self) -> tuple[int, int, int]:
        return (
            sum(int(self.client.get(key, table=table) or 0) for table, key in ACCOUNTS),
            sum(map(int, self.redis.mget(list(LETTERS)))),
            sum(one["balance"] for name in ("one", "other") for one in self.mongo.bank[name].find()),
        )

    def numbers(self) -> dict[str, set[int]]:
        return {
            "native": {int(key[2:]) for key, _ in self.client.scan(prefix="n/", table="west")},
            "redis": set(map(int, self.redis.smembers("numbers"))),
            "mongo": {one["_id"] for one in self.mongo.bank.numbers.find()},
        }


def test_restore_from_s3_to_the_point_before_a_drop_has_the_right_sums(s3: str, tmp_path: Path) -> None:  # noqa: F811
    key = ["--encryption-key", str(tmp_path / "key")]
    assert run(["backups", "key", key[1]]) == 0
    with Cluster(gateways=1) as cluster, ExitStack() as stack:
        bank = Bank(cluster, stack)
        with bank.transfers():
            with Follower(cluster, s3, *key) as killed:
                bank.go_on(killed)
                early = killed.point_after_now()
            follower = stack.enter_context(Follower(cluster, s3, *key))
            assert not follower.next_point()["full"]
            bank.client.put("large", LARGE, table="west", ttl_s=3_600)
            bank.redis.set("session", "x", ex=3_600)
            bank.client.split_table("east", "s/")
            bank.client.merge_shards("east", "g")
            cluster.kill(cluster.leader_of("b/account", "east"))
            bank.go_on(follower)
            acknowledged = {kind: set(done) for kind, done in bank.done.items()}
            follower.point_after_now()
            before = datetime.now(UTC).isoformat()
            bank.client.drop_table("east")
            bank.redis.flushdb()
            bank.mongo.bank.one.drop()
            follower.point_after_now()
        follower.process.terminate()
        assert follower.process.wait() == 0
        assert run(["backups", "verify", s3, *key]) == 0
        restore = ["restore", s3, "--replace", "--address", cluster.address, *key, "--to"]
        assert run([*restore, early]) == 0
        assert (bank.sums(), bank.client.get("large", table="west")) == ((800, 400, 800), None)
        began_s = time.monotonic()
        assert run([*restore, before]) == 0
        restore_s, numbers = time.monotonic() - began_s, bank.numbers()
        assert bank.sums() == (800, 400, 800)
        assert [(kind, lost) for kind, done in acknowledged.items() for lost in done - numbers[kind]] == []
        entry = bank.client.get_entry("large", table="west")
        assert entry is not None
        assert (entry.value == LARGE, 0 < (entry.ttl_s or 0) < 3_600, bank.redis.ttl("session") > 0) == (True,) * 3
        whole = Counter(point["whole_shards"] for point in follower.points)
        counts = {kind: len(found) for kind, found in numbers.items()}
        sys.stdout.write(f"\ntransfers {counts}, sums {bank.sums()}, restored in {restore_s:.1f} s\n")
        sys.stdout.write(f"{len(killed.points)} + {len(follower.points)} points, by whole shards: {dict(whole)}\n")


@pytest.mark.rule(70)
def test_points_in_a_directory(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    def listed() -> list[dict[str, Any]]:
        capsys.readouterr()
        assert run(["backups", "list", str(tmp_path), "--json"]) == 0
        return list(json.loads(capsys.readouterr().out))

    with Cluster() as cluster, cluster.client(timeout_s=30) as client:
        restore = ["restore", str(tmp_path), "--address", cluster.address, "--table", "orders", "--to"]
        client.create_table("orders", shards=2)
        client.mput({f"order{number}": "new" for number in range(100)}, table="orders")
        with Follower(cluster, str(tmp_path)) as one, Follower(cluster, str(tmp_path)) as other:
            one.next_point()
            client.put("order7", "paid", table="orders")
            paid, rows = other.point_after_now(), dict(client.scan(table="orders"))
            client.delete_range(prefix="order", table="orders")
            one.point_after_now()
        assert run([*restore, paid, "--as", "old-orders"]) == 0
        assert f"the point is {paid}" in capsys.readouterr().err
        assert dict(client.scan(table="old-orders")) == rows
        assert f"but {listed()[0]['ranges'][0]['from'][:10]}" in run_error(capsys, [*restore, "2001-01-01T14:05Z"])

        with Follower(cluster, str(tmp_path), "--full-every", "2s", "--keep", "1") as renewing:
            while not renewing.next_point()["full"]:
                pass
            assert len(listed()) > 1, "the earlier processes had no retention"
            assert run(["backups", "prune", str(tmp_path), "--keep", "1"]) == 0
            while not renewing.next_point()["full"]:
                pass
            client.put("order8", "last", table="orders")
            while len(listed()) > 1:
                renewing.next_point()
            renewing.point_after_now()
        with Follower(cluster, str(tmp_path)) as resumed:
            segment = tmp_path / resumed.next_point()["file"]
            resumed.next_point()
        assert run(["backups", "verify", str(tmp_path), "--all"]) == 0
        for damage in (lambda: segment.write_bytes(segment.read_bytes()[:-3]), segment.unlink):
            damage()
            assert ".point" in run_error(capsys, [*restore, "latest", "--as", "latest"])
            assert ".point" in run_error(capsys, ["backups", "verify", str(tmp_path), "--all"])
        assert "latest" not in [table.name for table in client.shard_map().tables]
        assert any("is missing" in one.get("log_problem", "") for one in listed())
        with Follower(cluster, str(tmp_path)) as healing:
            assert healing.next_point()["full"]
        assert run([*restore, "latest", "--replace"]) == 0
        assert dict(client.scan(table="orders")) == {b"order8": b"last"}


def run_error(capsys: pytest.CaptureFixture[str], command: list[str]) -> str:
    capsys.readouterr()
    assert run(command) == 2
    return capsys.readouterr().err
