"""Handles Ctrl-C in a command that uses sockets in the main thread."""

import signal
from types import FrameType, TracebackType


class InterruptFlag:
    """Context manager in which the first Ctrl-C sets `is_set` instead of raising KeyboardInterrupt.

    The command then stops at a point that it chooses, and not while it handles a message. The second Ctrl-C raises.
    """

    def __init__(self) -> None:
        self.is_set = False
        self._previous_handler = signal.getsignal(signal.SIGINT)

    def __enter__(self) -> "InterruptFlag":
        if self._previous_handler != signal.SIG_IGN:  # a shell script ignores SIGINT for its background jobs
            signal.signal(signal.SIGINT, self._on_sigint)
        return self

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        signal.signal(signal.SIGINT, self._previous_handler)

    def _on_sigint(self, number: int, frame: FrameType | None) -> None:
        self.is_set = True
        signal.signal(signal.SIGINT, signal.default_int_handler)
