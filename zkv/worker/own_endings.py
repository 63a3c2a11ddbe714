"""Asks a runner whether a job has finished itself, by its transaction or by a call on its `zkv.Job`.

In the cluster, such a job looks like one that another worker has taken, but its remaining code must run. A thread
answers over a socket of its own, because the job can occupy the runner's main thread.
"""

import threading
from collections.abc import Mapping
from contextlib import suppress
from socket import socket
from typing import Final

from zkv.worker.attempt import Attempt

_NUMBER_BYTES: Final = 8


def start_answering(end: socket, attempts: Mapping[int, Attempt]) -> None:
    """Say yes, by sending its number back, for each attempt that can have finished its job or does not run."""

    def answer() -> None:
        with suppress(OSError):  # the supervisor has gone
            while number := end.recv(_NUMBER_BYTES):
                attempt = attempts.get(int.from_bytes(number))
                if attempt is None or attempt.may_have_finished:
                    end.sendall(number)

    threading.Thread(target=answer, daemon=True).start()


class OwnEndings:
    """The supervisor's side. It names a job by the number of its Assignment."""

    def __init__(self, end: socket) -> None:
        end.setblocking(False)
        self._end = end
        self._answers: dict[int, bool] = {}

    def ask(self, number: int) -> bool:
        """Send the question. Returns False if the last one about this job is still open."""
        if number in self._answers:
            return False
        self._answers[number] = False
        with suppress(OSError):  # the runner is exiting, or does not read
            self._end.send(number.to_bytes(_NUMBER_BYTES))
        return True

    def is_confirmed(self, number: int) -> bool:
        """Close the question, and return whether the runner has said yes."""
        with suppress(OSError):  # no further answer has arrived
            while answer := self._end.recv(_NUMBER_BYTES):
                if (answered := int.from_bytes(answer)) in self._answers:
                    self._answers[answered] = True
        return self._answers.pop(number)

    def close(self) -> None:
        """Close the socket."""
        self._end.close()
