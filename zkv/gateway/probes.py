"""Supplies the metrics and the readiness for the port of `zkv gateway --metrics`.

Threads serve that port. They pass each question to the gateway's event loop, and wait for its answer.
"""

import asyncio
from collections.abc import Coroutine
from contextlib import suppress
from threading import Event
from typing import Any, NamedTuple

from zkv.client.aio import AsyncClient
from zkv.errors import ZkvError
from zkv.gateway.access.access import Access
from zkv.gateway.http.health_and_metrics import Overview, shared_statuses
from zkv.gateway.workers.links import Workers
from zkv.server.probes import STARTING
from zkv.server.process_group import ALONE, Place


class Supervision(NamedTuple):
    """The options by which a gateway is monitored and stopped.

    `name` is the gateway's name in `zkv status`. `metrics` is the address of `--metrics`, or "". After SIGTERM or
    SIGINT, the gateway keeps serving for `drain_s`, or until a second signal. `place` is that among its workers.
    `watchdog_s` is the limit of `--watchdog`, or 0.
    """

    name: str
    metrics: str
    drain_s: float
    place: Place = ALONE
    watchdog_s: float = 0.0


class GatewayProbes:
    """Gives the same metrics and readiness as the HTTP port. Until `begin`, it reports that the gateway is starting."""

    def __init__(self, workers: Workers) -> None:
        self._workers = workers
        workers.handlers |= {"readiness": self._unready_reason, "metrics": self._own_metrics}
        self._loop = asyncio.get_running_loop()
        self._overview: Overview | None = None

    def begin(self, client: AsyncClient, access: Access) -> None:
        """Report the real state from now on. Call this when the gateway listens on all its addresses."""
        self._overview = Overview(shared_statuses(client), (), client, access)

    def readiness(self, timeout_s: float) -> str | None:
        """Return why the gateway is not ready, or "" if it is. None means that no answer came in time."""
        return self._ask(self._reason_of_any_worker(), timeout_s)

    def liveness(self, timeout_s: float) -> str | None:
        """Return "" if the event loop of this worker answers in time, whatever the others and the cluster do."""
        answered = Event()
        with suppress(RuntimeError):  # the loop is closed
            self._loop.call_soon_threadsafe(answered.set)
        return "" if answered.wait(timeout_s) else None

    def metrics(self, timeout_s: float) -> bytes | None:
        """Return the text of `/metrics`, or None before `begin`, after an error, or after `timeout_s`."""
        return self._ask(self._overview.metrics_text(), timeout_s) if self._overview is not None else None

    async def _own_metrics(self) -> dict[str, list[str]]:
        return self._overview.own_metrics() if self._overview is not None else {}

    async def _reason_of_any_worker(self) -> str:
        """Ask all workers. One whose event loop is stuck lets the probe time out, as this one would."""
        others = await asyncio.gather(*self._workers.tell_others("readiness"))
        reasons = [f"{STARTING}: a worker is not running yet" if reason is None else reason for reason in others]
        return await self._unready_reason() or max(reasons, default="")

    async def _unready_reason(self) -> str:
        if self._overview is None:
            return f"{STARTING}: it waits for the coordinators"
        return await self._overview.unready_reason()

    def _ask[T](self, question: Coroutine[Any, Any, T], timeout_s: float) -> T | None:
        answer = asyncio.run_coroutine_threadsafe(question, self._loop)
        try:
            return answer.result(timeout_s)
        except TimeoutError, ZkvError:
            answer.cancel()
            return None
