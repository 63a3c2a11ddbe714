"""Helpers for the periodic tasks that a gateway runs in the background."""

import asyncio
from collections.abc import Awaitable, Callable
from typing import Final

from zkv.gateway import client_log
from zkv.net import machine

_PAUSE_S: Final = 1.0
_EARLY_S: Final = 0.005  # a timer can fire this much too early


def until_multiple_s(period_s: float) -> float:
    """Return the seconds until the monotonic clock shows the next multiple of the period.

    Periodic work that waits for this shares one wake-up, also with the heartbeats of the nodes on the same machine. A
    multiple within the next 5 ms is skipped, because a timer can fire that much too early.
    """
    if period_s <= _EARLY_S:
        return period_s
    return period_s - (machine.monotonic_s() + _EARLY_S) % period_s + _EARLY_S


def keep_running(protocol: str, work: Callable[[], Awaitable[None]]) -> "asyncio.Task[None]":
    """Start a task that runs `work` until it returns, and return that task.

    After an exception, the task logs it under `protocol` and starts `work` again a second later, so that no bug ends
    the work unnoticed.
    """

    async def run() -> None:
        while True:
            try:
                return await work()
            except Exception as error:
                client_log.unexpected(protocol, error)
            await asyncio.sleep(_PAUSE_S)

    return asyncio.create_task(run())


async def run_together(*works: Awaitable[None]) -> None:
    """Run each work in a task until one of them ends. Then cancel the others, and raise its error if it has one."""
    tasks = [asyncio.ensure_future(work) for work in works]
    try:
        done, _ = await asyncio.wait(tasks, return_when=asyncio.FIRST_COMPLETED)
    finally:
        for task in tasks:
            task.cancel()
        await asyncio.gather(*tasks, return_exceptions=True)
    for task in tasks:
        if task in done and not task.cancelled():
            task.result()
