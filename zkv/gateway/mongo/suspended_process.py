"""Detects that the gateway's process was suspended for minutes, for example by SIGSTOP.

A retryable write can wait in a socket during that time, while the driver retries it through another gateway. The stored
outcome of the retry can expire before this gateway continues, so the old write would be applied a second time. The
gateway therefore closes a connection from before a stall when a command with a `txnNumber` arrives on it.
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
        """How often STALL_S has passed without a `beat`. A stall counts once, even if it has not ended yet."""
        return self._ended + (self._beat_s is not None and machine.monotonic_s() >= self._beat_s + limits.STALL_S)

    def beat(self) -> None:
        """Record that the process is running now."""
        self._ended, self._beat_s = self.count, machine.monotonic_s()
