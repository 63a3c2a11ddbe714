"""Calls an action of a simulated load at random times."""

from collections.abc import Callable
from random import Random

from zkv.lab.sim.environment.world import MS, World


class Schedule:
    """Calls `action` between `start` and `stop`, with a mean pause of `pause_us`."""

    def __init__(self, world: World, rng: Random, pause_us: int, action: Callable[[], None]) -> None:
        self._world = world
        self._rng = rng
        self._pause_us = pause_us
        self._action = action
        self._period = 0  # counts starts and stops, so that calls scheduled in an earlier period are skipped

    def start(self) -> None:
        """Begin to call the action after random pauses, until `stop`. This replaces the calls of an earlier start."""
        self._period += 1
        self._later()

    def stop(self) -> None:
        """Make no further calls."""
        self._period += 1

    def _later(self) -> None:
        period = self._period
        delay_us = int(self._rng.expovariate(1.0) * self._pause_us) + MS
        self._world.after(delay_us, lambda: self._call(period))

    def _call(self, period: int) -> None:
        if period == self._period:
            self._action()
            self._later()
