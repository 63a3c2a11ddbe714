"""Remembers the rows on which the transactions of a client have had conflicts recently (rule 74).

A first attempt on such a hot row would probably fail again, and waste its requests. So it reserves the row when it
reads it.
"""

from typing import Final, NamedTuple

from zkv.core.client.transactions.reads import ReservedReads
from zkv.core.client.transactions.reservation import Reservation, RowKey
from zkv.core.client.transactions.retry_rules import Attempts
from zkv.core.client.transactions.transaction import TransactionBuffer
from zkv.core.shard.atomic_batch import CheckRange, CheckVersion

_HOT_S: Final = 2.0  # after a conflict; then a first attempt shows whether the row is still hot
_FUNCTIONS_MAX: Final = 64


class _HotRow(NamedTuple):
    row: RowKey
    until_s: float


class HotRows:
    """The hot row of each transaction function, which is identified by its code object.

    Each function has at most one. So a function that only reads never reserves the row that another function writes.
    `by_code` is replaced and never changed, because threads share it.
    """

    def __init__(self) -> None:
        self.by_code: dict[object, _HotRow] = {}

    def note(self, code: object, failed: TransactionBuffer, now_s: float) -> None:
        """After a conflict, mark a row as hot for the function `code` if `failed` checked only it, and wrote it."""
        if code is None or len(failed.checks) != 1:
            return
        table, check = failed.checks[0]
        written = [one.key for own, one in failed.own_writes() if own == table and not isinstance(one, CheckRange)]
        if isinstance(check, CheckVersion) and check.key in written:
            kept = [item for item in self.by_code.items() if now_s < item[1].until_s][-_FUNCTIONS_MAX:]
            self.by_code = dict([*kept, (code, _HotRow((table, check.key), now_s + _HOT_S))])

    def begin(self, code: object, first: TransactionBuffer, attempts: Attempts, now_s: float) -> Reservation | None:
        """Let a first attempt reserve its function's hot row when it reads it. Returns the reservation, or None."""
        self.by_code = {own: hot for own, hot in self.by_code.items() if now_s < hot.until_s}
        found = self.by_code.get(code)
        if found is None:
            return None
        reservation = attempts.new_reservation()
        first.reserved = ReservedReads(reservation, found.row)
        return reservation
