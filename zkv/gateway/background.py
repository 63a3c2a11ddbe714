"""Work that a gateway does for as long as it runs."""

import asyncio
from collections.abc import Awaitable, Callable
from typing import Final

from zkv.gateway import client_log

_PAUSE_S: Final = 1.0


def keep_running(protocol: str, work: Callable[[], Awaitable[None]]) -> "asyncio.Task[None]":
    """Run `work` in a task. After an unexpected error it begins again, so that a bug does not end it unnoticed."""

    async def run() -> None:
        while True:
            try:
                return await work()
            except Exception as error:
                client_log.unexpected(protocol, error)
            await asyncio.sleep(_PAUSE_S)

    return asyncio.create_task(run())
