"""The reads of an attempt after a conflict (rule 74). The test answers the requests."""

from typing import Any

import pytest

from zkv import errors, limits
from zkv.core.client.operations import VersionedValue
from zkv.core.client.steps import Steps, Together
from zkv.core.client.transactions.reads import ReadValue
from zkv.core.client.transactions.reservation import ReserveCall
from zkv.core.client.transactions.reserved_attempt import repeat
from zkv.core.client.transactions.retry_rules import Attempts
from zkv.core.client.transactions.transaction import TransactionBuffer
from zkv.core.shard.commands import Put

RESERVED_ROWS = {("t", b"k"): (b"old", 2)}


class SecondAttempt:
    """The first attempt has read the row `k`. `read` is the outcome of each read from the store."""

    def __init__(self, read: object, *, has_written: bool, rows: object = RESERVED_ROWS) -> None:
        self.now_s, self.read, self.rows = 0.0, read, rows
        attempts = Attempts(5, lambda: self.now_s, lambda: 0)
        pauses, last = attempts.pauses(), TransactionBuffer()
        assert [next(pauses), attempts.reservation(), next(pauses)] == [0, None, 0]
        last.row_read("t", b"k", ReadValue(b"first", 1), check=True)
        if has_written:
            last.write("t", Put(b"other", b""))
        self.buffer = TransactionBuffer()
        self.run(repeat(self.buffer, last, attempts.reservation()))

    def run(self, steps: Steps[Any]) -> Any:
        answer = None
        while True:
            try:
                request = steps.send(answer)
            except StopIteration as end:
                return end.value
            assert isinstance(request, ReserveCall | Together)
            answer = self.rows if isinstance(request, ReserveCall) else [self.read]


@pytest.mark.parametrize(("work_s", "value"), [(0, b"old"), (limits.RESERVATION_MS / 1_000, b"new")])
def test_function_that_reads_after_the_end_of_its_reservation_gets_the_present_row(work_s: float, value: bytes) -> None:
    """With the row of the reservation, each of its commits would fail."""
    attempt = SecondAttempt(VersionedValue(b"new", 3, None), has_written=True)
    attempt.now_s += work_s
    assert attempt.run(attempt.buffer.get("t", b"k", check=True)) == value


@pytest.mark.parametrize("error", [errors.NoSuchTable, errors.Unavailable, errors.AccessDeniedError])
def test_error_of_reading_ahead_reaches_only_a_function_that_reads_the_row(error: type[errors.ZkvError]) -> None:
    attempt = SecondAttempt(error("t"), has_written=False, rows={})
    assert attempt.buffer.validated is None
    with pytest.raises(error):
        attempt.run(attempt.buffer.get("t", b"k", check=True))


def test_range_that_a_node_cannot_decode_is_not_reserved() -> None:
    """The node would drop the whole frame, with the requests of other callers."""
    attempt = SecondAttempt(None, has_written=True)
    with pytest.raises(errors.TooLarge):
        next(attempt.buffer.scan("t", bytes(2 * limits.KEY_BYTES_MAX), b""))
