"""An hour of steady work through all interfaces and two gateways: `python -m tools.growth.age`.

The work is TTL writes, jobs, overwrites and short-lived clients, at a fixed rate, so the live data does not grow. The
run has six periods. The memory, the disk space and the CPU time of a round in the last period must be within 1.2 times
those in the second one. Linux only.
"""

import argparse
import datetime
import os
import sys
import time
import urllib.request
from collections.abc import Generator, Iterator
from contextlib import ExitStack, closing
from itertools import count
from statistics import mean
from typing import Any

import pymongo
import redis

import zkv
from tools.criteria import Criteria
from tools.growth.usage import disk_bytes, total_cpu_s, usage_by_pid
from zkv.testing import Cluster

_PERIODS = 6
_RATIO_MAX = 1.2
_TTL_S = 30
_KEYS = 500  # that each interface overwrites
_BULK_ROWS = 40  # of each round, so that every period has several checkpoints and compactions
_ROUNDS_PER_CLIENT = 10

_Mongo = pymongo.MongoClient[dict[str, Any]]
_http = urllib.request.build_opener(urllib.request.ProxyHandler({}))


def use_native(client: zkv.Client, number: int, value: bytes) -> None:
    """Write rows with and without a TTL, and finish a job."""
    client.put(f"ttl:{number}", value, ttl_s=_TTL_S)
    client.put(f"renewed:{number % _KEYS}", value, ttl_s=86_400)
    client.mput({f"row:{number % _KEYS}:{row}": os.urandom(2_000) for row in range(_BULK_ROWS)})
    queue = client.queue("jobs")
    queue.put(number)
    job = queue.claim(timeout_s=30)
    assert job is not None
    assert job.value == number
    job.ack()


def use_redis(database: Any, number: int, value: bytes) -> None:
    """Write a string and a hash of several pages with a TTL, overwrite a string, and finish a job."""
    database.set(f"ttl:{number}", value, ex=_TTL_S)
    database.set(f"row:{number % _KEYS}", value)
    fields = dict.fromkeys(range(20), value)
    database.pipeline().hset(f"hash:{number}", mapping=fields).expire(f"hash:{number}", _TTL_S).execute()
    database.rpush("jobs", number)
    assert database.blpop("jobs", 30) == (b"jobs", b"%d" % number)


def use_documents(mongo: _Mongo, number: int, value: bytes) -> None:
    """Insert a document with a TTL, overwrite another one, and finish a job."""
    mongo.app.sessions.insert_one({"at": datetime.datetime.now(datetime.UTC), "value": value})
    mongo.app.rows.replace_one({"_id": number % _KEYS}, {"value": value}, upsert=True)
    mongo.app.jobs.insert_one({"_id": number})
    assert mongo.app.jobs.find_one_and_delete({}, sort=[("_id", 1)]) == {"_id": number}


def rounds(cluster: Cluster) -> Generator[None]:
    """Do one round of work for each item. All clients but one are replaced every few rounds, on the other gateway."""
    with cluster.client(timeout_s=30) as lasting:
        for generation in count():
            gateway = cluster.gateways[generation % 2]
            with ExitStack() as stack:
                brief = stack.enter_context(cluster.client(timeout_s=30))
                database = stack.enter_context(redis.from_url(gateway.redis_url))
                mongo = stack.enter_context(_Mongo(gateway.mongo_uri))
                mongo.app.sessions.create_index("at", expireAfterSeconds=_TTL_S)
                for number in range(generation * _ROUNDS_PER_CLIENT, (generation + 1) * _ROUNDS_PER_CLIENT):
                    value = os.urandom(500)
                    use_native(brief if number % 2 else lasting, number, value)
                    use_redis(database, number, value)
                    use_documents(mongo, number, value)
                    url = f"{gateway.http_url}/v1/tables/default/keys/http{number % _KEYS}"
                    _http.open(urllib.request.Request(url, value, method="PUT"), timeout=30).close()
                    yield


def measure(cluster: Cluster, work: Iterator[None], seconds: float, rate: int) -> dict[str, float]:
    """Work for one period. Return the mean memory and disk space of all processes, and their CPU time for a round."""
    memory, disk, end = [], [], time.monotonic() + seconds
    before = total_cpu_s(cluster)
    while (began := time.monotonic()) < end:
        for _ in range(rate):
            next(work)
        memory.append(sum(usage.memory_bytes for usage in usage_by_pid(cluster).values()))
        disk.append(disk_bytes(cluster.data))
        time.sleep(max(0, began + 1 - time.monotonic()))
    cpu_s = total_cpu_s(cluster) - before
    return {
        "MB of memory": mean(memory) / 1e6,
        "MB of disk": mean(disk) / 1e6,
        "ms of CPU": 1e3 * cpu_s / (rate * len(disk)),
    }


def main() -> int:
    """Run the benchmark. The exit code says whether all targets are met."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--minutes", type=float, default=60)
    parser.add_argument("--rate", type=int, default=3, help="rounds a second")
    options = parser.parse_args()
    periods, criteria = [], Criteria()
    with Cluster(nodes=3, gateways=2) as cluster, closing(rounds(cluster)) as work:
        print(cluster.address)
        for _ in range(_PERIODS):
            periods.append(measure(cluster, work, 60 * options.minutes / _PERIODS, options.rate))
            print(", ".join(f"{figure:.1f} {name}" for name, figure in periods[-1].items()), flush=True)
    for name, figure in periods[-1].items():
        criteria.at_most(f"{name}, last period over the second", figure / periods[1][name], _RATIO_MAX)
    return criteria.status()


if __name__ == "__main__":
    sys.exit(main())
