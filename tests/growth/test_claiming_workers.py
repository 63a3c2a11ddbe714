"""MongoDB workers at two gateways share the work of claiming jobs, and the jobs. With -s, it prints the counts."""

import asyncio
import sys
from collections import Counter
from contextlib import closing
from functools import cache

import pytest

from tests.growth.cluster import CountedCluster, pass_time
from tests.growth.meters import MESSAGES, ROWS

pytestmark = [pytest.mark.slow, pytest.mark.interpreted]

JOBS = 600
TAKE = {"findAndModify": "jobs", "query": {"state": "new"}, "sort": {"at": 1}, "update": {"$set": {"state": "taken"}}}


@cache
def work_of(*workers: int) -> tuple[Counter[str], list[int]]:
    """With so many workers at each gateway, count the work of all processes, and the jobs of each worker."""
    taken = []

    async def fill(count):
        session = await cluster.driver.mongo(0, is_hasty=False)
        await session.command({"createIndexes": "jobs", "indexes": [{"key": {"state": 1, "at": 1}, "name": "queue"}]})
        await session.command({"insert": "jobs", "documents": [{"state": "new", "at": n} for n in range(count)]})

    async def work(gateway):
        session, own = await cluster.driver.mongo(gateway, is_hasty=False), []
        while job := (await session.write(TAKE))["value"]:
            own.append(job["at"])
        taken.append(own)

    async def drain():
        await asyncio.gather(*[work(gateway) for gateway, count in enumerate(workers) for _ in range(count)])

    with closing(CountedCluster(("mongo",))) as cluster:
        # The gateways' clocks differ. They agree on the ages of reservations only after both have asked for one.
        cluster.run(fill(6 * sum(workers)))
        cluster.run(drain())
        cluster.run(pass_time(5))
        taken.clear()
        cluster.run(fill(JOBS))
        counts = cluster.run(drain())
    assert sorted(job for own in taken for job in own) == list(range(JOBS))
    shares = sorted(map(len, taken))
    sys.stdout.write(f"\n{workers}: { ({name: count / JOBS for name, count in counts.items()}) }, {shares}")
    return counts, shares


@pytest.mark.parametrize("workers", [(8, 8), (32, 32), (1, 15)])
def test_many_workers_need_half_of_the_messages_for_a_job_and_none_starves(workers: tuple[int, int]) -> None:
    (alone, _), (counts, shares) = work_of(1), work_of(*workers)
    assert counts[MESSAGES] <= alone[MESSAGES] / 2
    assert counts[ROWS] <= 1.5 * alone[ROWS]
    assert shares[0] >= JOBS / len(shares) / 3
