"""The history of one process. Each operation is written as one line when it has ended."""

import time
from pathlib import Path
from types import TracebackType
from typing import Any, NamedTuple, Self

from zkv.core.client.operations import Receipt
from zkv.errors import ConditionFailed, Effect, ZkvError
from zkv.testing.checkers.history import Args, Call, Outcome, Verb, outcome_of, text, to_lines

CLOCK_TOLERANCE = 0.01  # for rounding: the processes of a machine share one clock


def now_ns() -> int:
    """The clock of all histories. It is shared by all processes of a machine and never decreases."""
    return time.clock_gettime_ns(time.CLOCK_MONOTONIC)


def ending_of(
    verb: Verb, result: Receipt[Any] | Outcome | ZkvError, *, stale: bool
) -> tuple[Outcome | None, Effect, int | None]:
    """Return the outcome, the effect and the staleness bound that a history records for this result or error."""
    if isinstance(result, ConditionFailed):
        return Outcome(result.version or 0, failed=True), "none", None
    if isinstance(result, ZkvError):
        return None, result.effect, None
    if isinstance(result, Receipt):
        return outcome_of(verb, result), "done", result.stale_ms if stale and result.stale_ms >= 0 else None
    return result, "done", None


class StartedCall(NamedTuple):
    """An operation that started at `at_ns`."""

    client: str
    key: bytes
    verb: Verb
    args: Args
    at_ns: int


class HistoryFile:
    """Writes the history of one process to a file. Only one thread may use it.

    An operation is written when it ends. `close` writes those that never ended, with an unknown outcome.
    """

    def __init__(self, path: Path) -> None:
        self._file = path.open("wb", buffering=1 << 16)
        self._open: dict[int, StartedCall] = {}
        self._next = 0

    def begin(self, client: str, key: bytes, verb: Verb, args: Args) -> int:
        """Record the start of an operation, before its request is sent. Returns a token for `end`."""
        self._next += 1
        self._open[self._next] = StartedCall(client, key, verb, args, now_ns())
        return self._next

    def end(self, token: int, result: Receipt[object] | Outcome | ZkvError, *, stale: bool = False) -> None:
        """Write the operation that `begin` gave this token to the file, with its result or error.

        `stale` marks a read from any replica, whose staleness bound is then recorded too.
        """
        ended_ns = now_ns()
        started = self._open.pop(token)
        self._write(started, ended_ns, *ending_of(started.verb, result, stale=stale))

    def _write(
        self, started: StartedCall, ended_ns: int | None, outcome: Outcome | None, effect: Effect, stale_ms: int | None
    ) -> None:
        client, key, verb, args, at_ns = started
        call = Call(client, text(key), verb, args, at_ns, ended_ns, outcome, effect, stale_ms)
        self._file.writelines(to_lines([call]))

    def close(self) -> None:
        """Write the operations that never ended, and close the file."""
        for started in self._open.values():
            self._write(started, None, None, "unknown", None)
        self._open.clear()
        self._file.close()

    def __enter__(self) -> Self:
        return self

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        self.close()
