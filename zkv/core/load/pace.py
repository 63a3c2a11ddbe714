"""Decides when the next request of a user with a rate limit may begin."""

from math import inf
from typing import Final

from zkv.core.access.rules import Rate

BURST_S: Final = 0.1  # after a rest, a user can use the rate of this time at once


class Pace:
    """The use of one user's rate at one process.

    A request of any size may begin once all earlier use is paid for. Its own cost then delays the next one.
    """

    def __init__(self, rate: Rate) -> None:
        self.rate = rate
        self._requests_paid_s = self._bytes_paid_s = -inf

    @property
    def ready_s(self) -> float:
        """When the next request may begin."""
        return max(self._requests_paid_s, self._bytes_paid_s)

    def set_rate(self, rate: Rate) -> None:
        """Use this rate from now on. A change forgets the earlier use."""
        if rate != self.rate:
            self.rate = rate
            self._requests_paid_s = self._bytes_paid_s = -inf

    def charge(self, requests: int, size: int, now_s: float) -> None:
        """Count requests that begin, and bytes of requests or replies."""
        if self.rate.requests_per_s:
            self._requests_paid_s = max(self._requests_paid_s, now_s - BURST_S) + requests / self.rate.requests_per_s
        if self.rate.bytes_per_s:
            self._bytes_paid_s = max(self._bytes_paid_s, now_s - BURST_S) + size / self.rate.bytes_per_s
