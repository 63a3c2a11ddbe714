"""What a gateway remembers of its finished commands. `profiler` adds the records."""

from collections import deque
from typing import Any

from zkv.documents.store.catalogue.index_usage import IndexUses
from zkv.gateway.mongo import limits
from zkv.net import machine


class Activity:
    """The records of the commands that this gateway has finished. They are bounded, and only in memory.

    Fields:

    - `slow_ms`, `sample_rate`: the duration from which a command is slow, and the share of slow ones to record.
    - `levels`: the profiling level of each database that is profiled.
    - `times`: `[count, seconds]` for each pair of a namespace and a command name.
    - `slow`: the records of the latest slow commands. `logged` counts all so far.
    - `profiled`: the latest entries of `system.profile`, each with its database.
    - `index_uses`: how often queries have used each index.
    """

    def __init__(self) -> None:
        self.slow_ms = limits.SLOW_MS
        self.sample_rate = 1.0
        self.levels: dict[str, int] = {}
        self.times: dict[tuple[str, str], list[float]] = {}
        self.slow: deque[dict[str, Any]] = deque(maxlen=limits.RECORDED_COMMANDS_MAX)
        self.logged = 0
        self.profiled: deque[tuple[str, dict[str, Any]]] = deque(maxlen=limits.RECORDED_COMMANDS_MAX)
        self.index_uses = IndexUses(lambda: machine.wall_s())

    def forget_profile(self, database: str) -> None:
        """Delete the profiled commands of a database."""
        self.profiled = deque((entry for entry in self.profiled if entry[0] != database), self.profiled.maxlen)

    def add_time(self, key: tuple[str, str], seconds: float) -> None:
        """Count a command and its duration in `times`. A full table forgets its oldest row."""
        total = self.times.get(key)
        if total is None:
            if len(self.times) >= limits.TOP_ROWS_MAX:
                del self.times[next(iter(self.times))]
            total = self.times[key] = [0, 0.0]
        total[0] += 1
        total[1] += seconds

    def is_sampled(self) -> bool:
        """Draw whether to record a slow command."""
        return self.sample_rate >= 1 or machine.random() < self.sample_rate
