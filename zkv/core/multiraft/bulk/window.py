"""How many bytes of large messages may be in flight to one peer, so that the queue before a slow link stays short.

The window is what the link delivers in its shortest round trip and _QUEUE_MS more, as in TCP Vegas and BBR.
"""

from collections import deque
from typing import Final

PERIOD_MS: Final = 4_000  # a stream lets the queue drain once in this time, to measure the round trip without it
_QUEUE_MS: Final = 80
_FULL_QUEUE_MS: Final = 40  # after a far link was full: its router may drop packets that would wait longer
_BYTES_MIN: Final = 32 * 1024
_BYTES_MAX: Final = 8 * 1024 * 1024
_GROWTH_MAX: Final = 4  # in one round trip
_SHARE_BYTES: Final = 8 * 1024  # added to each estimate, so that streams over one link approach equal shares
_IDLE_MS: Final = 2_000  # after this time without a receipt, the link may have changed
_UNMEASURED_BYTES_MAX: Final = 128 * 1024
_NEAR_MS: Final = 10
_FAR_UNCUT_BYTES: Final = 12 * 1024  # TCP's slow start would delay a heartbeat behind more by further round trips


class Window:
    """The measurements of the link to one peer. `size` is the window, and `round_trip_ms` the shortest recent one."""

    def __init__(self) -> None:
        self.size = 2 * _BYTES_MIN
        self.full_ms: int | None = None  # when a far link was last found to be full
        self.round_trip_ms = 0
        self._shortest_ms: dict[int, int] = {}  # by period: the present one and the one before
        self._measured_ms = 0
        self._uncut: deque[tuple[int, int]] = deque()  # timestamp and size of the data on the Raft link
        self._uncut_bytes = 0

    def resume(self, now_ms: int) -> None:
        """Begin a stream. After an idle time, it measures the link again."""
        if now_ms - self._measured_ms >= _IDLE_MS:
            self.size = min(self.size, _UNMEASURED_BYTES_MAX)
            self._shortest_ms.clear()

    def delivered(self, in_flight: int, sent_ms: int, now_ms: int) -> None:
        """Adapt to the receipt for a piece. With that piece, `in_flight` bytes were in flight at `sent_ms`."""
        elapsed_ms, period, shortest = max(now_ms - sent_ms, 1), sent_ms // PERIOD_MS, self._shortest_ms
        present_ms = min(shortest.get(period, elapsed_ms), elapsed_ms)
        earlier_ms = shortest.get(period - 1, present_ms)
        self._shortest_ms, self._measured_ms = {period - 1: earlier_ms, period: present_ms}, now_ms
        self.round_trip_ms = min(earlier_ms, present_ms)
        may_overflow = self.full_ms is not None and self.size > _UNMEASURED_BYTES_MAX
        target_ms = self.round_trip_ms + (_FULL_QUEUE_MS if may_overflow else _QUEUE_MS)
        estimate = in_flight * target_ms // elapsed_ms + _SHARE_BYTES
        if elapsed_ms <= target_ms:
            if self.full_ms is None or sent_ms >= self.full_ms:  # else `in_flight` has bytes that had arrived already
                self.size = max(self.size, min(estimate, _GROWTH_MAX * in_flight, _BYTES_MAX))
        elif 2 * in_flight >= self.size:  # the delay of a few bytes does not show the rate
            self.size = min(max(estimate, self.size - self.size // 16, _BYTES_MIN), _BYTES_MAX)
            self.full_ms = now_ms if self.round_trip_ms > _NEAR_MS else None

    def bytes_in(self, elapsed_ms: int) -> int:
        """Return how much may be sent in this time. On a near link, only the window limits that."""
        if self.round_trip_ms <= _NEAR_MS:
            return _BYTES_MAX
        return self.size * elapsed_ms // (self.round_trip_ms + _FULL_QUEUE_MS // 2)

    def take_uncut(self, size: int, echoed_ms: int, now_ms: int) -> bool:
        """Whether the Raft link has room for these bytes of data, which saves the cost of a stream.

        If so, they count as in flight until the peer has returned their timestamp. `echoed_ms` is the last such one.
        """
        while self._uncut and self._uncut[0][0] <= echoed_ms:
            self._uncut_bytes -= self._uncut.popleft()[1]
        room = min(self.size, _UNMEASURED_BYTES_MAX) if 0 < self.round_trip_ms <= _NEAR_MS else _FAR_UNCUT_BYTES
        if self._uncut_bytes + size > room:
            return False
        self._uncut.append((now_ms, size))
        self._uncut_bytes += size
        return True
