"""Passes the probes `/healthz` and `/readyz` from the threads that receive them to the event loop of a process."""

from collections.abc import Callable
from threading import Condition
from typing import Final

STARTING: Final = "the process is starting"
STOPPING: Final = "the process is stopping"


class Probes:
    """Lets other threads ask the event loop whether the process is ready.

    The loop calls `answer` whenever `is_asked` is set. Before `begin`, every probe is told that the process is
    starting.
    """

    def __init__(self) -> None:
        self.is_asked = False
        self._wake: Callable[[], None] | None = None
        self._answered = Condition()
        self._reason = ""

    def begin(self, wake: Callable[[], None] = lambda: None) -> None:
        """Let probes ask the event loop from now on, and no longer report a start. `wake` ends the loop's wait."""
        self._wake = wake

    def answer(self, unready_reason: str) -> None:
        """Give all waiting probes the reason why the process is not ready; "" means that it is ready."""
        with self._answered:
            self._reason, self.is_asked = unready_reason, False
            self._answered.notify_all()

    def ask(self, timeout_s: float) -> str | None:
        """Wake the event loop, and wait for its answer: why the process is not ready, or "" if it is ready.

        None: the loop has not answered within `timeout_s`. Before `begin`, it returns STARTING at once.
        """
        if self._wake is None:
            return STARTING
        with self._answered:
            self.is_asked = True
            self._wake()
            return self._reason if self._answered.wait(timeout_s) else None


AskReadiness = Callable[[float], str | None]  # as `Probes.ask`
