"""When `transact` repeats a transaction, of keys or of documents."""

from collections.abc import Callable, Iterator
from types import TracebackType
from typing import Final

from zkv.errors import Conflict

_PAUSE_S: Final = 0.002  # before the first repetition; it doubles each time
_PAUSE_S_MAX: Final = 0.25
_LEAST_S: Final = 0.001


class Attempts:
    """The attempts within `timeout_s`. Each runs in `with attempts.repeating(...)`. `conflict`: that of the last."""

    def __init__(self, timeout_s: float, clock: Callable[[], float], random: Callable[[], float]) -> None:
        self.conflict: Exception = Conflict("other writes interfered until the timeout")
        self._end_s = clock() + timeout_s
        self._clock = clock
        self._random = random
        self._is_conflict: Callable[[Exception], bool] = bool

    @property
    def left_s(self) -> float:
        """The timeout for the requests of an attempt that begins now."""
        return max(self._end_s - self._clock(), _LEAST_S)

    def pauses(self) -> Iterator[float]:
        """The pause before each attempt: none before the first, then random ones that double, while time is left."""
        yield 0.0
        pause_s = _PAUSE_S
        while self.left_s > pause_s:
            yield pause_s * (0.5 + self._random() / 2)
            pause_s = min(2 * pause_s, _PAUSE_S_MAX)

    def repeating(self, is_conflict: Callable[[Exception], bool]) -> "Attempts":
        """A context that suppresses a conflict, so that the next attempt follows."""
        self._is_conflict = is_conflict
        return self

    def __enter__(self) -> None:
        pass

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> bool:
        if not isinstance(error, Exception) or not self._is_conflict(error):
            return False
        self.conflict = error
        return True
