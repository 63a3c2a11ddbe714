"""`steps` for the asyncio client. The synchronous client does not load asyncio."""

import asyncio
from contextlib import suppress
from typing import TYPE_CHECKING

from zkv.client.runners import run_async
from zkv.core.client.lock_rules import Renewable
from zkv.errors import ZkvError

if TYPE_CHECKING:
    from zkv.client.aio import AsyncClient


class RenewalTask:
    """Renews a lock or lease until `stop`, or until the client is closed."""

    def __init__(self, client: "AsyncClient", held: Renewable) -> None:
        self._task = asyncio.create_task(self._run(client, held))

    async def stop(self) -> None:
        """Begin no further renewal."""
        self._task.cancel()
        await asyncio.wait({self._task})

    async def _run(self, client: "AsyncClient", held: Renewable) -> None:
        with suppress(ZkvError):  # the client is closed
            while True:
                await asyncio.sleep(held.pause_s)
                await run_async(client.ask, held.keep_alive(), held.renewal_timeout_s)
