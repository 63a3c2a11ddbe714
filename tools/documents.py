"""Times queries with pymongo in a small and in a large collection. They may differ by a factor of 2.

python -m tools.documents              # 500,000 documents in about three minutes; --documents N
"""

import argparse
import sys
import time
from collections.abc import Callable
from random import Random
from statistics import median

import pymongo
from pymongo.collection import Collection

from tests.gateway.gateways import running_gateway
from tools.criteria import Criteria
from zkv.testing import Cluster
from zkv.testing.ports import ClaimedPorts

SMALL = 5_000
BATCH = 1_000
ROUNDS = 200


def fill(collection: Collection[dict[str, object]], documents: int) -> None:
    """Insert documents with an indexed name and an indexed, random number."""
    numbers = list(range(documents))
    Random(1).shuffle(numbers)
    collection.create_index("name")
    collection.create_index("number")
    for first in range(0, documents, BATCH):
        chosen = numbers[first : first + BATCH]
        collection.insert_many([{"name": f"name{one}", "number": one, "text": "x" * 60} for one in chosen])


def queries(collection: Collection[dict[str, object]], documents: int) -> dict[str, Callable[[int], bool]]:
    """The queries by name. Each returns whether its result is right."""
    return {
        "find by an indexed field": lambda one: collection.find_one({"name": f"name{one}"})["number"] == one,  # type: ignore[index]
        "count_documents({})": lambda _: collection.count_documents({}) == documents,
        "first 20 sorted by an index": lambda _: (
            [one["number"] for one in collection.find().sort("number").limit(20)] == list(range(20))
        ),
    }


def main() -> int:
    """Run the queries and print each criterion. Returns 0 if all criteria hold."""
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--documents", type=int, default=500_000)
    large = parser.parse_args().documents
    criteria, source = Criteria(), Random(1)
    with Cluster(nodes=3) as cluster, ClaimedPorts(1) as claimed:
        address = f"127.0.0.1:{claimed.ports[0]}"
        client: pymongo.MongoClient[dict[str, object]]
        with running_gateway(cluster, "--mongo", address), pymongo.MongoClient(f"mongodb://{address}") as client:
            sizes = {"small": SMALL, "large": large}
            for name, size in sizes.items():
                fill(client.shop[name], size)
                criteria.log(f"{size:,} documents")
            both = [queries(client.shop[name], size) for name, size in sizes.items()]
            for query in both[0]:
                times: tuple[list[float], list[float]] = ([], [])
                for _ in range(ROUNDS):  # in turn, so that other load of the machine concerns both
                    for own, size, found in zip(both, sizes.values(), times, strict=True):
                        one = source.randrange(size)
                        start = time.perf_counter()
                        assert own[query](one), query
                        found.append(time.perf_counter() - start)
                few, many = map(median, times)
                criteria.log(f"{query}: {few * 1_000:.2f} ms, {many * 1_000:.2f} ms")
                criteria.at_most(f"{query}: {large:,} over {SMALL:,} documents", round(many / few, 2), 2)
    return criteria.status()


if __name__ == "__main__":
    sys.exit(main())
