"""A cluster of the last release is upgraded process by process, with its gateways, and serves all the while."""

import json
import subprocess
from contextlib import ExitStack
from itertools import islice

import pymongo
import pytest
import redis

import zkv
from tests.cluster.backup_follower import Follower
from tests.cluster.released_cluster import GATEWAYS, LAST_VERSION, Load, ReleasedCluster, cluster
from tests.cluster.waits import wait_until
from zkv.cli.main import run
from zkv.client.transactions.blocking import Transaction
from zkv.testing import Cluster

__all__ = ["cluster"]

LARGE = bytes(2_000_000)

pytestmark = [pytest.mark.cluster, pytest.mark.release]


def transfer(txn: Transaction) -> None:
    txn.increment("ada", -1)
    txn.increment("grace", 1)


def gateway_load(cluster: Cluster, name: str, stack: ExitStack) -> Load:
    """Each call adds 1 to a Redis counter, a Redis list and a document, which all gateways share."""
    database = stack.enter_context(redis.from_url(cluster.gateway(name).redis_url))
    mongo = stack.enter_context(pymongo.MongoClient(cluster.gateway(name).mongo_uri))

    def call() -> None:
        database.incr("count")
        database.rpush("list", "x" * 100)
        mongo.shop.counts.update_one({"_id": 1}, {"$inc": {"count": 1}})

    load = Load(call)
    stack.callback(load.stop)
    return load


def write_each_kind(client: zkv.Client, name: str) -> None:
    """An increment with a TTL, a transaction of several parts, and a large value, under keys that begin with `name`."""
    assert client.increment(f"{name}/rate", ttl_s=600) == 1
    assert client.get_entry(f"{name}/rate").ttl_s > 0
    keys = [f"{name}/many{number}" for number in range(2_000)]
    client.transact(lambda txn: [txn.put(key, "v") for key in keys])
    assert dict(client.scan(prefix=f"{name}/many")) == {key.encode(): b"v" for key in keys}
    client.put(f"{name}/large", LARGE)
    assert client.get(f"{name}/large") == LARGE


def reminder(cluster: Cluster, capsys: pytest.CaptureFixture[str]) -> str:
    """What `zkv status` says about the upgrade."""
    capsys.readouterr()
    assert run(["status", "--json", "--address", cluster.address]) == 0
    return json.loads(capsys.readouterr().out)["upgrade"] or ""


def _older_in_refusal(finish: list[str], capsys: pytest.CaptureFixture[str]) -> int:
    """Return how many older processes the command names. It knows a gateway only from its first report on."""
    assert run(finish) != 0
    return capsys.readouterr().err.count(f"({LAST_VERSION})")


def test_cluster_serves_while_it_is_upgraded(cluster: ReleasedCluster, capsys: pytest.CaptureFixture[str]) -> None:
    with ExitStack() as stack:
        client = stack.enter_context(cluster.client(timeout_s=30))
        database = stack.enter_context(redis.from_url(cluster.redis_url))
        counts = stack.enter_context(pymongo.MongoClient(cluster.mongo_uri)).shop.counts
        counts.insert_one({"_id": 1, "count": 0})
        assert database.info()["zkv_version"] == LAST_VERSION
        transfers = Load(lambda: client.transact(transfer))
        stack.callback(transfers.stop)
        running = {name: gateway_load(cluster, name, stack) for name in GATEWAYS}
        loads, versions = [*running.values()], []
        finish = ["upgrade", "finish", "--address", cluster.address]
        names = ("node1", "gateway1", "coordinator", "node2", "node3", "gateway2")
        for older, name in zip(range(len(names), 0, -1), names, strict=True):
            wait_until(lambda count=older: _older_in_refusal(finish, capsys) == count, "it names each older process")
            if name in running:
                running[name].stop()
            cluster.upgrade(name)
            if name in running:
                loads.append(gateway_load(cluster, name, stack))
            write_each_kind(client, name)
            client.create_table("scratch", shards=2)
            versions.append(client.put("key", name, table="scratch"))
            client.drop_table("scratch")
            for load in (transfers, *loads):
                load.wait_for_progress()
            wait_until(lambda left=older - 1: reminder(cluster, capsys).count(LAST_VERSION) == left, "it has reported")
        assert (run(finish), reminder(cluster, capsys)) == (0, "")
        for load in (transfers, *loads):
            load.stop()
            assert load.errors == []
        assert versions == sorted(set(versions)), "each table continues the versions of the dropped one"
        calls = sum(load.done for load in loads)
        assert (int(database.get("count")), database.llen("list"), counts.find_one()["count"]) == (calls, calls, calls)
        assert database.info()["zkv_version"] == zkv.__version__
        assert (int(client.get("ada")), int(client.get("grace"))) == (-transfers.done, transfers.done)
    command = cluster.released("get", "grace", "--address", cluster.address)
    found = subprocess.run(command, capture_output=True, text=True, check=False)
    assert (found.returncode, found.stdout) == (0, f"{transfers.done}\n"), "a client of the last release works"
    for words in (["tune", "--spread", "on"], ["upgrade", "finish"]):
        subprocess.run(cluster.released(*words, "--address", cluster.address), check=True)


def test_continuous_backup_and_changefeed_run_while_the_nodes_are_upgraded(cluster: ReleasedCluster) -> None:
    """Leaders of both releases serve the changefeed, so it shows whether their replicas have the same versions."""
    (cluster.code / "points").mkdir()
    location, written = str(cluster.code / "points"), []
    with ExitStack() as stack:
        client = stack.enter_context(cluster.client(timeout_s=30))
        client.create_table("rows", shards=3)
        feed = client.watch(table="rows", timeout_s=30)

        def write() -> None:
            key = b"%d" % len(written)
            written.append((key, client.put(key, "v", ttl_s=5_000, table="rows")))
            client.expire(key, 9_000 if len(written) % 2 else None, table="rows")

        load = Load(write, 0.1)
        stack.callback(load.stop)
        follower, seen = stack.enter_context(Follower(cluster, location)), []
        for name in ("node1", "coordinator", "node2", "node3"):
            cluster.upgrade(name)
            load.wait_for_progress()
            seen += [(change.key, change.version) for change in islice(feed, len(written) - len(seen))]
        follower.next_point()
        load.wait_for_progress()
        load.stop()
        seen += [(change.key, change.version) for change in islice(feed, len(written) - len(seen))]
        assert (load.errors, sorted(seen)) == ([], sorted(written))
        restore = ["restore", location, "--address", cluster.address, "--table", "rows", "--as", "restored"]
        assert run([*restore, "--to", follower.point_after_now()]) == 0
        for number, (key, version) in enumerate(written, 1):
            assert client.get_entry(key, table="rows").version == version
            assert ((client.get_entry(key, table="restored").ttl_s or 0) + 999) // 1_000 == 9 * (number % 2)


def test_only_an_upgraded_gateway_moves_a_collection_into_another_database(cluster: ReleasedCluster) -> None:
    for name in ("coordinator", "node1", "node2", "node3"):
        cluster.upgrade(name)
    with pymongo.MongoClient(cluster.mongo_uri) as old:
        old.admin.command("shardCollection", "shop.sharded", key={"_id": "hashed"})
        for name in ("plain", "sharded"):
            old.shop[name].insert_one({"_id": 1})
            with pytest.raises(pymongo.errors.OperationFailure, match="upgrade this client or gateway"):
                old.admin.command("renameCollection", f"shop.{name}", to=f"bank.{name}")
            old.shop[name].insert_one({"_id": 2})
            old.shop[name].rename(f"{name}2")
    for name in GATEWAYS:
        cluster.upgrade(name)
    with pymongo.MongoClient(cluster.mongo_uri) as new:
        for name in ("plain", "sharded"):
            new.admin.command("renameCollection", f"shop.{name}2", to=f"bank.{name}")
            assert new.bank[name].count_documents({}) == 2
