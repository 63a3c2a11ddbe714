"""Limits the snapshot traffic of a node: a token bucket shared by all streams, and a limit for each turn.

Cutting a chunk delays the turn by a few milliseconds, and with it all requests.
"""

from typing import Final

_BURST_MS: Final = 100  # unused rate that can accumulate


class RateLimiter:
    """A token bucket. A chunk may be sent while tokens are left. It may overdraw the bucket, so chunks keep their size.

    Rows of a merge have priority, because the shard serves no requests meanwhile. They have a bucket of their own and
    are also deducted from that of the streams. `turn_bytes` limits the bytes between two ticks; 0: no limit.
    """

    def __init__(self, *, turn_bytes: int = 0) -> None:
        self.bytes_per_s = 0  # 0: no limit
        self.paused = False  # no snapshots for now, in favour of requests
        self._turn_bytes = self._turn_left = turn_bytes
        self._left = self._priority_left = 0.0
        self._now_ms = 0

    def tick(self, now_ms: int, *, bytes_per_s: int = 0, paused: bool = False) -> None:
        """Start a turn and refill the buckets. `bytes_per_s` is the rate limit, or 0 for none.

        With `paused`, no snapshot chunk may be sent in this turn, but rows of a merge may.
        """
        self.bytes_per_s, self.paused = bytes_per_s, paused
        self._turn_left = self._turn_bytes
        refill, burst = self.bytes_per_s * (now_ms - self._now_ms) / 1_000, self.bytes_per_s * _BURST_MS / 1_000
        left, priority_left = self._left + refill, self._priority_left + refill
        self._left = left if left < burst else burst
        self._priority_left = priority_left if priority_left < burst else burst
        self._now_ms = now_ms

    @property
    def can_send(self) -> bool:
        """Whether a snapshot chunk may be sent now."""
        has_turn = not self._turn_bytes or self._turn_left > 0
        return not self.paused and has_turn and (not self.bytes_per_s or self._left > 0)

    @property
    def can_send_priority(self) -> bool:
        """Whether rows of a merge may be sent now. They have their own bucket, whatever the snapshots have used."""
        return not self.bytes_per_s or self._priority_left > 0

    def spend_priority(self, size: int) -> None:
        """Deduct sent rows of a merge from their own bucket, from that of the snapshots, and from the turn's limit."""
        self.spend(size)
        if self.bytes_per_s:
            self._priority_left -= size

    def spend(self, size: int) -> None:
        """Deduct sent bytes of a snapshot from the bucket and from the turn's limit."""
        self.spend_turn(size)
        if self.bytes_per_s:
            self._left -= size

    def spend_turn(self, size: int) -> None:
        """Deduct bytes that are read but not sent, from the limit of the turn only."""
        self._turn_left -= size
