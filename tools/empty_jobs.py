"""`python -m tools.empty_jobs` compares the jobs a second of `zkv worker`, RQ and Celery.

It needs `redis-server` and the packages rq and celery. Each queue is filled before its worker starts. A job only
appends the id of its process to a file, so the measurement can begin when all processes have started.
"""

import os
import signal
import subprocess
import sys
import tempfile
import time
from array import array
from pathlib import Path
from typing import NamedTuple

from zkv.lab.bench.peers.redis_cluster import redis_primary
from zkv.testing import Cluster

_CONCURRENCIES = (1, 16)
_MEASURE_S, _START_S = 3, 30
_JOB = """
import os, struct
ADDRESS, QUEUE = os.environ["ADDRESS"], os.environ["QUEUE"]
done = os.open("done", os.O_WRONLY | os.O_APPEND)
def job(number: int): os.write(done, struct.pack("i", os.getpid()))
def forked(number: int): os.write(done, struct.pack("i", os.getppid()))
async def coroutine(number: int): job(number)
"""
_ZKV = """
import asyncio, zkv
async def put(jobs):
    async with await zkv.connect_async(ADDRESS, timeout_s=30) as client:
        queue = client.queue(QUEUE)
        await queue.counts()
        for _ in range(jobs // 1_000): await asyncio.gather(*map(queue.put, range(1_000)))
def fill(function, jobs): asyncio.run(put(jobs))
"""
_RQ = """
import redis, rq
def fill(function, jobs):
    queue = rq.Queue(QUEUE, connection=redis.from_url(f"redis://{ADDRESS}"))
    queue.enqueue_many([queue.prepare_data(f"jobs.{function}", (number,), result_ttl=0) for number in range(jobs)])
"""
_CELERY = """
import celery
app = celery.Celery(broker=f"redis://{ADDRESS}")
app.conf.update(task_acks_late=True, task_default_queue=QUEUE)
task = app.task(job)
def fill(function, jobs):
    for number in range(jobs): task.delay(number)
"""
_ZKV_WORKER = "zkv worker jobs:{function} --queue {queue} --address {address} --concurrency {concurrency}"
_RQ_WORKER = "rq.cli worker-pool {queue} --url redis://{address} --logging-level WARNING -n {concurrency}"


class _Worker(NamedTuple):
    name: str
    module: str
    function: str
    command: str
    jobs: int
    starts_at_once: bool = False  # the measurement begins at its first job, and waits for no further process


_ON_ZKV = (
    _Worker("zkv, function", _ZKV, "job", _ZKV_WORKER, 12_000, starts_at_once=True),
    _Worker("zkv, coroutine", _ZKV, "coroutine", _ZKV_WORKER, 12_000, starts_at_once=True),
)
_ON_REDIS = (
    _Worker("RQ", _RQ, "forked", _RQ_WORKER, 2_000),
    _Worker("RQ, `SimpleWorker`", _RQ, "job", f"{_RQ_WORKER} -w rq.worker.SimpleWorker", 3_000),
    _Worker(
        "Celery", _CELERY, "job", "celery -A jobs worker --without-mingle -c {concurrency}", 3_000, starts_at_once=True
    ),
)


def _rate(worker: _Worker, address: str, concurrency: int) -> float:
    with tempfile.TemporaryDirectory(prefix="zkv-jobs-") as folder, Path(folder, "log").open("w") as log:
        Path(folder, "jobs.py").write_text(_JOB + worker.module)
        done, queue = Path(folder, "done"), Path(folder).name
        done.touch()
        env = os.environ | {"ADDRESS": address, "QUEUE": queue, "PYTHONPATH": os.pathsep.join([folder, *sys.path])}
        fill = f"import jobs; jobs.fill({worker.function!r}, {worker.jobs})"
        subprocess.run([sys.executable, "-c", fill], cwd=folder, env=env, check=True)
        line = worker.command.format(function=worker.function, queue=queue, address=address, concurrency=concurrency)
        command = [sys.executable, "-m", *line.split()]
        with subprocess.Popen(command, cwd=folder, env=env, stdout=log, stderr=log, start_new_session=True) as process:
            try:
                return _measure(done, 1 if worker.starts_at_once else concurrency, worker.jobs)
            finally:
                os.killpg(process.pid, signal.SIGKILL)


def _measure(done: Path, processes: int, jobs: int) -> float:
    end_s = time.monotonic() + _START_S
    while len(set(pids := array("i", done.read_bytes()))) < processes:
        if time.monotonic() > end_s or len(pids) > jobs / 2:
            sys.exit(f"only {len(set(pids))} processes have started in time:\n{done.with_name('log').read_text()}")
        time.sleep(0.05)
    begun_s, count = time.monotonic(), len(pids)
    while time.monotonic() < begun_s + _MEASURE_S and count < 0.9 * jobs:
        time.sleep(0.02)
        count = done.stat().st_size // pids.itemsize
    return (count - len(pids)) / (time.monotonic() - begun_s)


def _print_rows(workers: tuple[_Worker, ...], address: str) -> None:
    for worker in workers:
        rates = [f"{_rate(worker, address, concurrency):,.0f}" for concurrency in _CONCURRENCIES]
        print(f"| {worker.name} | {' | '.join(rates)} |", flush=True)


def main() -> None:
    """Measure each worker once, and print the table."""
    print("| worker |", *[f"concurrency {concurrency} |" for concurrency in _CONCURRENCIES])
    print("|---|---|---|")
    with Cluster() as cluster:
        _print_rows(_ON_ZKV, cluster.address)
    with redis_primary() as redis:
        _print_rows(_ON_REDIS, redis.addresses[0])


if __name__ == "__main__":
    main()
