"""Measures how late an event loop handles a timer: the time that it lacks the processor, or is busy."""

from math import ceil

from zkv.core.latency_histogram import RecentLatencies

_INTERVAL_S_MIN = 0.1
_SPREAD_S = 0.3
_STEP = 0.618  # the intervals differ, so that regular pauses of the process do not coincide with the timer


class LoopDelay:
    """A timer that does no work and only measures how late it fires. The process passes in the time."""

    def __init__(self) -> None:
        self.latencies = RecentLatencies()
        self.due_s = 0.0  # 0: the loop has not started
        self._phase = 0.0

    def woke(self, now_s: float) -> None:
        """If the timer is due at the start of this turn, record how late it is and schedule the next one.

        The first call only starts the timer.
        """
        if now_s < self.due_s:
            return
        if self.due_s:
            self.latencies.total.add(now_s - self.due_s)
        self._phase = (self._phase + _STEP) % 1.0
        self.due_s = now_s + _INTERVAL_S_MIN + _SPREAD_S * self._phase

    def wait_ms(self, wait_ms: int, now_s: float) -> int:
        """Return the time that the loop may sleep: `wait_ms`, or less if the timer is due before."""
        return min(wait_ms, max(0, ceil((self.due_s - now_s) * 1_000)))

    def postpone(self, wait_ms: int, now_s: float) -> None:
        """Move a timer that would be due within the next `wait_ms` to the end of that time.

        The loop can then sleep for all of `wait_ms`. A timer that is due already does not move.
        """
        if self.due_s > now_s:
            self.due_s = max(self.due_s, now_s + wait_ms / 1_000)
