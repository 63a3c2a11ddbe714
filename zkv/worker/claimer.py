"""Claims jobs until a stop, which never interrupts the write of a claim. That would cost the job an attempt."""

import asyncio
from collections.abc import Awaitable
from typing import Any, TypeVar

from zkv.client.aio import AsyncClient
from zkv.client.queues import log_outage
from zkv.client.runners import run_async, start
from zkv.core.client.durations import Duration
from zkv.core.client.places import LineRequest
from zkv.core.client.queues.held_job import HeldJob
from zkv.core.client.queues.queue import WorkQueue
from zkv.core.client.request import Request
from zkv.errors import ZkvError

T = TypeVar("T")


class Claimer:
    """Claims the jobs of one runner. With `is_burst`, it does not wait for jobs."""

    def __init__(self, client: AsyncClient, queue: WorkQueue[Any], *, is_burst: bool) -> None:
        self.is_stopped = False
        self._client = client
        self._queue = queue
        self._timeout_s = 0 if is_burst else None
        self._waits: set[asyncio.Future[Any]] = set()

    async def next_job(self) -> HeldJob | None:
        """Return a job, or None after `stop` or at the end of a burst. A call can still get a job during a stop."""
        if self.is_stopped:
            return None
        claim = start(run_async(self._ask, self._queue.next_job(self._timeout_s, self._on_outage)))
        await asyncio.wait([claim])
        return None if claim.cancelled() else claim.result()

    def stop(self) -> None:
        """End each call of `next_job` as soon as it waits for a job or for the cluster."""
        self.is_stopped = True
        for wait in list(self._waits):
            wait.cancel()

    def _ask(self, request: Request[T], *, timeout_s: Duration | None = None) -> Awaitable[T]:
        is_wait = isinstance(request, LineRequest) and not request.leaves
        result = self._client.ask(request, timeout_s=timeout_s)
        if is_wait:
            self._waits.add(result)
            result.add_done_callback(self._waits.discard)
            if self.is_stopped:
                result.cancel()
        return result

    def _on_outage(self, queue: str, error: ZkvError) -> None:
        if self.is_stopped:
            raise asyncio.CancelledError
        log_outage(queue, error)
