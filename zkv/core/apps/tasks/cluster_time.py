"""The cluster's time of day, by which producers and workers judge dates and ticks, and apps the expiry (rule 75)."""

from contextlib import suppress
from math import inf
from typing import Final

from zkv.core.apps.queues.settings import Surroundings
from zkv.core.client import admin
from zkv.core.client.steps import Steps, result_of
from zkv.core.cluster_clock import ClusterClock
from zkv.errors import Unavailable, ZkvError

_OVERDUE_S: Final = 50
_RETRY_MS: Final = 5_000
_FIRST_COMPARISONS: Final = 3  # of `read_ms`; each may take longer than the one before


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
        if self._clock.is_due(self._around.now_ms() / 1_000, self._own_offset_s()):
            with suppress(ZkvError):
                yield from self._compare()

    def compare_if_overdue(self) -> Steps[None]:
        """Compare less often, for a caller that enqueues or claims jobs: a silent host delays each comparison."""
        if self._is_overdue():
            yield from self.compare()
            self._retry_ms = self._around.now_ms() + _RETRY_MS

    def known_ms(self) -> int | None:
        """Return `now_ms`, or None if `read_ms` would compare the clocks first."""
        return self.now_ms() if self.is_known and not self._is_overdue() else None

    def read_ms(self) -> Steps[int]:
        """Return `now_ms`, but never the unconfirmed time of this machine. Raises ZkvError if no clocks agree."""
        if self.is_known and self._is_overdue():
            self._retry_ms = self._around.now_ms() + _RETRY_MS  # so concurrent callers go on with the last comparison
            yield from self.compare()
        for _ in range(_FIRST_COMPARISONS):
            if not self.is_known:
                yield from self._compare()
        if not self.is_known:
            what = "the time of the cluster is unknown, because too few of its machines answer or their clocks disagree"
            raise Unavailable(what, effect="none")
        return self.now_ms()

    def _is_overdue(self) -> bool:
        now_ms = self._around.now_ms()
        if now_ms < self._retry_ms:
            return False
        return not self.is_known or self._clock.is_due(now_ms / 1_000 - _OVERDUE_S, self._own_offset_s())

    def _compare(self) -> Steps[None]:
        began_s = self._around.now_ms() / 1_000
        answers = yield from result_of(admin.clocks())
        ended_s, own_offset_s = self._around.now_ms() / 1_000, self._own_offset_s()
        self._clock.compare(answers, began_s, ended_s, own_offset_s)
        if not self._clock.is_due(ended_s, own_offset_s):  # the comparison has decided
            self._doubt_s = ended_s - began_s if self._clock.ahead_s else 0.0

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
