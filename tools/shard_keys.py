"""Measures the CPU time of one tenant's commands in a collection with a shard key, over that in an unsharded one.

Inserts and scans gain nothing from the key. Their cost is compared with that in a collection that `_id` places.

python -m tools.shard_keys [CALLS]      # of all servers; 1,000 calls of each kind take about a minute
"""

import sys
import time
from collections import Counter
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pymongo
from pymongo.collection import Collection

from tools.criteria import Criteria
from zkv.testing import Cluster

TENANTS, DOCUMENTS, ROUND = 20, 4_000, 20
PROCESSES = ("node1", "node2", "node3", "gateway1")
Orders = Collection[dict[str, int]]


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


LOADS: dict[str, Callable[[Orders], object]] = {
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


def compare(cluster: Cluster, placed: Orders, hashed: Orders, name: str, rounds: int) -> str:
    """Run a load on both collections in turns, and describe the ratios. The first two rounds do not count."""
    cpu: Counter[str] = Counter()
    elapsed: Counter[str] = Counter()
    for number in range(-2, rounds):
        for orders in (placed, hashed):
            used_ns, began_ns = cpu_ns(cluster), time.monotonic_ns()
            LOADS[name](orders)
            if number >= 0:
                elapsed[orders.name] += time.monotonic_ns() - began_ns
                cpu[orders.name] += cpu_ns(cluster) - used_ns
    cost, duration = (totals[placed.name] / totals[hashed.name] for totals in (cpu, elapsed))
    return f"{name}: {cost:.2f} times the CPU time and {duration:.2f} times the duration of placement by _id"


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
        for name in LOADS:
            criteria.log(compare(cluster, client.shop.sharded, client.shop.hashed, name, max(4, calls // 100)))
    return criteria.status()


if __name__ == "__main__":
    sys.exit(main())
