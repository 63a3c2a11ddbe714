"""Stores data through all interfaces, and describes it, so that a later release can be compared with this one.

`python -m tests.released.stored formatN-COMMIT.tar.xz` writes the archive of the present tree: the data directories, an
encrypted backup, a continuous backup, and `expected.json`. The cluster has keys and a user. Two nodes and the
coordinator end by kill -9, so that their logs must be replayed.
"""

import datetime
import hashlib
import json
import sys
import tarfile
import tempfile
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from functools import partial
from pathlib import Path

import bson
import pymongo
import redis

import zkv
from tests.cluster.backup_follower import Follower
from tests.cluster.waits import wait_until
from tests.released.clients import PASSWORD, YEARS, Clients, command, connected, error_code
from tests.released.stored_app import CONTINUED, continue_format_7, fill_format_7, read_format_7
from zkv.storage.data_dir import FORMAT
from zkv.testing import Cluster

NOT_REBUILT = 20  # the code with which an approximate unique index refuses a new string
DOUBLE = "return 2 * tonumber(ARGV[1])"
LIBRARY = "#!lua name=numbers\nredis.register_function('triple', function(keys, args) return 3 * tonumber(args[1]) end)"
AFTER_THE_CURSOR = b"after the cursor"
IGNORING_CASE = {"locale": "en", "strength": 2}
INVOICES = 300


@dataclass
class Invoice:
    number: int


def fill_tables(client: zkv.Client) -> str:
    """Returns the cursor of a changefeed."""
    client.create_table("shop", "range", delimiter="/", splits=["m"])
    client.mput({f"user:{n}": f"näme {n}" for n in range(500)})
    for n in range(50):
        client.append("ada/log/", f"event {n}", table="shop")
        client.put(f"session:{n}", "s", ttl_s=YEARS)
    client.transact(lambda txn: (txn.put("ada/money", "90", table="shop"), txn.put("zoe/money", "10", table="shop")))
    cursor = client.watch("feed/", table="shop").cursor
    client.put("feed/1", AFTER_THE_CURSOR, table="shop")
    client.watch("feed/", table="shop", keep_s=30 * 86_400)
    return cursor


def fill_redis(database: redis.Redis) -> None:
    database.mset({f"plain:{n}": n for n in range(200)})
    database.set("long", "L" * 900_000)
    database.set("session", "s", ex=YEARS)
    for size, name in ((5, "small"), (3000, "paged")):
        database.hset(f"hash:{name}", mapping={f"f{n}": n for n in range(size)})
        database.rpush(f"list:{name}", *(f"job {n}" for n in range(size)))
        database.sadd(f"set:{name}", *range(size))
        database.zadd(f"zset:{name}", {f"m{n}": n / 3 for n in range(size)})
    with database.pipeline(transaction=False) as pipe:
        for n in range(1, 600):
            pipe.xadd("stream", {"n": n}, id=f"{n}-0")
        pipe.execute()
    database.xgroup_create("stream", "workers", id="0")
    database.xreadgroup("workers", "one", {"stream": ">"}, count=7)
    database.pfadd("visitors", *range(1000))
    database.setbit("bits", 70_000, 1)
    database.geoadd("places", (8.54, 47.37, "Zürich"))


def fill_documents(mongo: pymongo.MongoClient) -> None:
    shop = mongo.shop
    shop.people.create_index("email", unique=True, collation=IGNORING_CASE)
    shop.people.create_index([("age", -1), ("tags", 1)])
    shop.people.create_index("seen", expireAfterSeconds=2_000_000_000)
    shop.command("collMod", "people", validator={"$jsonSchema": {"required": ["email"]}})
    seen = datetime.datetime(2026, 12, 25, tzinfo=datetime.UTC)
    shop.people.insert_many(
        {"_id": n, "email": f"P{n}@example.org", "age": n % 70, "tags": [n % 3, "x"], "seen": seen} for n in range(1500)
    )
    shop.files.insert_one({"_id": "large", "data": b"D" * 3_000_000, "price": bson.Decimal128("1.10")})
    mongo.admin.command("shardCollection", "shop.events", key={"_id": "hashed"})
    shop.events.create_index("kind")
    shop.events.insert_many({"_id": n, "kind": n % 5} for n in range(800))


def fill_tables_of_format_4(cluster: Cluster, client: zkv.Client) -> None:
    client.create_table("films")
    client.put("film", b"0123456789" * 500_000, table="films")
    client.mput({f"title:{n}": str(n) for n in range(1000)}, table="films")
    command(cluster, "table", "split", "films", "--slot", "1000")
    mail = client.queue("mail")
    for n in range(5):
        mail.put({"n": n})
    mail.put({"n": "later"}, delay_s=9 * 365 * 86_400)
    mail.claim(timeout_s=10).fail("no address")


def fill_redis_of_format_4(database: redis.Redis) -> None:
    database.set("longer", "M" * 3_000_000)
    database.zadd("zset:tree", {f"m{n}": n % 977 for n in range(40_000)})
    database.hset("hash:expiring", mapping={"a": 1, "b": 2})
    database.hexpire("hash:expiring", YEARS, "a")
    database.function_load(LIBRARY)


def fill_documents_of_format_4(mongo: pymongo.MongoClient) -> None:
    shop, texts = mongo.shop, ("running dogs", "a sleeping cat")
    shop.notes.create_index([("text", "text")])
    shop.notes.create_index([("place", "2dsphere")])
    shop.notes.create_index([("more.$**", 1)])
    shop.notes.insert_many(
        {"_id": n, "text": texts[n % 2], "place": point(n / 10), "more": {f"k{n % 7}": n}} for n in range(200)
    )
    shop.create_collection("log", capped=True, size=100_000, max=10).insert_many({"_id": 100 - n} for n in range(25))
    shop.create_collection("adults", viewOn="people", pipeline=[{"$match": {"age": {"$gte": 68}}}])
    shop.orders.insert_many({"_id": n, "customer": n % 50, "number": n} for n in range(600))
    shop.orders.create_index([("customer", 1), ("number", 1)], unique=True)
    mongo.admin.command("shardCollection", "shop.orders", key={"customer": 1})


def fill_format_5(client: zkv.Client, mongo: pymongo.MongoClient) -> None:
    client.create_table("staging")
    client.put("moved", "old", table="staging")
    client.transact(lambda txn: (txn.delete("moved", table="staging"), txn.put("moved", "new", table="films")))
    client.drop_table("staging")
    client.create_table("staging")
    client.put("again", "1", table="staging")
    club = mongo.club
    club.create_collection("members", changeStreamPreAndPostImages={"enabled": True})
    club.members.create_index("name", unique=True, collation=IGNORING_CASE)
    with club.members.watch(), mongo.start_session() as session, session.start_transaction():
        names = ("Thủy", "Thụy", "Åsa", "Ольга", "さくら")
        club.members.insert_many([{"_id": n, "name": name} for n, name in enumerate(names)], session=session)
        club.members.update_one({"_id": 1}, {"$set": {"paid": True}}, session=session)
    mongo.admin.command("shardCollection", "club.visits", key={"member": "hashed"})
    club.visits.insert_many({"_id": n, "member": n % 5} for n in range(300))


def price_tag(client: zkv.Client, computed: str) -> Callable[..., str]:
    memoize = client.table("rendered", codec="text").memoize(ttl_s=YEARS, name="price_tag")
    return memoize(lambda product, cents=1: computed)


def put_invoices(client: zkv.Client, first: int) -> None:
    for number in range(first, INVOICES):
        client.queue("invoices", codec=Invoice).put(Invoice(number))


def fill_format_6(cluster: Cluster, clients: Clients) -> None:
    client, database, dropped = clients.native, clients.databases[0], clients.mongo.billing.dropped
    command(cluster, "tune", "--election", "0.9")
    client.create_table("rendered")
    client.set_quota("rendered", 200_000_000, "evict")
    price_tag(client, "stored")("tea", cents=450)

    def place(txn: zkv.Transaction) -> None:
        client.documents("billing").within(txn).orders.insert_one({"_id": 1, "scan": b"S" * 5_000_000})
        client.queue("invoices", codec=Invoice).put(Invoice(0), txn=txn)

    client.transact(place)
    put_invoices(client, 1)
    client.create_table("expiring")
    client.mput({f"row:{n}": "old" for n in range(3000)}, table="expiring", ttl_s=YEARS)
    client.mput({f"row:{n}": "for good" for n in range(0, 3000, 3)}, table="expiring")
    client.mdelete([f"row:{n}" for n in range(1, 3000, 3)], table="expiring")
    for n in range(1, 400):
        database.xadd("crowded", {"n": n}, id=f"{n}-0")
    database.xgroup_create("crowded", "workers", id="0")
    for n in range(300):
        database.xreadgroup("workers", f"worker {n}", {"crowded": ">"}, count=1)
    dropped.insert_many({"_id": n, "text": "x" * 1000} for n in range(6000))
    dropped.drop()
    dropped.insert_one({"_id": 7})


def point(longitude: float) -> dict[str, object]:
    return {"type": "Point", "coordinates": [longitude, 47]}


def redis_keys(database: redis.Redis) -> list[tuple[bytes, object, bool]]:
    """Each key with its value, and whether it has a TTL."""
    readers = {
        b"string": database.get,
        b"hash": lambda key: sorted(database.hgetall(key).items()),
        b"list": lambda key: database.lrange(key, 0, -1),
        b"set": lambda key: sorted(database.smembers(key)),
        b"zset": lambda key: [tuple(pair) for pair in database.zrange(key, 0, -1, withscores=True)],
        b"stream": lambda key: [tuple(entry) for entry in database.xrange(key)],
    }
    keys = sorted(set(database.scan_iter()) - {b"visitors"})
    return [(key, readers[database.type(key)](key), database.ttl(key) > 0) for key in keys]


def describe(cluster: Cluster, clients: Clients, data_format: int) -> dict[str, str]:
    """A digest of each part of the data that the archive of this format has, and of what going on with it gives."""
    found = read(cluster, clients, data_format)
    found |= continue_format_7(cluster, clients) if data_format >= 7 else {}
    return digests(found)


def read(cluster: Cluster, clients: Clients, data_format: int) -> dict[str, object]:
    found = read_format_3(clients) | (read_format_4(clients) if data_format >= 4 else {})
    found |= read_format_5(clients) if data_format >= 5 else {}
    found |= read_format_6(clients) if data_format >= 6 else {}
    found |= read_format_7(cluster, clients, has_labels=False) if data_format >= 7 else {}
    return found


def digests(found: dict[str, object]) -> dict[str, str]:
    return {name: hashlib.sha256(repr(value).encode()).hexdigest()[:16] for name, value in found.items()}


def read_format_3(clients: Clients) -> dict[str, object]:
    client, shop = clients.native, clients.mongo.shop
    found: dict[str, object] = {f"table {name}": sorted(client.scan(table=name)) for name in ("default", "shop")}
    found["expiry"] = client.get_entry("session:7").ttl_s > YEARS / 2
    for number, one in enumerate(clients.databases):
        found[f"redis {number}"] = redis_keys(one)
        found[f"redis {number}, others"] = one.pfcount("visitors"), one.xpending("stream", "workers")["pending"]
    for name in sorted(shop.list_collection_names(filter={"type": "collection"})):
        found[f"documents {name}"] = [bson.encode(document) for document in shop[name].find().sort("_id")]
        found[f"indexes {name}"] = sorted(shop[name].index_information()), shop[name].estimated_document_count()
    by_index = shop.people.find({"age": 7, "tags": 1}).hint("age_-1_tags_1").sort("_id")
    found["by index"] = [document["_id"] for document in by_index]
    found["by index, sharded"] = shop.events.count_documents({"kind": 2}, hint="kind_1")
    insert_duplicate = partial(error_code, lambda: shop.people.insert_one({"email": "p7@EXAMPLE.org"}))
    wait_until(lambda: insert_duplicate() != NOT_REBUILT, "the gateway has rebuilt an approximate index")
    found["unique"] = insert_duplicate()
    found["validator"] = error_code(lambda: shop.people.insert_one({"age": 1}))
    found["script"] = clients.databases[0].evalsha(hashlib.sha1(DOUBLE.encode()).hexdigest(), 0, 21)
    return found


def read_format_4(clients: Clients) -> dict[str, object]:
    database, shop, mail = clients.databases[0], clients.mongo.shop, clients.native.queue("mail")
    near = shop.notes.find({"place": {"$near": {"$geometry": point(5.02), "$maxDistance": 30_000}}})
    by_wildcard = shop.notes.find({"more.k3": {"$lt": 40}}).hint("more.$**_1").sort("_id")
    counts = mail.counts()
    return {
        "films": sorted(clients.native.scan(table="films")),
        "queue": (counts.ready, counts.delayed, counts.dead, [(job.value, job.error) for job in mail.dead_letters()]),
        "rank": (database.zrank("zset:tree", "m31000"), database.zcount("zset:tree", 10, 500)),
        "field TTL": [ttl > 0 for ttl in database.httl("hash:expiring", "a", "b")],
        "function": database.fcall("triple", 0, 14),
        "text": shop.notes.count_documents({"$text": {"$search": "dog run"}}),
        "near": [document["_id"] for document in near],
        "wildcard": [document["_id"] for document in by_wildcard],
        "capped": [document["_id"] for document in shop.log.find()],
        "view": shop.adults.count_documents({}),
        "unique, sharded": error_code(lambda: shop.orders.insert_one({"customer": 7, "number": 57})),
    }


def read_format_5(clients: Clients) -> dict[str, object]:
    members, visits = clients.mongo.club.members, clients.mongo.club.visits
    repeated_id = error_code(lambda: visits.insert_one({"_id": 77, "member": 0}))
    return {
        "recreated table": sorted(clients.native.scan(table="staging")),
        "collated": list(members.find({"name": "THỤY"}, collation=IGNORING_CASE).hint("name_1")),
        "collated, unique": error_code(lambda: members.insert_one({"name": "ольга"})),
        "images": members.options().get("changeStreamPreAndPostImages"),
        "by shard key": sorted(visit["_id"] for visit in visits.find({"member": 3})),
        "by _id, sharded": (visits.find_one({"_id": 77}), repeated_id),
    }


def read_format_6(clients: Clients) -> dict[str, object]:
    """This also runs the jobs of the queue `invoices`, which deletes them."""
    client, numbers = clients.native, []
    for job in client.queue("invoices", codec=Invoice).jobs(timeout_s=2):
        with job:
            numbers.append(job.value.number)
    expiring = sorted(client.scan(table="expiring"))[::7]
    consumers = clients.databases[0].xinfo_consumers("crowded", "workers")
    return {
        "memoized": price_tag(client, "stored")("tea", 450),  # the row has no label, so this is a miss
        "jobs": numbers,
        "large document": client.documents("billing").orders.find_one({"_id": 1}),
        "expiring": [(key, value, client.get_entry(key, table="expiring").ttl_s is None) for key, value in expiring],
        "consumers": sorted((one["name"], one["pending"]) for one in consumers),
        "recreated collection": list(clients.mongo.billing.dropped.find()),
    }


def fill_format_3(clients: Clients) -> str:
    """Returns the cursor of a changefeed."""
    cursor = fill_tables(clients.native)
    for database in clients.databases:
        fill_redis(database)
    clients.databases[0].script_load(DOUBLE)
    fill_documents(clients.mongo)
    return cursor


def fill(cluster: Cluster, clients: Clients) -> str:
    """Returns the cursor of a changefeed."""
    cursor = fill_format_3(clients)
    fill_tables_of_format_4(cluster, clients.native)
    fill_redis_of_format_4(clients.databases[0])
    fill_documents_of_format_4(clients.mongo)
    fill_format_5(clients.native, clients.mongo)
    fill_format_6(cluster, clients)
    fill_format_7(cluster, clients)
    return cursor


def write_key(home: Path) -> Path:
    key = home / "backup.key"
    key.write_text(hashlib.sha256(PASSWORD.encode()).hexdigest())
    key.chmod(0o600)
    return key


@contextmanager
def archived_cluster(home: Path) -> Iterator[Cluster]:
    """A new cluster with a user, and a directory for its points. At the end, most of its processes are killed."""
    (home / "points").mkdir()
    with Cluster(nodes=3, data=home / "data", secure=True) as cluster:
        command(cluster, "role", "grant", "all", "admin", "*")
        command(cluster, "user", "add", "ada", "--role", "all", stdin=PASSWORD + "\n")
        yield cluster
        cluster.terminate("node1")
        for name in ("node2", "node3", "coordinator"):
            cluster.kill(name)


def pack(archive: Path, home: Path, expected: dict[str, object]) -> None:
    (home / "expected.json").write_text(json.dumps(expected, indent=1))
    for log in [*(home / "data").glob("*.log"), *home.rglob("LOG*")]:
        log.unlink()
    with tarfile.open(archive, "w:xz") as file:
        file.add(home, ".")


def make(archive: Path, home: Path) -> None:
    key = write_key(home)
    with archived_cluster(home) as cluster:
        with Follower(cluster, str(home / "points"), "--keys", str(cluster.keys)) as follower:
            with connected(cluster) as clients:
                expected = {
                    "cursor": fill(cluster, clients),
                    "found": digests(read(cluster, clients, FORMAT) | CONTINUED),
                }
                put_invoices(clients.native, 0)  # `read` has run them
            cluster.terminate("gateway1")
            follower.point_after_now()
        command(cluster, "backup", str(home / "backup.zkv"), "--encryption-key", str(key))
    pack(archive, home, expected)


if __name__ == "__main__":
    with tempfile.TemporaryDirectory(prefix="zkv-stored-") as scratch:
        make(Path(sys.argv[1]), Path(scratch))
