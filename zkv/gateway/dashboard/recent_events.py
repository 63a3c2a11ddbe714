"""Keeps the latest events of the cluster. Each gateway collects its own list in memory, from its start on."""

import asyncio
from collections import deque
from collections.abc import Awaitable, Callable
from contextlib import suppress

from zkv.errors import Unavailable, ZkvError
from zkv.gateway.dashboard.cluster_changes import Event, Observation, events_between, observe
from zkv.gateway.dashboard.sources import Shown
from zkv.gateway.http import limits
from zkv.monitoring.cluster_state import ClusterState
from zkv.net import machine


class RecentEvents:
    """The last CONSOLE_EVENTS_MAX events, each with the time at which the gateway noticed it.

    Invariant: the list has each event that was noticed after `_since_s`. That is the time of the first observation, or
    of the last event that had to make room. Times are those of `machine.monotonic_s`.

    `read_state` reads the state of the cluster, and raises ZkvError.
    """

    def __init__(self, read_state: Callable[[], Awaitable[ClusterState]]) -> None:
        self._read_state = read_state
        self._events: deque[tuple[float, Event]] = deque()
        self._observation: Observation | None = None
        self._since_s: float | None = None
        self._looked_s = 0.0
        self._is_looking = False

    async def record(self) -> None:
        """Look at the cluster regularly, also while no page is open, until the task is cancelled."""
        while True:
            await self.look()
            await asyncio.sleep(limits.CONSOLE_SAMPLE_S)

    async def look(self) -> None:
        """Read the cluster's state, and add the events since the last look. If the read fails, a later look finds them.

        This returns at once if another look is running: a state that arrived out of order would show each change again
        in reverse.
        """
        if self._is_looking:
            return
        self._is_looking = True
        try:
            with suppress(ZkvError):
                self.add(await self._read_state(), machine.monotonic_s())
        finally:
            self._is_looking = False

    def add(self, state: ClusterState, now_s: float) -> None:
        """Add the events between the previous state and this one, and drop the oldest beyond CONSOLE_EVENTS_MAX.

        The first state gives no events.
        """
        before, self._looked_s = self._observation, now_s
        self._observation = observe(state, before or Observation())
        if before is None:
            self._since_s = now_s
            return
        self._events.extend([(now_s, event) for event in events_between(before, self._observation)])
        while len(self._events) > limits.CONSOLE_EVENTS_MAX:
            self._since_s = self._events.popleft()[0]

    def shown(self, may_read: Callable[[str], bool], now_s: float) -> Shown:
        """Return the `events` that a user may see, the latest first, and for how long they are known.

        The times are ages, because the clock of a browser can differ. `age_s` is that of the last observation.
        Raises Unavailable before the first one.
        """
        if self._since_s is None:
            raise Unavailable("this gateway has not reached the cluster yet")
        events = [
            {"age_s": round(now_s - at_s, 1), **event._asdict()}
            for at_s, event in reversed(self._events)
            if may_read(event.table)
        ]
        return {"events": events, "known_s": round(now_s - self._since_s, 1), "age_s": round(now_s - self._looked_s, 1)}
