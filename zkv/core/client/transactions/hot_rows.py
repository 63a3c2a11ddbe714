"""The rows for which the transactions of a client queue at present (rule 74).

A first attempt on such a row would fail again, and only cost the time of its requests. So it reserves the row in place
of its read.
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
    """At most one row for each function, which is known by its code. So a report never reserves the row of a buyer.

    `by_code` is replaced and never changed, because threads share it.
    """

    def __init__(self) -> None:
        self.by_code: dict[object, _HotRow] = {}

    def note(self, code: object, failed: TransactionBuffer, now_s: float) -> None:
        """An attempt has ended with a conflict. If it has read only one row and has written it, that row is hot."""
        if code is None or len(failed.checks) != 1:
            return
        table, check = failed.checks[0]
        written = [one.key for own, one in failed.own_writes() if own == table and not isinstance(one, CheckRange)]
        if isinstance(check, CheckVersion) and check.key in written:
            kept = [item for item in self.by_code.items() if now_s < item[1].until_s][-_FUNCTIONS_MAX:]
            self.by_code = dict([*kept, (code, _HotRow((table, check.key), now_s + _HOT_S))])

    def begin(self, code: object, first: TransactionBuffer, attempts: Attempts, now_s: float) -> Reservation | None:
        """Let a first attempt reserve the hot row of its function when it reads that row. None: there is none."""
        self.by_code = {own: hot for own, hot in self.by_code.items() if now_s < hot.until_s}
        found = self.by_code.get(code)
        if found is None:
            return None
        reservation = attempts.new_reservation()
        first.reserved = ReservedReads(reservation, found.row)
        return reservation
