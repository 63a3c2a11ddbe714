"""The work for a job does not grow with the Redis clients that wait at two gateways. With -s, it prints the counts."""

import asyncio
import sys
from collections import Counter
from contextlib import closing

import pytest

from tests.growth.cluster import CountedCluster, pass_time
from tests.growth.meters import MESSAGES, ROWS
from zkv.gateway.redis.commands.registry import Context

pytestmark = [pytest.mark.slow, pytest.mark.interpreted]

JOBS = 40
RUNS = "runs of handlers"
LISTS = "BRPOP jobs jobs:3 jobs:6 jobs:9"
QUEUES = {
    "BRPOP": (f"{LISTS} 0", "LPUSH jobs job"),
    "BZPOPMIN": ("BZPOPMIN jobs 0", "ZADD jobs 1 job"),
    "XREADGROUP": ("XREADGROUP GROUP all worker{} COUNT 1 BLOCK 0 STREAMS stream >", "XADD stream * job 1"),
}


def work_of(workers: int, take: str, add: str, jobs: int, takers: int) -> Counter[str]:
    """Count the work of all processes for some jobs, each of which `takers` workers get."""
    taken, tasks, call = [], [], Context.call

    def counted_call(*arguments):
        cluster.counts[RUNS] += 1
        return call(*arguments)

    async def work(number):
        connection = await cluster.driver.redis(number % 2)
        while True:
            taken.extend(filter(None, await connection.send([take.format(number).split()], 100)))

    async def start():
        await (await cluster.driver.redis(0)).send([["XGROUP", "CREATE", "stream", "all", "$", "MKSTREAM"]], 10)
        await pass_time(6)
        for number in range(workers):
            tasks.append(asyncio.create_task(work(number)))
            await pass_time(1 / workers)
        await pass_time(2)

    async def produce():
        producers = [await cluster.driver.redis(number) for number in range(2)]
        for number in range(jobs):
            await producers[number % 2].send([add.split()], 10)
            await pass_time(0.1)

    with closing(CountedCluster(("redis",))) as cluster, pytest.MonkeyPatch.context() as patch:
        patch.setattr(Context, "call", counted_call)
        cluster.run(start())
        counts = cluster.run(produce())
    assert [type(one) for one in taken] == [list] * (jobs * takers)
    sys.stdout.write(f"\n{take}, {workers} workers: { ({name: count / jobs for name, count in counts.items()}) }")
    return counts


@pytest.mark.parametrize("name", QUEUES)
def test_a_job_costs_about_the_same_with_200_waiting_workers_as_with_2(name: str) -> None:
    few, many = (work_of(workers, *QUEUES[name], JOBS, 1) for workers in (2, 200))
    # With many workers, a gateway also calls the next one after each job. Timing decides how many attempts conflict.
    assert [count for count in (MESSAGES, ROWS, RUNS) if many[count] > 2 * few[count]] == []


def test_idle_workers_that_repeat_a_pop_every_second_share_their_reads() -> None:
    few, many = (work_of(workers, f"{LISTS} 1", "PING", JOBS, 0) for workers in (2, 200))
    assert [count for count in (MESSAGES, ROWS, RUNS) if many[count] > 1.5 * few[count]] == []


def test_the_readers_of_a_stream_share_their_reads() -> None:
    few, many = (work_of(count, "XREAD BLOCK 0 STREAMS stream $", "XADD stream * a 1", 5, count) for count in (20, 200))
    assert [count for count in (MESSAGES, ROWS) if many[count] > 1.5 * few[count]] == []
