"""What ends the wait of a node or coordinator besides messages and flushes: a signal to stop, or a probe."""

import signal
from threading import RLock
from types import FrameType

from zkv.net.clock import now_ms
from zkv.net.wakeup import WakeupEvent


class Interruptions:
    """Wakes the poller for a signal or a probe. `stopping_since_ms` is when SIGTERM or SIGINT first arrived."""

    def __init__(self) -> None:
        self.stopping_since_ms: int | None = None
        self._event = WakeupEvent()
        self._is_open = True
        self._lock = RLock()  # a signal handler can interrupt its holder

    def handle_signals(self) -> None:
        """Make SIGTERM and SIGINT set `stopping_since_ms` and wake the event loop."""
        for number in (signal.SIGTERM, signal.SIGINT):
            signal.signal(number, self._stop)

    def has_stopped_for(self, duration_ms: int) -> bool:
        """Whether SIGTERM or SIGINT first arrived more than `duration_ms` ago."""
        return self.stopping_since_ms is not None and now_ms() - self.stopping_since_ms > duration_ms

    def fileno(self) -> int:
        """The descriptor that is readable from `wake` until `clear`."""
        return self._event.fileno()

    def wake(self) -> None:
        """End the present or the next wait. Any thread may call this, also after `close`."""
        with self._lock:
            if self._is_open:
                self._event.set()

    def clear(self) -> None:
        """Reset the descriptor after the loop has woken."""
        self._event.clear()

    def close(self) -> None:
        """Close the descriptor."""
        with self._lock:
            self._is_open = False
            self._event.close()

    def _stop(self, number: int, frame: FrameType | None) -> None:
        del number, frame
        self.stop()

    def stop(self) -> None:
        """Begin a clean stop, as SIGTERM does."""
        if self.stopping_since_ms is None:
            self.stopping_since_ms = now_ms()
        self.wake()
