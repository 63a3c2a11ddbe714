"""The cluster's time of day, by which producers and workers judge dates and ticks (rule 75)."""

from contextlib import suppress
from math import inf
from typing import Final

from zkv.core.apps.queues.settings import Surroundings
from zkv.core.client import admin
from zkv.core.client.steps import Steps, result_of
from zkv.core.cluster_clock import ClusterClock
from zkv.errors import ZkvError

_OVERDUE_S: Final = 50
_RETRY_MS: Final = 5_000


class ClusterTime:
    """Between comparisons, the time continues by the monotonic clock. It `is_needed` from the first comparison on."""

    def __init__(self, around: Surroundings) -> None:
        self.is_needed = False
        self._around = around
        self._clock = ClusterClock(around.machine, self._own_offset_s())
        self._retry_ms = -inf
        self._doubt_s = 0.0  # the length of the comparison that has overruled this machine's clock

    @property
    def is_known(self) -> bool:
        """Whether enough clocks have agreed. Until then, `now_ms` is only the time of this machine."""
        return self._clock.is_set

    def now_ms(self) -> int:
        """The milliseconds since 1970. If this machine's clock is wrong, it is the earliest time that is possible."""
        return self._around.now_ms() + round((self._clock.offset_s - self._doubt_s) * 1_000)

    def compare(self) -> Steps[None]:
        """Compare the clocks if that is due."""
        self.is_needed = True
        began_s = self._around.now_ms() / 1_000
        if self._clock.is_due(began_s, self._own_offset_s()):
            with suppress(ZkvError):
                answers = yield from result_of(admin.clocks())
                ended_s, own_offset_s = self._around.now_ms() / 1_000, self._own_offset_s()
                self._clock.compare(answers, began_s, ended_s, own_offset_s)
                if not self._clock.is_due(ended_s, own_offset_s):  # the comparison has decided
                    self._doubt_s = ended_s - began_s if self._clock.ahead_s else 0.0

    def compare_if_overdue(self) -> Steps[None]:
        """Compare less often, for a caller that enqueues or claims jobs: a silent host delays each comparison."""
        now_ms = self._around.now_ms()
        is_overdue = not self.is_known or self._clock.is_due(now_ms / 1_000 - _OVERDUE_S, self._own_offset_s())
        if is_overdue and now_ms >= self._retry_ms:
            yield from self.compare()
            self._retry_ms = self._around.now_ms() + _RETRY_MS

    def _own_offset_s(self) -> float:
        return (self._around.wall_ms() - self._around.now_ms()) / 1_000


class OwnTime:
    """The time of day of this process, by which `run_jobs` judges dates, because a test can freeze or move it."""

    is_known: Final = True

    def __init__(self, around: Surroundings) -> None:
        self._around = around

    def now_ms(self) -> int:
        """The milliseconds since 1970. They are rounded up as a date is, so that a frozen clock reaches it."""
        return self._around.wall_ms() + 1

    def compare_if_overdue(self) -> Steps[None]:
        """Ask no other clock."""
        yield from ()
