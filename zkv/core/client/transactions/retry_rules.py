"""When `transact` repeats a transaction, of keys or of documents."""

from collections.abc import Callable, Iterator
from types import TracebackType
from typing import Final

from zkv import limits
from zkv.core.client.transactions.reservation import Reservation
from zkv.errors import Conflict

_PAUSE_S: Final = 0.002  # before the first repetition; it doubles each time
_PAUSE_S_MAX: Final = 0.25
_LEAST_S: Final = 0.001
_REPLY_S: Final = (
    2.0  # the least timeout for a request of a repeated attempt, so that contention does not end as Timeout
)
_AT_ONCE_MAX: Final = 4  # repetitions without a pause; if more are needed, reservations do not help
_KEEP_FACTOR: Final = 3  # a repetition keeps its reservation for so many times the longest attempt so far


class Attempts:
    """Schedules the attempts of one transaction within `timeout_s`.

    The caller loops over `pauses`, and runs each attempt inside `with attempts.repeating(...)`. If the loop ends, it
    raises `conflict`, the error of the last attempt. If it sets `owes_attempt`, the next attempt follows however late
    it is, because a wrong assumption must not look like the interference of another write. Nor must a first
    attempt use up the time by its hot reads.

    Only the deadline ends the attempts, and the wait for a reservation. An attempt that gets none until then runs
    without one. A slow attempt keeps its reservation, but a function that hangs does not block the line for long.
    """

    def __init__(self, timeout_s: float, clock: Callable[[], float], random: Callable[[], float]) -> None:
        self.conflict: Exception = Conflict("other writes interfered until the timeout")
        self.owes_attempt = False
        self._began_s = clock()
        self._timeout_s = timeout_s
        self._clock = clock
        self._random = random
        self._is_conflict: Callable[[Exception], bool] = bool
        self._repetitions = 0
        self._longest_s = 0.0  # of the attempts, without their waits in line
        self._reserves = False
        self._reservation: Reservation | None = None

    @property
    def left_s(self) -> float:
        """The timeout for the requests of an attempt that begins now."""
        return max(self._rest_s(), min(self._timeout_s, _REPLY_S) if self._repetitions else _LEAST_S)

    def pauses(self) -> Iterator[float]:
        """Yield the pause before each attempt, until the deadline.

        The first attempt has no pause, and neither have the next few while they get their reservations. Later pauses
        are random, and double each time.
        """
        yield 0.0
        pause_s = _PAUSE_S
        while self.owes_attempt or self._rest_s() > 0:
            self._repetitions += 1
            last = self._reservation
            self._longest_s = max(self._longest_s, self._clock() - self._began_s if last is None else last.held_s)
            is_held = self._reserves and (last is None or last.is_held or self._repetitions == 1)
            if is_held and self._repetitions <= _AT_ONCE_MAX:
                yield 0.0
            else:
                yield min(pause_s * (0.5 + self._random() / 2), max(self._rest_s(), 0.0))
                pause_s = min(2 * pause_s, _PAUSE_S_MAX)

    def reservation(self) -> Reservation | None:
        """Return a new reservation for the attempt that begins now, or None for the first attempt."""
        self._reserves = True
        return self.new_reservation() if self._repetitions else None

    def new_reservation(self) -> Reservation:
        """Return a reservation with the age and the deadline of the transaction."""
        reservation = self._reservation = Reservation(self._clock() - self._began_s, clock=self._clock)
        reservation.deadline_s = self._began_s + self._timeout_s
        reservation.stays_in_line = self._repetitions <= _AT_ONCE_MAX and self._rest_s() > 0
        keep_ms = int(self._longest_s * _KEEP_FACTOR * 1_000)
        reservation.keep_ms = keep_ms if keep_ms > limits.RESERVATION_MS else 0
        return reservation

    def repeating(self, is_conflict: Callable[[Exception], bool]) -> "Attempts":
        """Return a context manager that suppresses an exception for which `is_conflict` holds.

        It keeps that exception in `conflict`, and the caller's loop goes on to the next attempt.
        """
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

    def _rest_s(self) -> float:
        return self._began_s + self._timeout_s - self._clock()
