"""The work for a job does not grow with the workers that wait at a native queue. With -s, it prints the counts."""

import asyncio
import sys
from collections import Counter
from contextlib import closing

import pytest

from tests.growth.cluster import CountedCluster, pass_time
from tests.growth.meters import MESSAGES, ROWS

pytestmark = pytest.mark.slow
JOBS = 120  # they take over 10 s, after which each waiting worker repeats its request


def work_of(workers: int, delay_s: float) -> Counter[str]:
    taken, tasks = [], []

    async def work():
        async for job in cluster.client.queue("jobs"):
            taken.append(job.value)
            await job.ack()

    async def start():
        await cluster.client.queue("jobs").counts()
        await pass_time(10)
        for _ in range(workers):
            tasks.append(asyncio.create_task(work()))
            await pass_time(1 / workers)

    async def produce():
        queue = cluster.client.queue("jobs")
        for number in range(JOBS):
            await queue.put(number, delay_s=delay_s)
            await pass_time(0.1)
        await pass_time(1)

    with closing(CountedCluster(("redis",))) as cluster, pytest.MonkeyPatch.context() as patch:
        patch.setattr("zkv.client.queues.blocking.now_ms", lambda: cluster.world.now_us // 1_000)
        cluster.run(start())
        counts = cluster.run(produce())
    assert sorted(taken) == [*range(JOBS)]
    sys.stdout.write(f"\n{workers} workers: { ({name: round(count / JOBS, 1) for name, count in counts.items()}) }")
    return counts


@pytest.mark.parametrize("delay_s", [0, 0.5])
def test_a_job_costs_about_the_same_with_200_waiting_workers_as_with_2(delay_s: float, monkeypatch) -> None:
    monkeypatch.setattr("zkv.lab.sim.processes.node._COLD_ROWS", 0)  # a cold read can stall for over a second
    few, many = work_of(2, delay_s), work_of(200, delay_s)
    assert [count for count in (MESSAGES, ROWS) if many[count] > 1.5 * few[count]] == []
