"""Guesses whether a new transaction is the retry of one that has failed with a conflict.

A retry reserves the rows that it reads, so that it does not lose again and again. Drivers do not mark retries: they
just begin the next transaction of the session, as does a program that has given up. A wrong guess costs only those
reservations.
"""

from collections.abc import Callable
from typing import NamedTuple

from zkv.core.client.transactions.reservation import Reservation
from zkv.documents.store.transactions.repetitions import History, Repetition
from zkv.gateway.mongo import limits


class Failure(NamedTuple):
    """A transaction that ended with a conflict.

    Its first attempt began at `began_s`, and its last ended at `ended_s`.
    """

    history: History
    began_s: float
    ended_s: float


class Repetitions:
    """Remembers for each session its last transaction that ended with a conflict, to recognize a retry."""

    def __init__(self, clock: Callable[[], float]) -> None:
        self._clock = clock
        self._failures: dict[bytes, Failure] = {}  # the oldest first

    def add(self, session: bytes, failure: Failure) -> None:
        """Remember that a transaction of the session has ended with a conflict."""
        self._failures.pop(session, None)
        self._failures[session] = failure
        if len(self._failures) > limits.TRANSACTIONS_MAX:
            del self._failures[next(iter(self._failures))]

    def take(self, session: bytes) -> tuple[Repetition | None, float]:
        """Forget the session's last conflict, and return the Repetition for its retry and when the first try began.

        Without a conflict in the last REPETITION_S, the result is None and the current time.
        """
        failure, now_s = self._failures.pop(session, None), self._clock()
        if failure is None or now_s - failure.ended_s > limits.REPETITION_S:
            return None, now_s
        return Repetition(failure.history, lambda: Reservation(self._clock() - failure.began_s)), failure.began_s
