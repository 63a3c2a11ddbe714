"""Gives a gateway the cluster's time of day in place of that of its machine (rule 75)."""

import asyncio
import logging
from collections.abc import Callable
from contextlib import suppress
from typing import Final

from zkv.client.aio import AsyncClient
from zkv.core.client import admin
from zkv.core.cluster_clock import ClusterClock
from zkv.errors import ZkvError
from zkv.gateway import client_log
from zkv.gateway.background import until_multiple_s
from zkv.monitoring.clocks import wrong_clock
from zkv.net import machine

log = logging.getLogger("zkv")
_CHECK_S: Final = 1.0


class GatewayClock:
    """Compares the machine's clock `own_wall_s` with those of the nodes and coordinators, and logs the wrong ones.

    The caller puts `wall_s` in the place of `machine.wall_s`, serves only after `start`, and runs `keep_comparing`.
    """

    def __init__(self, client: AsyncClient, machine_id: str, own_wall_s: Callable[[], float]) -> None:
        self._client = client
        self._own_wall_s = own_wall_s
        self._monotonic_s = machine.monotonic_s
        self._logged: set[str] = set()
        self.state = ClusterClock(machine_id, self._own_offset_s())

    def wall_s(self) -> float:
        """Return the cluster's time in seconds since 1970."""
        return self._monotonic_s() + self.state.offset_s

    async def start(self) -> None:
        """Wait until the cluster's time is known."""
        await self._compare()
        while not self.state.is_set:
            what = "too few hosts answer in time with clocks that agree; start the others, or synchronize the clocks"
            client_log.warn("clocks", f"waiting for the cluster's time: {what}")
            await asyncio.sleep(_CHECK_S)
            await self._compare()

    async def keep_comparing(self) -> None:
        """Compare the clocks whenever that is due, until the task is cancelled."""
        while True:
            await asyncio.sleep(until_multiple_s(_CHECK_S))
            if self.state.is_due(self._monotonic_s(), self._own_offset_s()):
                await self._compare()

    def _own_offset_s(self) -> float:
        """A pause between the readings of the two clocks lowers their difference, so the highest one is right."""
        return max(self._own_wall_s() - self._monotonic_s() for _ in range(3))

    async def _compare(self) -> None:
        state, began_s = self.state, self._monotonic_s()
        with suppress(ZkvError):  # the time continues by the monotonic clock
            answers = await self._client.ask(admin.clocks())
            state.compare(answers, began_s, self._monotonic_s(), self._own_offset_s())
        if state.is_set:
            wrong = state.others_ahead_s | ({"this gateway": state.ahead_s} if state.ahead_s else {})
            for process in sorted(wrong.keys() - self._logged):
                log.warning("%s", wrong_clock(process, wrong[process]))
            self._logged = set(wrong)
