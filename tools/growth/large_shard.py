"""Moves a replica of a large collection's shard beside a writer: `python -m tools.growth.large_shard DIRECTORY`.

Three nodes with default settings get a million documents of 1 KB with three indexes, which must stay in one shard. A
fourth node then takes over the leader's replica. No write may fail or be lost, and `zkv verify` must pass. At the end
the collection is dropped. The directory must be empty, and have room for eight times the documents.
"""

import argparse
import sys
import time
from collections.abc import Callable
from itertools import count
from pathlib import Path
from random import Random
from typing import Any

import pymongo
from pymongo.collection import Collection

import zkv
from tools.criteria import Criteria
from zkv.cli.main import run
from zkv.core.client.group_cuts import shards_of
from zkv.core.shard.descriptor import ShardDescriptor, leader_of
from zkv.documents.store.layout.keys import CATALOGUE_GARBAGE, DOCUMENT, SLASH, TABLE
from zkv.testing import Cluster

_BATCH_BYTES = 1_000_000
_PAUSE_S = 0.01
_WAIT_S_MAX = 5


class Orders:
    """The collection and its only writer."""

    def __init__(self, collection: Collection[dict[str, Any]], options: argparse.Namespace) -> None:
        self.collection, self._options, self.numbers = collection, options, count()

    def load(self, log: Callable[[str], None]) -> None:
        """Create the indexes, and insert the documents."""
        self.collection.create_index("sku", unique=True)
        for name in ("customer", "status"):
            self.collection.create_index([(name, 1), ("at", -1)])
        total, batch = self._options.documents, max(_BATCH_BYTES // self._options.document_bytes, 1)
        for done in range(0, total, batch):
            if not done % (100 * batch):
                log(f"{done:,} documents are loaded")
            self.collection.insert_many([self._next() for _ in range(min(batch, total - done))])

    def insert(self) -> None:
        """Insert one further document."""
        self.collection.insert_one(self._next())

    def _next(self) -> dict[str, Any]:
        number = next(self.numbers)
        fields = {"sku": number * 2654435761 % 2**32, "customer": number % 800, "status": number % 3, "at": number}
        return {"_id": number, **fields, "data": Random(number).randbytes(self._options.document_bytes)}


def longest_call_s(work: Callable[[], object], is_done: Callable[[], bool], within_s: float) -> float:
    """Repeat the work until the condition holds, and return the longest time of one call. Raises TimeoutError."""
    longest, deadline = 0.0, time.monotonic() + within_s
    while not is_done():
        began = time.monotonic()
        if began > deadline:
            raise TimeoutError(f"not finished after {within_s} s")
        work()
        longest = max(longest, time.monotonic() - began)
        time.sleep(_PAUSE_S)
    return longest


def move(cluster: Cluster, client: zkv.Client, orders: Orders, criteria: Criteria, within_s: float) -> None:
    """Move the leader's replica to a new node. The balancer is off, so that it does not choose another move."""
    key = next(key for key, _ in client.scan(table=TABLE) if SLASH + DOCUMENT in key)

    def shard() -> ShardDescriptor:
        return next(info for info in shards_of(client.shard_map(), TABLE) if info.owns(key))

    def has_moved() -> bool:
        return source not in [voter.node for voter in shard().membership.voters]

    assert run(["tune", "--balance", "off", "--address", cluster.address]) == 0
    cluster.start("node4")
    source = leader_of(shard()) or "node1"
    criteria.log(f"the move from {source} begins")
    client.move_replica(shard().shard, source, "node4")
    criteria.at_most(
        "longest insert during the move, s", longest_call_s(orders.insert, has_moved, within_s), _WAIT_S_MAX
    )
    written = next(orders.numbers)
    found = orders.collection.count_documents({"sku": {"$gte": 0}})
    criteria.at_most(f"documents of {written:,} that the index lacks or adds", abs(written - found), 0)
    criteria.at_most("cuts", sum(SLASH in info.start[:-1] for info in shards_of(client.shard_map(), TABLE)), 0)
    criteria.at_most("exit code of `zkv verify`", run(["verify", "--address", cluster.address]), 0)


def main() -> int:
    """Run it. The exit code says whether all targets are met."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("directory", type=Path)
    parser.add_argument("--documents", type=int, default=1_000_000)
    parser.add_argument("--document-bytes", type=int, default=1_000)
    parser.add_argument("--within-s", type=float, default=1_200.0, help="for the move, and for the drop")
    options, criteria = parser.parse_args(), Criteria()
    options.directory.mkdir(parents=True, exist_ok=True)
    mongo: pymongo.MongoClient[dict[str, Any]]
    with (
        Cluster(3, data=options.directory) as cluster,
        cluster.client(timeout_s=30.0) as client,
        pymongo.MongoClient(cluster.mongo_uri) as mongo,
    ):
        orders = Orders(mongo.shop.orders, options)
        orders.load(criteria.log)
        move(cluster, client, orders, criteria, options.within_s)
        orders.collection.drop()
        longest_call_s(list, lambda: not list(client.scan(prefix=CATALOGUE_GARBAGE, table=TABLE)), options.within_s)
        criteria.log("the rows of the dropped collection are deleted")
    return criteria.status()


if __name__ == "__main__":
    sys.exit(main())
