"""Jobs that wait behind the limit of one key cost nothing. With -s, this prints the counts."""

import sys
from collections import Counter
from contextlib import closing

import pytest

from tests.growth.cluster import CountedCluster, pass_time
from tests.growth.meters import MESSAGES, ROWS, TOMBSTONES
from zkv.client.runners import run_async
from zkv.core.apps.queues.dispatcher import Dispatcher
from zkv.core.apps.queues.endings import Ending, Way
from zkv.core.apps.queues.settings import Surroundings
from zkv.core.apps.queues.task_rows import TaskRows
from zkv.core.apps.tasks.jobs import TaskJobs, new_job
from zkv.core.apps.tasks.options import TaskOptions, task_options
from zkv.core.apps.tasks.source import task_sources
from zkv.core.client.steps import Pause
from zkv.core.formats import apps
from zkv.lab.sim.processes.operation import SimOperation
from zkv.lab.sim.worker import SimWorker

LIMITS = {"concurrency": task_options("call", concurrency=1), "rate": task_options("call", rate="1/d")}
JOBS = 20
SLACK = {MESSAGES: 0, ROWS: 500, TOMBSTONES: 100}  # the nodes count the keys of a small shard for their statistics


def work_beside(waiting: int, task: TaskOptions) -> list[Counter[str]]:
    """Count the work for jobs of other keys, from the start of the worker, and that of an idle minute."""

    def run(job):
        yield Pause(0 if job.data else 3_600)
        return Ending(Way.DONE, result=job.data)

    async def fill():
        await cluster.client.create_table(apps.TABLE, "range", delimiter="/")
        for first in range(0, waiting, 250):
            jobs = [new_job(rows, task, around, b"", ready_ms=0, key="busy") for _ in range(min(waiting - first, 250))]
            await cluster.client.ask(
                rows.batch(*[one for record, body in jobs for one in (body, *rows.to_end(record))])
            )
        await pass_time(20)  # the nodes measure the new rows

    def of_other_keys():
        jobs = TaskJobs("shop", task, around)
        for key in range(JOBS):
            job = yield from jobs.enqueue(b"1", key=str(key))
            assert (yield from jobs.wait(job.id, 1)).result == b"1"

    with closing(CountedCluster(("redis",))) as cluster:
        rng, client, rows = cluster.world.rng("test"), cluster.new_client("worker"), TaskRows("shop", "default")
        around = Surroundings(client.clock.now_ms, rng.random, rng.randbytes)
        cluster.run(fill())
        sources = task_sources("shop", [task], ["default"], around, host="h", pid=1, slots=4)
        SimWorker(Dispatcher(sources), 4, run, lambda steps: SimOperation(cluster.world, client, steps, lambda: 5_000))
        counts = [cluster.run(run_async(cluster.client.ask, of_other_keys())), cluster.run(pass_time(60))]
    sys.stdout.write(f"\n{waiting} waiting jobs: {counts}")
    return counts


@pytest.mark.parametrize(
    ("limit", "waiting"),
    [
        pytest.param("rate", 2_000, marks=pytest.mark.slow),
        pytest.param("concurrency", 100_000, marks=pytest.mark.slow),
    ],
)
def test_other_keys_and_an_idle_minute_cost_as_without_the_waiting_jobs(limit: str, waiting: int, monkeypatch) -> None:
    monkeypatch.setattr("zkv.lab.sim.processes.node._COLD_ROWS", 0)  # a cold read can stall for over a second
    for few, many in zip(work_beside(2, LIMITS[limit]), work_beside(waiting, LIMITS[limit]), strict=True):
        assert [count for count in SLACK if many[count] > 1.2 * few[count] + SLACK[count]] == []
