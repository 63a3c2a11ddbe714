"""Ends a report when its time is up, or when its caller is cancelled."""

from collections.abc import Callable, Iterator
from contextlib import contextmanager
from math import ceil, inf, isfinite
from threading import Lock
from time import monotonic
from typing import Final

POLL_S: Final = 0.05  # a waiting report notices its cancellation after this time


class Ended(Exception):
    """The report may not go on. It is no ZkvError, because the source of documents would retry after some of those."""


class Deadline:
    """The end of one run of a report. Any thread can cancel it."""

    def __init__(self, timeout_s: float) -> None:
        self._end = monotonic() + timeout_s
        self._interrupt: Callable[[], None] | None = None
        self._lock = Lock()

    @property
    def has_ended(self) -> bool:
        """Whether the time is up, or the run is cancelled."""
        return monotonic() >= self._end

    def left_s(self) -> float:
        """Return the remaining time, which can be infinite. Raises Ended."""
        if (left := self._end - monotonic()) <= 0:
            raise Ended
        return left

    def left_ms(self) -> int:
        """Return the remaining time as DuckDB's `max_execution_time`, in which 0 is infinite. Raises Ended."""
        return ceil(left_s * 1_000) + 1 if isfinite(left_s := self.left_s()) else 0

    def wait(self, attempt: Callable[[float], object]) -> None:
        """Call `attempt` with a timeout until it succeeds. Raises Ended."""
        while not attempt(min(self.left_s(), POLL_S)):
            pass

    def cancel(self) -> bool:
        """End the run, and return whether a query is still running.

        A query that is about to begin misses the interrupt, so the caller then repeats this call.
        """
        with self._lock:
            self._end = -inf
            if self._interrupt is not None:
                self._interrupt()
            return self._interrupt is not None

    @contextmanager
    def interrupting(self, interrupt: Callable[[], None]) -> Iterator[None]:
        """Return a block in which a cancellation calls `interrupt`. Raises Ended."""
        self._interrupt = interrupt
        try:
            self.left_s()
            yield
        finally:
            with self._lock:
                self._interrupt = None
