"""Faults of the clocks of simulated processes."""

from random import Random

from zkv import limits
from zkv.lab.sim.environment.world import SECOND
from zkv.lab.sim.faults.swarm import Swarm
from zkv.lab.sim.processes.cluster import Cluster
from zkv.lab.sim.processes.process import Process

JUMP_MS_MAX = limits.LEASE_DRIFT_MS // 2  # the largest clock jump under which all invariants hold


class ClockFaults:
    """Makes the clock of a random server jump. Each method returns a description of the jump, or "" if it made none."""

    def __init__(self, cluster: Cluster, swarm: Swarm) -> None:
        self._cluster = cluster
        self._swarm = swarm
        self._jumped_us: dict[str, int] = {}

    def jump(self, rng: Random) -> str:
        """Move a random server's clock by an amount that a lease tolerates. Return a description, or "" if skipped."""
        process = rng.choice(self._cluster.servers())
        max_ms = int(limits.LEASE_DRIFT_MS - 2 * self._swarm.drift * limits.ELECTION_MS_MIN) // 2
        by_ms = rng.randrange(-max_ms, max_ms + 1)
        if not by_ms or self._cluster.world.now_us < self._jumped_us.get(process.name, 0) + SECOND:
            return ""
        return self._move(process, by_ms)

    def leap(self, rng: Random) -> str:
        """Move a random server's clock back or ahead by more than half an election timeout.

        That is more than a lease tolerates. Return a description, or "" if the server is paused or down.
        """
        process = rng.choice(self._cluster.servers())
        min_ms = self._swarm.timing.election_ms_min // 2
        size_ms = rng.choice([min_ms, 1_500, 5_000]) + rng.randrange(20, 200)
        if process.paused or not process.alive:
            return ""
        return self._move(process, size_ms if rng.random() < 0.5 else -size_ms)

    def _move(self, process: Process, by_ms: int) -> str:
        self._jumped_us[process.name] = self._cluster.world.now_us
        process.clock.jump(by_ms)
        process.wake()
        return f"{process.name} by {by_ms} ms"
