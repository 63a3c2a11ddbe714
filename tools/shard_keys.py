"""Measures the CPU time of one tenant's commands in a collection with a shard key, over that in an unsharded one.

Inserts, scans and writes by `_id` gain nothing from the key. They are compared with a collection that `_id` places.

python -m tools.shard_keys [CALLS]      # of all servers; 1,000 calls of each kind take several minutes
"""

import sys
import time
from collections import Counter
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from itertools import product
from pathlib import Path

import pymongo
from pymongo.collection import Collection

from tools.criteria import Criteria
from zkv.testing import Cluster

TENANTS, DOCUMENTS, ROUND = 20, 4_000, 20
PROCESSES = ("node1", "node2", "node3", "gateway1")
Orders = Collection[dict[str, int]]
Loads = dict[str, Callable[[Orders], object]]


def key(number: int) -> dict[str, int]:
    """The shard key of the document with this number."""
    return {"tenant": number % TENANTS, "at": number % DOCUMENTS}


COMMANDS: dict[str, Callable[[Orders, int], object]] = {
    "page": lambda orders, number: list(orders.find({"tenant": number % TENANTS}).sort("at", -1).limit(20)),
    "find": lambda orders, number: orders.find_one(key(number)),
    "update": lambda orders, number: orders.update_one(key(number), {"$inc": {"n": 1}}),
}


def insert_singly(orders: Orders, writers: int) -> None:
    """Let so many threads insert ROUND documents each, one at a time."""
    with ThreadPoolExecutor(writers) as pool:
        list(pool.map(orders.insert_one, map(key, range(writers * ROUND))))


# Each round runs these in order, so the upserts find no documents.
BY_ID: dict[str, Callable[[Orders, int], object]] = {
    "upsert": lambda orders, number: orders.update_one({"_id": number, **key(number)}, {"$inc": {"n": 1}}, upsert=True),
    "update": lambda orders, number: orders.update_one({"_id": number}, {"$inc": {"n": 1}}),
    "deletion": lambda orders, number: orders.delete_one({"_id": number}),
}


def write_by_id(kind: str, writers: int, orders: Orders) -> None:
    """Let so many threads write ROUND different documents each, one at a time."""
    with ThreadPoolExecutor(writers) as pool:
        list(pool.map(partial(BY_ID[kind], orders), range(writers * ROUND)))


LOADS: Loads = {
    "scan": lambda orders: list(orders.find()),
    "1 writer": lambda orders: insert_singly(orders, 1),
    "16 writers": lambda orders: insert_singly(orders, 16),
    "ordered bulk": lambda orders: orders.insert_many(map(key, range(1_000))),
    "unordered bulk": lambda orders: orders.insert_many(map(key, range(1_000)), ordered=False),
}


def cpu_ns(cluster: Cluster) -> int:
    """The CPU time of all threads of the nodes and the gateway."""
    files = [file for name in PROCESSES for file in Path(f"/proc/{cluster.pid(name)}/task").glob("*/schedstat")]
    return sum(int(file.read_text().split()[0]) for file in files)


def measure(cluster: Cluster, collections: list[Orders], name: str, calls: int) -> list[float]:
    """Return the milliseconds of a call in each collection. They take turns, and the first round does not count."""
    totals: Counter[str] = Counter()
    for first in range(0, calls + 1, ROUND):
        for orders in collections:
            began_ns = cpu_ns(cluster)
            for number in range(first, first + ROUND):
                COMMANDS[name](orders, number)
            totals[orders.name] += cpu_ns(cluster) - began_ns if first else 0
    return [total / (calls - calls % ROUND) / 1e6 for total in totals.values()]


def compare(cluster: Cluster, placed: Orders, hashed: Orders, loads: Loads, rounds: int) -> Iterator[str]:
    """Run loads on both collections in turns, and describe the ratios. The first two rounds do not count."""
    cpu: Counter[tuple[str, str]] = Counter()
    elapsed: Counter[tuple[str, str]] = Counter()
    for number, name, orders in product(range(-2, rounds), loads, (placed, hashed)):
        used_ns, began_ns = cpu_ns(cluster), time.monotonic_ns()
        loads[name](orders)
        if number >= 0:
            elapsed[name, orders.name] += time.monotonic_ns() - began_ns
            cpu[name, orders.name] += cpu_ns(cluster) - used_ns
    for name in loads:
        cost, duration = (totals[name, placed.name] / totals[name, hashed.name] for totals in (cpu, elapsed))
        yield f"{name}: {cost:.2f} times the CPU time and {duration:.2f} times the duration of placement by _id"


def main() -> int:
    """Run the commands and print each criterion. Returns 0 if all criteria hold."""
    criteria, calls = Criteria(), int(sys.argv[1]) if sys.argv[1:] else 1_000
    with Cluster(nodes=3, gateways=1) as cluster, pymongo.MongoClient[dict[str, int]](cluster.mongo_uri) as client:
        client.admin.command("shardCollection", "shop.sharded", key={"tenant": 1, "at": 1})
        client.admin.command("shardCollection", "shop.hashed", key={"_id": "hashed"})
        collections = [client.shop.plain, client.shop.sharded]
        for orders in [*collections, client.shop.hashed]:
            orders.create_index(["tenant", "at"])
            orders.insert_many(map(key, range(DOCUMENTS)))
        for name in COMMANDS:
            plain, sharded = measure(cluster, collections, name, calls)
            criteria.log(f"{name}: {plain:.2f} ms unsharded, {sharded:.2f} ms sharded")
            criteria.at_most(f"{name}: sharded over unsharded", sharded / plain, 1.3)
        series: list[Loads] = [
            {f"{kind} by _id, {writers} at once": partial(write_by_id, kind, writers) for kind in BY_ID}
            for writers in (1, 16)
        ]
        for loads in series + [{name: load} for name, load in LOADS.items()]:
            for line in compare(cluster, client.shop.sharded, client.shop.hashed, loads, max(4, calls // 100)):
                criteria.log(line)
    return criteria.status()


if __name__ == "__main__":
    sys.exit(main())
