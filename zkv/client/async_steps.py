"""`steps` for the asyncio client. The synchronous client does not load asyncio."""

import asyncio
from contextlib import suppress
from typing import TYPE_CHECKING, TypeVar, cast

from zkv.core.client.lock_rules import Renewable
from zkv.core.client.transactions.steps import Steps
from zkv.errors import ZkvError

if TYPE_CHECKING:
    from zkv.client.aio import AsyncClient

T = TypeVar("T")


async def run_steps_async(client: "AsyncClient", steps: Steps[T], timeout_s: float | None = None) -> T:
    """Send the requests of each step together. `timeout_s` applies to each step."""
    try:
        step = next(steps)
        while True:
            futures = [client.ask(request, timeout_s=step.timeout_s or timeout_s) for request in step.requests]
            step = steps.send(await asyncio.gather(*futures, return_exceptions=True))
    except StopIteration as end:
        return cast(T, end.value)
    finally:
        steps.close()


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
                await run_steps_async(client, held.keep_alive(), held.renewal_timeout_s)
