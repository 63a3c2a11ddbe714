"""The kept log of a simulated node: the real files on the simulated disk, with a delay in place of the thread."""

from collections.abc import Callable
from random import Random

from zkv.core.multiraft.kept_log import Contents, FileWork
from zkv.lab.sim.environment.world import World
from zkv.storage.kept_files import KeptFiles


class SimulatedKeptLog:
    """Like `zkv.server.kept_log_worker`. Some disks have little or no space for it, so that snapshots occur too."""

    def __init__(
        self, world: World, files: KeptFiles, rng: Random, wake: Callable[[], None], is_closed: Callable[[], bool]
    ) -> None:
        self.found = files.scan()
        self.bytes_max = rng.choice([0, 10_000, 10_000_000, 10_000_000])
        self._delay_us = rng.choice([100, 2_000, 20_000])
        self._world = world
        self._files = files
        self._wake = wake
        self._is_closed = is_closed
        self._loaded: Contents | None = {}  # None: work is in progress

    def run(self, exchange: Callable[[Contents, int], FileWork | None], *, full: bool) -> None:
        """If no work is in progress, pass on the last result and start the next work."""
        if self._loaded is None:
            return
        if self._loaded:
            self._wake()
        work = exchange(self._loaded, 0 if full else self.bytes_max)
        self._loaded = {} if work is None else None
        if work is not None:
            self._world.after(self._delay_us, lambda: self._finish(work))

    def _finish(self, work: FileWork) -> None:
        if not self._is_closed():
            self._loaded = self._files.run(work)
            self._wake()
