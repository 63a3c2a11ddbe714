"""Answers the port of `zkv gateway --metrics`. Its threads ask, and the event loop of the gateway answers."""

import asyncio
from collections.abc import Coroutine
from typing import Any, NamedTuple, TypeVar

from zkv.client.aio import AsyncClient
from zkv.errors import ZkvError
from zkv.gateway.access.access import Access
from zkv.gateway.http.monitoring import Overview, shared_statuses
from zkv.server.probes import STARTING

T = TypeVar("T")


class Supervision(NamedTuple):
    """`metrics`: the address, or "". `drain_s`: how long the gateway serves on after a signal, until a second one.

    `name`: that of the gateway in `zkv status`.
    """

    name: str
    metrics: str
    drain_s: float


class GatewayProbes:
    """The metrics and the readiness, as on the HTTP port. Until `begin`, the gateway waits for its cluster."""

    def __init__(self) -> None:
        self._loop = asyncio.get_running_loop()
        self._overview: Overview | None = None

    def begin(self, client: AsyncClient, access: Access) -> None:
        """The gateway listens on all its addresses."""
        self._overview = Overview(shared_statuses(client), (), client, access)

    def readiness(self, timeout_s: float) -> str | None:
        """As `Probes.ask`."""
        return self._ask(self._unready_reason(), timeout_s)

    def metrics(self, timeout_s: float) -> bytes | None:
        """The metrics, or None while the cluster does not answer."""
        return self._ask(self._overview.metrics_text(), timeout_s) if self._overview is not None else None

    async def _unready_reason(self) -> str:
        if self._overview is None:
            return f"{STARTING}: it waits for the coordinators"
        return await self._overview.unready_reason()

    def _ask(self, question: Coroutine[Any, Any, T], timeout_s: float) -> T | None:
        answer = asyncio.run_coroutine_threadsafe(question, self._loop)
        try:
            return answer.result(timeout_s)
        except (TimeoutError, ZkvError):
            answer.cancel()
            return None
