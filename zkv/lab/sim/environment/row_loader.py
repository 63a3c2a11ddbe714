"""A simulated disk on which some rows are cold, so that reads and committed entries wait for it."""

from heapq import heappop, heappush
from random import Random
from typing import Final

from zkv.core.multiraft.multiraft import MultiRaft
from zkv.core.raft.election import FOREVER_MS
from zkv.core.shard.state_machine import ShardStateMachine

_COLD: Final = 0.25  # the share of the loads and scans that wait
_STALLED: Final = 0.01  # the share of those that can outlast a lease
_DELAY_MS_MAX: Final = 12
_STALL_MS_MAX: Final = 1_500


class SimulatedRowLoader:
    """Implements `RowLoader` for the replicas of `host`. Loads end after random times, in any order."""

    def __init__(self, host: MultiRaft[ShardStateMachine], rng: Random) -> None:
        self._host = host
        self._rng = rng
        self._tickets = 0
        self._due: list[tuple[int, int]] = []  # a heap of the end and the ticket of each load
        host.loads.loader, host.loads.inline_keys = self, 0

    def next_ms(self) -> int:
        """Return when the next load ends, by the clock of the process."""
        return self._due[0][0] - self._host.clock.shift_ms if self._due else FOREVER_MS

    def load(self, keys: list[bytes]) -> int:
        if self._rng.random() >= _COLD:
            return 0
        self._tickets += 1
        delay_ms = self._rng.randint(1, _STALL_MS_MAX if self._rng.random() < _STALLED else _DELAY_MS_MAX)
        heappush(self._due, (self._host.now_ms + delay_ms, self._tickets))
        return self._tickets

    def admit_scan(self) -> int:
        return self.load([])

    def admit_entries(self, size: int) -> int:
        return self.load([])

    def next_finished(self) -> int:
        return heappop(self._due)[1] if self._due and self._due[0][0] <= self._host.now_ms else 0

    def begin_scan(self) -> None:
        """Do nothing, because a simulated scan takes no time."""

    def is_scan_late(self) -> bool:
        return self._rng.random() < _COLD

    def end_scan(self) -> None:
        """Do nothing, as `begin_scan`."""
