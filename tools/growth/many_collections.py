"""1,000 collections with a TTL index: `python -m tools.growth.many_collections`. It takes four minutes. Linux only.

It prints the CPU time of the gateway, the node and the coordinator for a new collection and for an idle second, with
few and with many collections. Before the idle time, each new collection gets an expired document, which must go.
"""

import argparse
import sys
import time
from datetime import UTC, datetime, timedelta
from statistics import fmean
from typing import Any

import pymongo
from pymongo.collection import Collection

from tools.criteria import Criteria
from zkv.gateway.mongo.limits import HOUSEKEEPING_S
from zkv.lab.bench.resource_usage import cpu_s_of
from zkv.testing import Cluster

_PROCESSES = ("gateway1", "node1", "coordinator")
_FEW = 50
_DOCUMENTS = 10
_GROWTH_MAX = 1.5
_IDLE_S = 2 * HOUSEKEEPING_S
_LATE_S_MAX = 60  # MongoDB's interval


def _cpu_ms(cluster: Cluster) -> dict[str, float]:
    """Return the CPU time of each process so far."""
    return {name: 1_000 * cpu_s_of(cluster.pid(name)) for name in _PROCESSES}


def _create(cluster: Cluster, collection: Collection[Any]) -> dict[str, float]:
    before = _cpu_ms(cluster)
    collection.create_index("at", expireAfterSeconds=86_400)
    collection.insert_many({"at": datetime.now(UTC)} for _ in range(_DOCUMENTS))
    return {name: used - before[name] for name, used in _cpu_ms(cluster).items()}


def _expiry_s(collections: list[Collection[Any]]) -> float:
    """Insert an expired document into each collection, and return the time from the last insert until all are gone."""
    for collection in collections:
        collection.insert_one({"at": datetime.now(UTC) - timedelta(days=2)})
    began = time.monotonic()
    for collection in collections:
        while collection.estimated_document_count() != _DOCUMENTS and time.monotonic() - began <= _LATE_S_MAX:
            time.sleep(0.5)
    return time.monotonic() - began


def _costs(cluster: Cluster, collections: list[Collection[Any]], criteria: Criteria) -> dict[str, float]:
    """Create these collections, and return the milliseconds of CPU time for one of the last and for an idle second."""
    last = [_create(cluster, collection) for collection in collections][-_FEW:]
    costs = {f"a new collection, {name}": fmean(cost[name] for cost in last) for name in _PROCESSES}
    criteria.at_most(
        f"seconds until {len(collections)} expired documents are gone", _expiry_s(collections), _LATE_S_MAX
    )
    time.sleep(1.5 * HOUSEKEEPING_S)  # the next round looks up when the other documents expire
    before = _cpu_ms(cluster)
    time.sleep(_IDLE_S)
    return costs | {f"an idle second, {name}": (ms - before[name]) / _IDLE_S for name, ms in _cpu_ms(cluster).items()}


def main() -> int:
    """Run the measurement. The exit code is 1 if a target is missed."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--collections", type=int, default=1_000, help=f"at least {2 * _FEW}")
    options = parser.parse_args()
    criteria = Criteria()
    with Cluster(nodes=1) as cluster, pymongo.MongoClient[Any](cluster.gateway().mongo_uri) as client:
        collections = [client.shop[f"tenant{number}"] for number in range(options.collections)]
        few, many = _costs(cluster, collections[:_FEW], criteria), _costs(cluster, collections[_FEW:], criteria)
        for what, cost in few.items():
            criteria.log(f"{what}: {cost:.2f} ms with {_FEW} collections, {many[what]:.2f} ms with all")
            criteria.at_most(f"growth of {what}", many[what] / cost, _GROWTH_MAX)
    return criteria.status()


if __name__ == "__main__":
    sys.exit(main())
