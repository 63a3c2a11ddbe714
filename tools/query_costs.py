"""The CPU time of queries and of an index build, over that of mongod: `python -m tools.query_costs MONGOD`.

Both servers get the same documents of about 560 bytes. zkv has one node, and the time of the gateway and the node
counts. Quick operations are repeated. The results of both servers must be equal.
"""

import argparse
import os
import sys
from collections.abc import Callable, Sequence
from datetime import datetime, timedelta
from random import Random
from typing import Any, NamedTuple

import pymongo
from bson import ObjectId
from pymongo.collection import Collection

from tests.differential import real_servers
from tools.criteria import Criteria
from zkv.lab.bench.resource_usage import cpu_s_of
from zkv.testing import Cluster

Documents = Collection[dict[str, Any]]

_BATCH = 1_000
_CITIES = 2_000


class Row(NamedTuple):
    """`run` gets the collection and the number of the repetition. `bound`: of the ratio; None: it has none."""

    run: Callable[[Documents, int], object]
    repetitions: int
    bound: float | None


class Server(NamedTuple):
    """A collection, and the processes that serve it."""

    collection: Documents
    pids: Sequence[int]

    def measure(self, row: Row) -> tuple[list[object], list[float]]:
        """The results, and the CPU milliseconds of each process for one repetition."""
        before = [cpu_s_of(pid) for pid in self.pids]
        results = [row.run(self.collection, number) for number in range(row.repetitions)]
        used = zip(before, map(cpu_s_of, self.pids), strict=True)
        return results, [1_000 * (end - start) / row.repetitions for start, end in used]


def fill(collection: Documents, documents: int) -> None:
    """Insert the documents, with indexes on `email` and `name`."""
    source = Random(1)
    collection.create_index("email")
    collection.create_index("name")
    for first in range(0, documents, _BATCH):
        collection.insert_many([_document(number, source) for number in range(first, min(first + _BATCH, documents))])


def _document(number: int, source: Random) -> dict[str, Any]:
    return {
        "_id": ObjectId(b"%b%b" % ((1_700_000_000 + number // _BATCH).to_bytes(4), number.to_bytes(8))),
        "email": f"user{number}@example.com",
        "name": f"name{number}",
        "age": source.randrange(18, 90),
        "score": source.random(),
        "created": datetime.fromisoformat("2024-01-01") + timedelta(seconds=source.randrange(10**7)),
        "tags": [f"tag{source.randrange(50)}" for _ in range(3)],
        "address": {"city": f"city{source.randrange(_CITIES)}", "zip": source.randrange(10**5)},
        "city": f"city{source.randrange(_CITIES)}",
        "text": source.randbytes(160).hex(),
    }


def _found(collection: Documents, filter: dict[str, Any]) -> list[str]:
    return sorted(document["name"] for document in collection.find(filter))


def _either(collection: Documents, number: int) -> list[str]:
    return _found(collection, {"$or": [{"email": f"user{number}@example.com"}, {"name": f"name{3 * number + 1}"}]})


def _sample(collection: Documents, _: int) -> int:
    return len({document["_id"] for document in collection.aggregate([{"$sample": {"size": 10}}])})


ROWS = {
    "indexed $or": Row(_either, 500, 10),
    "first $sample of 10, which reads all rows": Row(_sample, 1, None),
    "later $sample of 10": Row(_sample, 200, 10),
    "unindexed find, equal": Row(lambda collection, number: _found(collection, {"city": f"city{number}"}), 3, 12),
    "unindexed find, range": Row(lambda collection, _: _found(collection, {"score": {"$gt": 0.9995}}), 3, 12),
    "createIndex": Row(lambda collection, number: collection.create_index(("city", "created")[number]), 2, 12),
}


def compare(criteria: Criteria, name: str, real: Server, own: Server) -> None:
    """Run a row on both servers, and print the ratio."""
    row = ROWS[name]
    (expected, (real_ms,)), (results, (gateway_ms, node_ms)) = real.measure(row), own.measure(row)
    criteria.log(f"{name}: mongod {real_ms:,.2f} ms, gateway {gateway_ms:,.2f} ms, node {node_ms:,.2f} ms")
    if results != expected:
        criteria.none(f"{name}: differences", ["the results are not mongod's"])
    if row.bound is not None:
        criteria.at_most(f"{name}: CPU time over mongod's", (gateway_ms + node_ms) / real_ms, row.bound)


def main() -> int:
    """Measure each row. Returns 0 if all criteria hold."""
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("mongod", help="the path of the program")
    parser.add_argument("--documents", type=int, default=200_000)
    options = parser.parse_args()
    os.environ[real_servers.VARIABLES["mongod"]] = options.mongod
    criteria = Criteria()
    theirs: pymongo.MongoClient[dict[str, Any]]
    ours: pymongo.MongoClient[dict[str, Any]]
    with (
        real_servers.mongod() as port,
        Cluster(nodes=1, gateways=1) as cluster,
        pymongo.MongoClient("127.0.0.1", port, directConnection=True) as theirs,
        pymongo.MongoClient(cluster.mongo_uri) as ours,
    ):
        real = Server(theirs.shop.users, [theirs.admin.command("serverStatus")["pid"]])
        own = Server(ours.shop.users, [cluster.pid("gateway1"), cluster.pid("node1")])
        for server in (own, real):
            fill(server.collection, options.documents)
        theirs.admin.command("fsync")  # so that the checkpoint of the load counts for no row
        criteria.log(f"{options.documents:,} documents")
        for name in ROWS:
            compare(criteria, name, real, own)
    return criteria.status()


if __name__ == "__main__":
    sys.exit(main())
