"""Runs coroutines without an asyncio task, which would begin one pass of the loop later and cost more CPU time."""

import asyncio
from collections.abc import Coroutine
from functools import partial
from typing import Any


def run_now(steps: Coroutine[Any, Any, None], _awaited: object = None) -> None:
    """Run a coroutine at once until its first wait. Callbacks of the event loop then continue it.

    The coroutine is not a task, so it cannot use `asyncio.timeout`.
    """
    try:
        awaited = steps.send(None)
    except StopIteration:
        return
    if awaited is None:  # as `asyncio.sleep(0)` does
        asyncio.get_running_loop().call_soon(run_now, steps)
    else:
        awaited._asyncio_future_blocking = False  # the protocol between a future and what awaits it
        awaited.add_done_callback(partial(run_now, steps))
