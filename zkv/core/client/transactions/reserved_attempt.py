"""Begins an attempt of `transact` after a conflict: it reserves what the last attempt has read and written (rule 74).

If the last attempt has written nothing, the new one first reads the same rows, validates them, and ends its
reservation. Its function then gets these consistent rows. So a long read-only transaction delays no write.
"""

from collections.abc import Hashable

from zkv.core.client.steps import Steps
from zkv.core.client.transactions.hot_rows import HotReads, HotRows
from zkv.core.client.transactions.reads import ReservedReads
from zkv.core.client.transactions.reservation import Reservation
from zkv.core.client.transactions.retry_rules import Attempts
from zkv.core.client.transactions.transaction import TransactionBuffer
from zkv.core.shard.atomic_batch import CheckVersion
from zkv.errors import ZkvError


def begin(
    buffer: TransactionBuffer, last: TransactionBuffer, reservation: Reservation, attempts: Attempts
) -> Steps[None]:
    """Begin the attempt `buffer` with the rows of the `last` one, and with what has joined it."""
    yield from repeat(buffer, last, reservation)
    if last.joined is not None:
        assert buffer.reserved is not None
        buffer.joined = last.joined.repeat(last, buffer.reserved, attempts.reservation)


def begin_first(buffer: TransactionBuffer, hot: HotReads, attempts: Attempts) -> Reservation | None:
    """Let a first attempt reserve its `hot` reads. Returns its reservation, or None if it needs none."""
    if not hot:
        return None
    buffer.reserved = ReservedReads(attempts.new_reservation(), hot)
    return buffer.reserved.reservation


def learn(
    hot: HotRows,
    kind: Hashable,
    buffer: TransactionBuffer,
    last: TransactionBuffer | None,
    now_s: float,
    *,
    has_conflict: bool,
) -> None:
    """Learn from an attempt that has ended: a repetition shows the hot reads, and a first attempt whether they help."""
    if last is not None:
        hot.note(kind, buffer.contested(last), now_s)
    elif buffer.reserved is not None:
        reservation = buffer.reserved.reservation
        was_useful = not has_conflict and buffer.writes_all(reservation.exclusive_rows())
        hot.count(kind, reservation.held_s, now_s, was_useful=was_useful)


def end(buffer: TransactionBuffer, reservation: Reservation) -> Steps[None]:
    """Release all that the attempt holds."""
    if buffer.joined is not None:
        yield from buffer.joined.release()
    yield from reservation.release()


def repeat(buffer: TransactionBuffer, last: TransactionBuffer, reservation: Reservation) -> Steps[None]:
    """Reserve the rows of the `last` attempt for the new attempt `buffer`, waiting for other transactions if needed.

    Normally the caller releases the reservation at the end of the attempt. If `last` has only read rows, this reads and
    validates the same rows in advance, and releases the reservation at once. It does not if that has already failed to
    help `last`, because the function may read other rows each time.
    """
    reads = buffer.reserved = ReservedReads(reservation)
    yield from reservation.take([*last.checks, *last.own_writes()])
    if not reservation.is_held or not last.checks or last.has_writes or last.validated or last.joined is not None:
        return
    ahead = TransactionBuffer()
    ahead.reserved = reads
    try:
        yield from _read_again(ahead, last)
    except ZkvError:  # the function gets the error from its own read, if it still needs the row
        reads.forget()
        return
    buffer.validated, reads.is_reserving = set(ahead.checks), False
    yield from reservation.release()


def _read_again(ahead: TransactionBuffer, last: TransactionBuffer) -> Steps[None]:
    """Read into `ahead` what the last attempt has read. Raises Conflict unless these rows are of one moment."""
    keys: dict[str, list[bytes]] = {}
    for table, check in last.checks:
        if isinstance(check, CheckVersion):
            keys.setdefault(table, []).append(check.key)
    for table, own in keys.items():
        yield from ahead.mget(table, own, check=True)
    for table, start, end in last.scans:
        yield from ahead.scan(table, start, end)
    yield from ahead.validation()
