"""Records which threads and tasks are inside the `with` block of a transaction.

`with job:` must not begin inside such a block, for two reasons. It swallows exceptions, so the transaction would commit
the writes of a failed attempt. It also acknowledges the job before the commit, which can still fail.
"""

from collections.abc import Hashable
from typing import Final

from zkv.client import guards
from zkv.client.transactions.plain_writes import BlockRun
from zkv.errors import InvalidRequest

_depths: Final = guards.PerProcess(dict[Hashable, int])


class TransactionBlock:
    """The open block of a transaction. `caller`: the identifier of its thread, or its task.

    It has no `run` if `transact` has opened it, because that covers the function itself.
    """

    __slots__ = ("_caller", "_depths", "_run")

    def __init__(self, caller: Hashable, run: BlockRun | None) -> None:
        self._run = run
        self._caller, self._depths = caller, _depths()
        self._depths[caller] = self._depths.get(caller, 0) + 1

    def __enter__(self) -> None:
        """Record that the body has ended. The commit follows in this `with`, and can let the body's tasks run."""
        if self._run is not None:
            self._run.leave()
        if depth := self._depths.pop(self._caller, 1) - 1:
            self._depths[self._caller] = depth

    def __exit__(self, *_: object) -> None:
        if self._run is not None:
            self._run.end()


def require_no_transaction(caller: Hashable) -> None:
    """Raise InvalidRequest if the thread or task is inside the block of a transaction."""
    if caller in _depths():
        what = "`with job:` cannot begin inside a transaction, which would commit the writes of a failed attempt"
        raise InvalidRequest(what, advice="begin the transaction inside `with job:`")
