"""A single node with all kinds of data has one flipped bit in any file of `rows/`, and an operator recovers it.

ZKV_FLIPS is the number of trials. The oracle for the lost block is RocksDB: the keys at which its reads fail.
"""

import os
import shutil
import time
from collections.abc import Iterator
from contextlib import closing, suppress
from pathlib import Path
from random import Random
from typing import NamedTuple

import msgspec
import pytest
import redis

import zkv
from zkv.cli.main import run
from zkv.client.documents import blocking as documents
from zkv.core.formats import queues
from zkv.core.shard.key_layout import SPACE_BYTES
from zkv.core.shard.large_values.rows import owner_of
from zkv.core.shardmap.partitioner import partition_key
from zkv.documents.store.layout import keys as k
from zkv.gateway.redis.model import rows as r
from zkv.storage.errors import DamagedRows
from zkv.testing import Cluster

pytestmark = pytest.mark.cluster
rocks_salvage = pytest.importorskip("zkv.storage.rocks_salvage")
TRIALS = int(os.environ.get("ZKV_FLIPS", "6"))
TABLES = ("default", "orders", "queues", "documents", "redis-0")
Rows = dict[tuple[str, bytes], bytes]  # by table and partition key


class Saved(NamedTuple):
    """A stopped cluster, a `copy` of its directories, and its `rows`. Only the log has the `late` transactions."""

    cluster: Cluster
    copy: Path
    rows: Rows
    engine: dict[bytes, bytes]
    late: list[set[bytes]]


def command(cluster: Cluster, *words: object) -> None:
    assert run([*map(str, words), "--address", cluster.address]) == 0, (words, cluster.log("node1")[-3_000:])


def large_value(rng: Random) -> bytes:
    """It is compressed well, so that its pieces do not get most of the flips."""
    return rng.randbytes(4_000) * 600


def write_tables(client: zkv.Client, rng: Random) -> None:
    client.create_table("orders", "range", delimiter="/")
    for table in ("default", "orders"):
        client.mput({f"{table}{number:04}": rng.randbytes(60) for number in range(1_500)}, table=table)
        client.put(f"{table}0700.pdf", large_value(rng), table=table)
    client.append("orders-log/", large_value(rng), table="orders")


def write_redis_keys(url: str, rng: Random) -> None:
    with redis.Redis.from_url(url) as server, server.pipeline(transaction=False) as pipe:
        pipe.mset({f"string{number}": rng.randbytes(40) for number in range(300)})
        pipe.set("large", large_value(rng))
        for count in (3, 600):
            members = {rng.randbytes(20): number for number in range(count)}
            pipe.rpush(f"list{count}", *members).sadd(f"set{count}", *members)
            pipe.hset(f"hash{count}", mapping=members).zadd(f"sorted{count}", members)
        for _ in range(100):
            pipe.xadd("stream", {"field": rng.randbytes(100)})
        pipe.rpush("old", *[rng.randbytes(20) * 50 for _ in range(300)], large_value(rng)).execute()
        server.rename("old", "renamed")


def write_documents_and_jobs(client: zkv.Client, rng: Random) -> None:
    shop = client.documents("shop")
    for collection in (shop.create_collection("users"), shop.create_collection("events", sharded=True)):
        collection.create_index("mail", unique=True)
        collection.create_index("tags")
        collection.insert_many([{"_id": n, "mail": rng.randbytes(20).hex(), "tags": [n % 7, n]} for n in range(400)])
        collection.insert_one({"_id": "large", "scan": large_value(rng)})

    @client.app("shop").task(name="ship", concurrency=2)
    def ship(parcel: str) -> None:
        """No worker runs it."""

    mail = client.queue("mail", codec="bytes")
    mail.put(large_value(rng))
    for number in range(150):
        mail.put(rng.randbytes(200), delay_s=86_400 * (number % 2))
        ship.enqueue(rng.randbytes(100).hex())


def swap_orders(client: zkv.Client, numbers: range) -> list[set[bytes]]:
    """Exchange values between shards in transactions, and return the keys of each."""
    pairs = [(b"orders%04d" % number, b"orders%04d" % (1_499 - number)) for number in numbers]
    for pair in pairs:
        with client.transaction() as txn:
            for key, value in zip(pair, [txn.get(key, table="orders") for key in reversed(pair)], strict=True):
                txn.put(key, value, table="orders")
    return [*map(set, pairs)]


def read_rows(client: zkv.Client) -> Rows:
    """All rows that hold data of users. Those of a job go by its id, because a repair can give them other keys."""
    rows = {}
    for table in [table for table in client.shard_map().tables if table.name in TABLES]:
        for key, value in client.scan(table=table.name):
            is_document = k.is_in_bucket(key) and k.kind_of(key) == k.DOCUMENT
            if queues.QueueLayout().is_record(key, value):
                rows[table.name, b"record/" + msgspec.msgpack.decode(value)[0].encode()] = b""
            elif table.name not in ("documents", "queues") or is_document or queues.BODY in key:
                rows[table.name, partition_key(table.partitioner, key)] = value
    return rows


def restart(cluster: Cluster) -> None:
    """A node that stops writes its rows to a file."""
    cluster.terminate("node1")
    cluster.start("node1")
    cluster.wait_until_serving()


@pytest.fixture(scope="module")
def saved(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Saved]:
    rng, copy = Random(0), tmp_path_factory.mktemp("sound")
    with Cluster(1, gateways=1) as cluster:
        with cluster.client(timeout_s=30) as client:
            write_tables(client, rng)
            write_redis_keys(cluster.redis_url, rng)
            cluster.terminate("gateway1")
            restart(cluster)
            write_documents_and_jobs(client, rng)
            command(cluster, "table", "split", "orders", "--at", "orders0750")
            swap_orders(client, range(0, 700, 50))
            restart(cluster)
            command(cluster, "table", "split", "orders", "--at", "orders0300")
            late = swap_orders(client, range(25, 700, 50))
            rows = read_rows(client)
        for name in cluster.names:
            cluster.kill(name)
            shutil.copytree(cluster.folder_of(name), copy / name)
        with closing(rocks_salvage.open_read_only(copy / "node1" / "rows")) as db:
            engine = dict(db.items())
        yield Saved(cluster, copy, rows, engine, late)


def flip_bit(directory: Path, trial: int) -> Path:
    """Each third trial takes the next file, however small it is. The others choose a file with rows."""
    rng, files = Random(trial), sorted(file for file in directory.iterdir() if file.stat().st_size)
    file = rng.choice(sorted(directory.glob("*.sst"))) if trial % 3 else files[trial // 3 % len(files)]
    content = bytearray(file.read_bytes())
    place, bit = rng.randrange(len(content)), rng.randrange(8)
    content[place] ^= 1 << bit
    file.write_bytes(content)
    print(f"Flipped bit {bit} of byte {place} in {file.name}, which has {len(content)} bytes.")  # noqa: T201
    return file


def unreadable_rows(directory: Path, engine: dict[bytes, bytes]) -> dict[bytes, bytes]:
    """The rows of the damaged block, by partition key. A piece stands for the row of its value."""
    lost = {}
    with suppress(DamagedRows), closing(rocks_salvage.open_read_only(directory)) as db:
        for key in [key for key in engine if key.startswith(b"r")]:
            try:
                db.get(key)
            except Exception:  # RocksDB's errors have no class of their own
                lost[owner_of(key[SPACE_BYTES:])] = engine[key]
    return lost


def depends_on(lost: dict[bytes, bytes], saved: Saved, table: str, key: bytes) -> bool:
    if key in lost or (key.startswith(b"orders-log/") and b"orders-log/" in lost):
        return True
    if table == "redis-0" and r.is_metadata(key):
        return r.pages_prefix_of(key, saved.rows[table, key]) in map(r.prefix_of_page, lost)
    if queues.BODY in key or key.startswith(b"record/"):
        job = key.rpartition(b"/")[2]
        return any(job in other + value for other, value in lost.items())
    return any(key in keys and not keys.isdisjoint(lost) for keys in saved.late)


def damaged_shards(cluster: Cluster, client: zkv.Client) -> list[int]:
    """Wait until the node has passed its scrub, or has started again after damage."""
    end = time.monotonic() + 60
    while True:
        has_restarted = (cluster.folder_of("node1") / "damage.log").exists()
        status = client.status().get("node1") or {}
        if status.get("scrub_passed_s") or (has_restarted and status.get("damage_found")):
            return status["damaged_shards"]
        assert not cluster.died(), cluster.log("node1")[-3_000:]
        assert time.monotonic() < end, cluster.log("node1")[-3_000:]
        time.sleep(0.05)


def check_parts(client: zkv.Client, saved: Saved, rows: Rows) -> None:
    """Each collection is valid, each job has both its rows, and each Redis key has all its pages."""
    store, found = documents.new_store(), 0
    for collection in documents.run(client.ask, store.collections()):
        reply = documents.run(client.ask, store.validate(collection.namespace))
        assert reply["errors"] == []
        found += reply["nrecords"]
    assert found == sum(table == "documents" and k.is_in_bucket(key) for table, key in rows)
    bodies, records = [
        {key.rpartition(b"/")[2] for _, key in rows if kind in key} for kind in (queues.BODY, b"record/")
    ]
    assert bodies == records
    named = {
        r.pages_prefix_of(key, row) for (table, key), row in rows.items() if table == "redis-0" and r.is_metadata(key)
    }
    assert named.isdisjoint(r.prefix_of_page(key) for _, key in saved.rows.keys() - rows.keys())


@pytest.mark.rule(85, cases=["0"])
@pytest.mark.parametrize("trial", range(TRIALS))
def test_a_flipped_bit_costs_at_most_its_block(saved: Saved, trial: int, tmp_path: Path) -> None:
    cluster, directory = saved.cluster, saved.cluster.folder_of("node1")
    for name in cluster.running():
        cluster.kill(name)
    for name in cluster.names:
        shutil.rmtree(cluster.folder_of(name))
        shutil.copytree(saved.copy / name, cluster.folder_of(name))
    file = flip_bit(directory / "rows", trial)
    lost = unreadable_rows(directory / "rows", saved.engine) if file.suffix == ".sst" else {}
    (directory / "scrub").write_bytes(b"{}")  # a scrub is due
    cluster.start(*cluster.names)
    with cluster.client(timeout_s=30) as client:
        if trial % 2 and damaged_shards(cluster, client):
            command(cluster, "recover", "cluster", "--yes")
            assert not damaged_shards(cluster, client)
        while shards := damaged_shards(cluster, client):
            command(cluster, "recover", "shard", shards[0], "--from", "node1", "--accept-data-loss")
        cluster.wait_until_serving()
        rows = read_rows(client)
        gone = saved.rows.keys() - rows.keys()
        print(f"The block had {len(lost)} rows, and {len(gone)} of {len(saved.rows)} rows are gone.")  # noqa: T201
        assert [place for place, value in rows.items() if value != saved.rows.get(place)] == []
        assert sorted(place for place in gone if not depends_on(lost, saved, *place)) == []
        check_parts(client, saved, rows)
        client.mput({f"orders{number:04}": b"new" for number in range(0, 1_500, 100)}, table="orders")
    command(cluster, "verify")
    command(cluster, "backup", tmp_path / "all.zkv")
    assert run(["backups", "verify", str(tmp_path / "all.zkv")]) == 0
