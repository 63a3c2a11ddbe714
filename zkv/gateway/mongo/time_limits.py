"""Runs operations on documents: generators that yield requests to zkv and are sent the results."""

import asyncio
from collections.abc import Awaitable, Callable, Coroutine
from math import inf
from typing import Any

from zkv.client.aio import AsyncClient
from zkv.client.documents.async_metering import run_metered
from zkv.client.runners import submit
from zkv.core.client.request import CommitRequest, Request
from zkv.core.client.steps import TimeLimited
from zkv.documents.store.layout.requests import Steps
from zkv.errors import Timeout, Unavailable
from zkv.gateway.mongo import limits

_EARLY_S = 0.01  # the timer of a request counts whole milliseconds


class Allowance:
    """Decides how long an operation may continue.

    `deadline` is the end of the client's `maxTimeMS` on the event loop's clock. `interruption` returns another reason
    why the operation must end now, or an empty string.
    """

    __slots__ = ("deadline", "interruption")

    def __init__(self, deadline: float = inf, interruption: Callable[[], str] = str) -> None:
        self.deadline = deadline
        self.interruption = interruption

    @property
    def left_s(self) -> float:
        """The seconds until the deadline: infinite without one, and negative after it."""
        return self.deadline if self.deadline == inf else self.deadline - asyncio.get_running_loop().time()

    @property
    def is_expired(self) -> bool:
        """Whether the deadline has passed, or is so near that a timeout now must be due to it."""
        return self.left_s < _EARLY_S

    def next_timeout_s(self) -> float:
        """Return the seconds that are left for the next step. Raises ZkvError if the operation must end."""
        if reason := self.interruption():
            raise Unavailable(f"the command was interrupted: {reason}", advice="repeat it")
        left_s = self.left_s
        if left_s <= 0:
            raise Timeout("operation exceeded time limit", advice="give a larger maxTimeMS")
        return left_s


def run_steps[T](
    client: AsyncClient, steps: Steps[T], allowance: Allowance, before_request: Callable[[Any], None] | None = None
) -> Coroutine[Any, Any, T]:
    """Send each request that the operation yields to the cluster, and return the operation's result.

    Once the allowance has ended, the next request or pause raises ZkvError. `before_request` gets each request.
    """

    def ask(request: Request[Any]) -> Awaitable[Any]:
        left_s = allowance.next_timeout_s()
        if isinstance(request, TimeLimited):
            return submit(client.ask, request.request, min(request.timeout_s, left_s))
        if isinstance(request, CommitRequest):
            request.extension_ms = int(min(request.extension_ms, max(0, left_s - limits.REQUEST_S) * 1_000))
        return submit(client.ask, request, min(left_s, limits.REQUEST_S))

    return run_metered(steps, ask, allowance.next_timeout_s, before_request, has_time_limit=allowance.deadline < inf)
