"""Measures the CPU time of one tenant's commands in a collection with a shard key, over that in an unsharded one.

python -m tools.shard_keys [CALLS]      # of all servers; 1,000 calls of each kind take about a minute
"""

import sys
from collections import Counter
from collections.abc import Callable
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
    "insert": lambda orders, number: orders.insert_one(key(number)),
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


def main() -> int:
    """Run the commands and print each criterion. Returns 0 if all criteria hold."""
    criteria, calls = Criteria(), int(sys.argv[1]) if sys.argv[1:] else 1_000
    with Cluster(nodes=3, gateways=1) as cluster, pymongo.MongoClient[dict[str, int]](cluster.mongo_uri) as client:
        client.admin.command("shardCollection", "shop.sharded", key={"tenant": 1, "at": 1})
        collections = [client.shop.plain, client.shop.sharded]
        for orders in collections:
            orders.create_index(["tenant", "at"])
            orders.insert_many(map(key, range(DOCUMENTS)))
        for name in COMMANDS:
            plain, sharded = measure(cluster, collections, name, calls)
            criteria.log(f"{name}: {plain:.2f} ms unsharded, {sharded:.2f} ms sharded")
            if name != "insert":  # it needs two shards
                criteria.at_most(f"{name}: sharded over unsharded", sharded / plain, 1.3)
    return criteria.status()


if __name__ == "__main__":
    sys.exit(main())
