"""An app whose jobs run until they are ended, but only in their first attempt."""

import asyncio
import signal
from contextlib import suppress

import zkv

app = zkv.App("endless", timeout_s=30)


def is_first() -> bool:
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
