"""Moves delayed jobs to the end of their queue when their time has come."""

from collections.abc import Sequence
from math import inf
from typing import Final

from zkv.core.apps.queues.rows import QueueRows, Span
from zkv.core.apps.queues.settings import Surroundings
from zkv.core.client.scan import ScanRow
from zkv.core.client.steps import Steps, result_of
from zkv.core.shard.atomic_batch import AtomicOperation
from zkv.core.shard.commands import Delete

_COUNTED_MS_MAX: Final = 60_000  # how long the client's clock counts a delay


class DueJobs:
    """`has_more`: the last call of `move` has left due jobs for the next one."""

    def __init__(self, rows: QueueRows, around: Surroundings) -> None:
        self.has_more = False
        self._rows = rows
        self._around = around
        self._first_due = (b"", inf)  # the key of the first delayed job, and when to read the clock for it

    def move(self, timed: Sequence[ScanRow]) -> Steps[float]:
        """Make delayed jobs ready if the first of `timed` is due, and return when to look again, by the client's clock.

        That is infinity without delayed jobs, and minus infinity (at once) if some were due.
        """
        self.has_more = False
        if not timed:
            return inf
        rows, first = self._rows, timed[0][0]
        known, look_ms = self._first_due
        if first == known and self._around.now_ms() < look_ms:
            return look_ms
        queue_ms = yield from rows.now_ms()
        if rows.due_ms(first) > queue_ms:
            look_ms = self._around.now_ms() + min(rows.due_ms(first) - queue_ms, _COUNTED_MS_MAX)
            self._first_due = (first, look_ms)
            return look_ms
        due = Span(rows.timed.start, rows.timed_key(queue_ms + 1))
        page = yield from result_of(rows.page(due, self._around.moved_jobs))
        if any(key == rows.pause_key for key, _, _ in page.rows):
            return -inf
        moves: list[AtomicOperation] = [Delete(key, version) for key, version, _ in page.rows]
        for operations in (yield from self._after_delays(page.rows, queue_ms)):
            moves += operations
        self.has_more = (not moves or (yield rows.batch(*moves)) is not None) and page.position is not None
        return -inf

    def _after_delays(self, due: Sequence[ScanRow], queue_ms: int) -> Steps[Sequence[Sequence[AtomicOperation]]]:
        yield from ()
        return [self._rows.after_delay(row) for row in due]
