"""Recognizes that a transaction repeats one that has failed with a conflict.

Drivers mark no repetition. They begin a transaction with a higher number in the same session, and so does a program
that has given up. A wrong guess costs only the reservation of what the new transaction reads.
"""

from collections.abc import Callable
from typing import NamedTuple

from zkv.core.client.transactions.reservation import Reservation
from zkv.documents.spilling.files import Disk
from zkv.documents.store.transactions.repetitions import History, Repetition
from zkv.gateway.mongo import limits


class Failure(NamedTuple):
    """`began_s`: when the first attempt began. `ended_s`: when the last one failed."""

    history: History
    began_s: float
    ended_s: float


class Repetitions:
    """The last failure of each session, by owner and session."""

    def __init__(self, clock: Callable[[], float]) -> None:
        self._clock = clock
        self._failures: dict[bytes, Failure] = {}  # the oldest first

    def add(self, session: bytes, failure: Failure) -> None:
        """A transaction of the session has ended with a conflict."""
        self._failures.pop(session, None)
        self._failures[session] = failure
        if len(self._failures) > limits.TRANSACTIONS_MAX:
            del self._failures[next(iter(self._failures))]

    def take(self, session: bytes, disk: Disk | None) -> tuple[Repetition | None, float]:
        """What a transaction that begins now repeats, and when its first attempt began."""
        failure, now_s = self._failures.pop(session, None), self._clock()
        if failure is None or now_s - failure.ended_s > limits.REPETITION_S:
            return None, now_s
        return Repetition(failure.history, lambda: Reservation(self._clock() - failure.began_s), disk), failure.began_s
