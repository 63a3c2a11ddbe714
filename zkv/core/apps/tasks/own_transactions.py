"""Runs a plain call that needs several reads and writes as a transaction of its own."""

from collections.abc import Callable
from typing import Final

from zkv.core.client.steps import Pause, Steps
from zkv.core.client.transactions.transaction import TransactionBuffer
from zkv.errors import Conflict, ZkvError

_ATTEMPTS_MAX: Final = 100
_CONFLICT_PAUSE_S: Final = 0.001  # times the number of the attempt


def in_own_transaction[T](call: Callable[[TransactionBuffer], Steps[T]]) -> Steps[T]:
    """Make the call in a new transaction, and commit. Repeat both after a conflict."""
    attempt = 0
    while True:
        own = TransactionBuffer()
        own.may_assume = not attempt
        try:
            result = yield from call(own)
            yield from own.run_commit()
        except Conflict:
            if attempt >= _ATTEMPTS_MAX:
                raise
        except ZkvError as error:
            raise error.with_effect(error.effect if own.may_have_effect else "none") from None
        else:
            return result
        yield Pause(attempt * _CONFLICT_PAUSE_S)
        attempt += 1
