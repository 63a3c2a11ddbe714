"""Measures pymongo workers that take jobs by `find_one_and_update` through two gateways, and mark them as done.

python -m tools.claims              # 1, 16 and 64 workers, in about a minute
"""

import sys
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from datetime import UTC, datetime, timedelta

import pymongo
from pymongo.collection import Collection

from tools.criteria import Criteria
from zkv.testing import Cluster

JOBS = {1: 600, 16: 2_000, 64: 3_000}  # by the number of workers
Jobs = Collection[dict[str, object]]


def work(jobs: Jobs) -> int:
    """Take the oldest due job until there is none, and return the number of jobs."""
    count = 0
    while job := jobs.find_one_and_update(
        {"state": "new", "due": {"$lte": datetime.now(UTC)}}, {"$set": {"state": "running"}}, sort=[("due", 1)]
    ):
        jobs.update_one({"_id": job["_id"]}, {"$set": {"state": "done"}})
        count += 1
    return count


def drain(at_gateways: list[Jobs], workers: int) -> tuple[float, list[int]]:
    """Fill a queue and let workers empty it. Returns the jobs a second, and the jobs of each worker."""
    now, count = datetime.now(UTC), JOBS[workers]
    at_gateways[0].create_index([("state", 1), ("due", 1)])
    at_gateways[0].insert_many({"state": "new", "due": now - timedelta(seconds=age)} for age in range(count))
    began_s = time.perf_counter()
    with ThreadPoolExecutor(workers) as pool:
        shares = list(pool.map(work, (at_gateways * workers)[:workers]))
    assert sum(shares) == count, "each job is taken once"
    return count / (time.perf_counter() - began_s), shares


def main() -> int:
    """Run the workers and print each criterion. Returns 0 if all criteria hold."""
    criteria, rates = Criteria(), {}
    with Cluster(nodes=3, gateways=2) as cluster, ExitStack() as stack:
        clients: list[pymongo.MongoClient[dict[str, object]]]
        clients = [stack.enter_context(pymongo.MongoClient(gateway.mongo_uri)) for gateway in cluster.gateways]
        for workers, count in JOBS.items():
            rates[workers], shares = drain([client.queue[f"jobs{workers}"] for client in clients], workers)
            criteria.log(f"{workers} workers: {rates[workers]:.0f} jobs a second, {min(shares)} to {max(shares)} each")
            if workers > 1:
                criteria.at_least("jobs a second over those of one worker", rates[workers] / rates[1], 2)
                criteria.at_least("the fewest jobs over the mean", min(shares) * workers / count, 1 / 3)
    return criteria.status()


if __name__ == "__main__":
    sys.exit(main())
