"""Notices that the process has stood still, for example after SIGSTOP.

A write can then have waited in a connection for so long that its repetition through another gateway has no stored
outcome any more. The gateway cannot tell it from a new write, so it takes no retryable write from such a connection.
"""

from zkv.gateway.mongo import limits
from zkv.net import machine


class Stalls:
    """Counts the times that `beat` was not called for limits.STALL_S."""

    def __init__(self) -> None:
        self._ended = 0
        self._beat_s: float | None = None

    @property
    def count(self) -> int:
        """The stalls so far, with one that no beat has followed yet."""
        return self._ended + (self._beat_s is not None and machine.monotonic_s() >= self._beat_s + limits.STALL_S)

    def beat(self) -> None:
        """The process runs."""
        self._ended, self._beat_s = self.count, machine.monotonic_s()
