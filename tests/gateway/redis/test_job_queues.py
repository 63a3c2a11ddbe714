"""Job queues of Python, as their users run them, but with workers that end when there is no job left."""

import asyncio
from datetime import timedelta

import pytest

TRIES = []


def add(a, b):
    return a + b


def fail_twice():
    TRIES.append(len(TRIES))
    assert len(TRIES) == 3
    return len(TRIES)


@pytest.mark.slow
def test_rq(port):
    pytest.importorskip("rq")
    from redis import Redis
    from rq import Queue, Repeat, Retry, SimpleWorker
    from rq.scheduler import RQScheduler

    TRIES.clear()
    with Redis(port=port) as client:
        queue = Queue(connection=client)
        job = queue.enqueue(add, 1, 2)
        after = queue.enqueue(add, 3, 4, depends_on=job)
        repeated = queue.enqueue(add, 5, 6, repeat=Repeat(times=2))
        retried = queue.enqueue(fail_twice, retry=Retry(max=2))
        later = queue.enqueue_in(timedelta(seconds=0), add, 7, 8)
        scheduler = RQScheduler([queue], client)
        scheduler.acquire_locks()
        scheduler.enqueue_scheduled_jobs()
        scheduler.release_locks()
        assert SimpleWorker([queue], connection=client).work(burst=True)
        assert [one.return_value() for one in (job, after, repeated, retried, later)] == [3, 7, 11, 3, 15]
        assert len(repeated.results()) == 3


async def total(context, a, b):
    return a + b


async def retry_twice(context):
    from arq import Retry

    if context["job_try"] < 3:
        raise Retry
    return context["job_try"]


@pytest.mark.filterwarnings("ignore:.*retry_on_timeout:DeprecationWarning")  # arq passes it to redis-py
def test_arq(port):
    pytest.importorskip("arq")
    from arq import Worker, create_pool
    from arq.connections import RedisSettings

    async def run():
        pool = await create_pool(RedisSettings(port=port))
        first = await pool.enqueue_job("total", 1, 2)
        later = await pool.enqueue_job("total", 3, 4, _defer_by=0.1)
        retried = await pool.enqueue_job("retry_twice")
        assert await pool.enqueue_job("total", 1, 2, _job_id=first.job_id) is None
        worker = Worker([total, retry_twice], redis_pool=pool, burst=True, poll_delay=0.01, handle_signals=False)
        await worker.main()
        results = [await job.result(timeout=5) for job in (first, later, retried)]
        await pool.aclose(close_connection_pool=True)
        return results

    assert asyncio.run(run()) == [3, 7, 3]
