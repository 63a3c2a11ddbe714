"""A work queue with real processes, of which workers and a node are killed."""

import asyncio
import subprocess
import sys
from contextlib import ExitStack

import pytest

import zkv
from zkv.testing import Cluster

WORKERS = 4
WORKER = """
import sys, zkv
client = zkv.connect(sys.argv[1])
for job in client.queue("mail", codec=int, lease_s=2, max_attempts=100, backoff_s=0.01):
    with job, client.transaction() as txn:
        txn.increment(f"sent/{job.value}")
        job.ack(txn)
"""


async def put_jobs(address: str, jobs: int) -> None:
    async with await zkv.connect_async(address, timeout_s=60) as client:
        queue = client.queue("mail", codec=int)
        await queue.put(0)
        await asyncio.gather(*[queue.put(number, delay_s=number % 50 == 0) for number in range(1, jobs)])


@pytest.mark.cluster
@pytest.mark.slow
@pytest.mark.timeout(900)  # a queue that stands still fails earlier, in one of the waits
@pytest.mark.parametrize("jobs", [1_000, 5_000])
def test_each_job_is_acknowledged_once_although_workers_and_a_node_are_killed(jobs: int) -> None:
    with Cluster() as cluster, cluster.client(timeout_s=30) as client, ExitStack() as stack:

        def start_worker() -> subprocess.Popen[bytes]:
            worker = stack.enter_context(subprocess.Popen([sys.executable, "-c", WORKER, cluster.address]))
            stack.callback(worker.kill)
            return worker

        asyncio.run(put_jobs(cluster.address, jobs))
        queue, sent = client.queue("mail"), client.table("default", codec=int)
        assert sum(queue.counts()) == jobs
        workers = [start_worker() for _ in range(WORKERS)]
        for turn, number in enumerate(range(jobs // 10, jobs, jobs // 10)):
            assert sent.wait(f"sent/{number + 1}", version=0, timeout_s=120)
            assert workers[0].poll() is None, "no error ends a worker"
            workers.pop(0).kill()
            workers.append(start_worker())
            if turn == 2:
                cluster.kill(leader := cluster.leader_of("mail/", "queues"))
            elif turn == 6:
                cluster.start(leader)
        once = {f"sent/{number}": 1 for number in range(jobs)}
        for key in once.keys() - dict(sent.scan(prefix="sent/")):
            assert sent.wait(key, version=0, timeout_s=120), queue.counts()
        assert queue.counts() == (0, 0, 0, 0)
        assert dict(sent.scan(prefix="sent/")) == once
