"""The events of a run, reported to a listener and recorded for the verdict and the timeline."""

from pathlib import Path
from typing import Protocol

import msgspec

from zkv.testing.history_file import now_ns


class Listener(Protocol):
    """Receives the events of a run while it is in progress."""

    def line(self, seconds: float, kind: str, text: str) -> None:
        """Report an event, `seconds` after the start of the run. `kind` is the fault that it belongs to, or ""."""

    def tick(self, seconds: float) -> None:
        """Called regularly while the run is in progress."""


class FaultInterval(msgspec.Struct):
    """The times of one fault: when it began, when it was undone, and when the cluster was healthy again.

    A time is 0 until it has come. `told` has the lines that the fault has logged.
    """

    kind: str
    begun_ns: int
    undone_ns: int = 0
    whole_ns: int = 0
    told: list[str] = []

    @property
    def end_ns(self) -> int:
        """The latest time that is known of this fault."""
        return max(self.begun_ns, self.undone_ns, self.whole_ns)


class RunLog:
    """The event log of a run, also written to `events.log` in the directory of the run."""

    def __init__(self, directory: Path, listener: Listener) -> None:
        self.began_ns = now_ns()
        self.spans: list[FaultInterval] = []
        self._listener = listener
        self._file = (directory / "events.log").open("w", buffering=1)

    def log(self, text: str, kind: str = "") -> None:
        """Write a line to `events.log` and pass it to the listener. `kind` names the fault that it belongs to."""
        seconds = (now_ns() - self.began_ns) / 1e9
        self._file.write(f"{seconds:9.3f}  {kind:<18} {text}\n")
        self._listener.line(seconds, kind, text)

    def tick(self) -> None:
        """Tell the listener that the run is still in progress."""
        self._listener.tick((now_ns() - self.began_ns) / 1e9)

    def begin(self, kind: str) -> FaultInterval:
        """Record that a fault starts now, and return its interval, in which the caller sets the later times."""
        span = FaultInterval(kind, now_ns())
        self.spans.append(span)
        return span

    def close(self) -> None:
        """Close the file."""
        self._file.close()


class ChaosFailed(Exception):
    """The cluster or the run itself has misbehaved, so the run fails. The message is a whole sentence."""
