"""Lone callers send one request at a time, so that many turns of the nodes take a shortcut (`zkv sim --lone`).

A node runs its timers when a message arrives after 20 ms without any, and such a turn takes no shortcut. So one caller
at a time sends a series of requests without pauses.
"""

from dataclasses import replace
from typing import Final

from zkv.lab.sim.environment.storage import DiskSpeed
from zkv.lab.sim.environment.world import MS, World
from zkv.lab.sim.faults.swarm import Swarm
from zkv.lab.sim.processes.cluster import Cluster

POLL_S: Final = 0.01  # how often a caller asks whether it may go on
_SERIES_MS: Final = (25, 50, 100)
_UNDISTURBED: Final = 0.7  # the share of the series during which the other callers wait
_FIRST_MS: Final = 10  # before the first series, the other callers begin their work
_PATIENCE_MS: Final = 1_500  # how long the other callers wait while open transactions delay a series
_PAUSE_MS: Final = 80  # between two series
_FLUSH_US: Final = 100  # a flush takes 0.5 to 1.5 times as long
# With these bounds, half, most or all of the flushes end within their turn.
_INLINE_US: Final = (100, 145, 150, 150, 150)
_LATENCY_US: Final = 60


class ShortcutCallers:
    """Decides when a lone caller sends a series of requests. During most series, the other callers wait."""

    def __init__(self, cluster: Cluster) -> None:
        self._cluster = cluster
        self._world = cluster.world
        self._rng = cluster.world.rng("series")
        self._caller: object = None
        self._end_us = self._due_us = 0  # the end of the last series, and when the next one is due
        self._is_undisturbed = True

    def continues(self, caller: object) -> bool:
        """Whether this caller has the current series, and so must send its next request without a pause.

        When a new series is due and no node has a waiting transaction, this call begins it for the caller.
        """
        now_us = self._world.now_us
        self._due_us = self._due_us or now_us + _FIRST_MS * MS
        if now_us >= self._due_us and not self._has_waiting_transactions():
            self._caller, self._end_us = caller, now_us + self._rng.choice(_SERIES_MS) * MS
            self._due_us = self._end_us + _PAUSE_MS * MS
            self._is_undisturbed = self._rng.random() < _UNDISTURBED
        return caller is self._caller and now_us < self._end_us

    @property
    def holds_others(self) -> bool:
        """Whether the other callers must wait: during most series, and for a while when the next one is due."""
        now_us = self._world.now_us
        is_due = self._due_us <= now_us < self._due_us + _PATIENCE_MS * MS
        return is_due or (self._is_undisturbed and now_us < self._end_us)

    def run_next_series(self) -> None:
        """Run the world until the next series has ended, but for at most three simulated seconds."""
        world, last_end_us = self._world, self._end_us
        limit_us = world.now_us + 2 * _PATIENCE_MS * MS
        world.run(limit_us, lambda: last_end_us < self._end_us <= world.now_us)

    def _has_waiting_transactions(self) -> bool:
        """Whether a node has a waiting transaction. Such a node runs its timers in each turn, and takes no shortcut."""
        return any(node.node.transactions.is_waiting for node in self._cluster.alive())


def with_short_delays(world: World, swarm: Swarm) -> Swarm:
    """Return the swarm with a fast network and fast disks. Injected faults can still slow them down."""
    disk = DiskSpeed(_FLUSH_US, inline_us=world.rng("inline flushes").choice(_INLINE_US))
    jitter_us = _LATENCY_US if swarm.weather.ordered else 4 * _LATENCY_US
    return replace(swarm, disk=disk, weather=replace(swarm.weather, latency_us=_LATENCY_US, jitter_us=jitter_us))
