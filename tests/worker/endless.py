"""An app whose jobs run until they are ended, but only in their first attempt."""

import asyncio
import os
import signal
from collections.abc import Iterator
from contextlib import contextmanager, suppress

import zkv

app = zkv.App("endless", timeout_s=30)


def is_first() -> bool:
    with zkv.outside_transaction():
        app.client.increment("begun")
    return zkv.current_job().attempt == 1


@app.task(concurrency=1)
def function() -> int:
    while is_first():
        signal.pause()
    return 1


@app.task
def transactional(txn: zkv.Transaction) -> int:
    return function()


@app.task
async def coroutine(is_stubborn: bool) -> int:
    if is_first():
        with suppress(asyncio.CancelledError):
            await asyncio.Future()
        app.client.increment("cancelled")
        if is_stubborn:
            await asyncio.Future()
    return 1


@app.task(queue="other")
async def bystander() -> int:
    is_first()
    await app.aio.client.wait("go", version=0, timeout_s=100)
    return zkv.current_job().attempt


@app.task
def committed(txn: zkv.Transaction) -> None: ...


@app.around_job
@contextmanager
def slow_hook(job: zkv.RunningJob) -> Iterator[None]:
    yield
    if job.task == "committed":
        go_on_after_the_job()


def go_on_after_the_job() -> None:
    app.client.increment("begun")
    app.client.wait("go", version=0, timeout_s=100)
    app.client.put("ended", "")


def with_job(job: zkv.Job[str]) -> None:
    if job.value == "ack":
        job.ack()
        go_on_after_the_job()
    else:
        app.client.put("runner", str(os.getpid()))
        signal.pause()
