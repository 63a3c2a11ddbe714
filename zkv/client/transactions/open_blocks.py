"""Records which threads and tasks are inside the `with` block of a transaction.

`with job:` must not begin inside such a block, for two reasons. It swallows exceptions, so the transaction would commit
the writes of a failed attempt. It also acknowledges the job before the commit, which can still fail.
"""

from collections.abc import Hashable
from typing import Final

from zkv.client import guards
from zkv.errors import InvalidRequest

_depths: Final = guards.PerProcess(dict[Hashable, int])


class TransactionBlock:
    """The open block of a transaction. `caller`: the identifier of its thread, or its task."""

    __slots__ = ("_caller", "_depths")

    def __init__(self, caller: Hashable) -> None:
        self._caller, self._depths = caller, _depths()
        self._depths[caller] = self._depths.get(caller, 0) + 1

    def close(self) -> None:
        """Record that the block has ended."""
        if depth := self._depths.pop(self._caller, 1) - 1:
            self._depths[self._caller] = depth


def require_no_transaction(caller: Hashable) -> None:
    """Raise InvalidRequest if the thread or task is inside the block of a transaction."""
    if caller in _depths():
        what = "`with job:` cannot begin inside a transaction, which would commit the writes of a failed attempt"
        raise InvalidRequest(what, advice="begin the transaction inside `with job:`")
