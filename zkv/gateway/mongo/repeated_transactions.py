"""Guesses whether a new transaction is the retry of one that has failed with a conflict.

A retry reserves the rows that it reads, so that it does not lose again and again. Drivers do not mark retries: they
just begin the next transaction of the session, as does a program that has given up. A wrong guess costs only those
reservations.

A gateway does not know the function of a transaction either. For hot reads, transactions count as being of one kind if
the same user begins them with the same command on the same collection.
"""

from collections.abc import Callable, Hashable
from typing import NamedTuple

from zkv.core.client.transactions.hot_rows import HotRows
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
        self.hot_rows = HotRows()
        self._clock = clock
        self._failures: dict[bytes, Failure] = {}  # the oldest first

    def add(self, session: bytes, failure: Failure) -> None:
        """Remember that a transaction of the session has ended with a conflict."""
        self._failures.pop(session, None)
        self._failures[session] = failure
        if len(self._failures) > limits.TRANSACTIONS_MAX:
            del self._failures[next(iter(self._failures))]

    def take(self, session: bytes, kind: Hashable) -> tuple[Repetition | None, float]:
        """Forget the session's last conflict, and return the Repetition for its retry and when the first try began.

        Without a conflict in the last REPETITION_S, the transaction begins now. It then has a Repetition only if its
        `kind` has hot reads.
        """
        failure, now_s = self._failures.pop(session, None), self._clock()
        hot = self.hot_rows.of(kind, now_s)
        if failure is None or now_s - failure.ended_s > limits.REPETITION_S:
            if not hot:
                return None, now_s
            reservation = Reservation(0.0, clock=self._clock)
            return Repetition(History(), lambda: reservation, hot, is_first=True), now_s
        return Repetition(failure.history, lambda: Reservation(self._clock() - failure.began_s), hot), failure.began_s
