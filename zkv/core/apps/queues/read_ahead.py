"""The ready records that a worker has read, and will claim next. They are a hint, and reserve nothing."""

from collections.abc import Sequence
from math import ceil, inf
from typing import Final

from zkv.core.apps.queues.settings import Surroundings
from zkv.core.client.scan import ScanRow

_BLOCK_ROWS_MAX: Final = 256
_CHOICES_MAX: Final = 512
_CHOICES_KEPT: Final = 3 / 4  # after a block without a lost race


class ReadAhead:
    """One block of the first ready records. It is a part of one page, which limits its bytes.

    Blocks grow while the worker uses them up. A lone worker takes the first block, and so keeps the order of the jobs.
    Each lost race doubles the number of blocks among which the worker chooses at random.
    """

    def __init__(self, around: Surroundings) -> None:
        self.rows: list[ScanRow] = []
        self.block_rows_max = _BLOCK_ROWS_MAX
        self._around = around
        self._block_rows = 1
        self._choices = 1.0
        self._choice = 0
        self._stale_ms = -inf

    @property
    def is_stale(self) -> bool:
        """Whether the worker must look at the queue again, even if it has records left."""
        return self._around.now_ms() >= self._stale_ms

    def is_older(self, surveys: int) -> bool:
        """Whether the block was read this many intervals of surveys ago, or was given up."""
        return self._around.now_ms() >= self._stale_ms + (surveys - 1) * self._around.survey_ms

    def choose(self, wanted: int) -> int:
        """Choose the next block, for `wanted` idle slots. Return the number of records to read for `fill`."""
        if len(self.rows) >= wanted or self.is_stale:
            self._block_rows //= 2
        else:
            self._block_rows *= 2
        if self._stale_ms > -inf:
            self._choices = max(self._choices * _CHOICES_KEPT, 1)
        page_rows = self._around.page_rows
        self._block_rows = max(wanted, min(self._block_rows, self.block_rows_max, int(page_rows / self._choices)))
        self._choice = int(self._around.random() * min(self._choices, page_rows / self._block_rows))
        return (self._choice + 1) * self._block_rows

    def block_of(self, ready: Sequence[ScanRow]) -> list[ScanRow]:
        """Return the chosen block of these first records."""
        block_rows = self._block_rows
        first = self._choice % max(ceil(len(ready) / block_rows), 1) * block_rows
        return list(ready[first : first + block_rows])

    def fill(self, ready: Sequence[ScanRow]) -> None:
        """Keep the chosen block of these first records of the queue."""
        self.keep(self.block_of(ready))

    def keep(self, rows: list[ScanRow]) -> None:
        """Keep these records, which were just read."""
        self.rows = rows
        self._stale_ms = self._around.now_ms() + self._around.survey_ms

    def take(self, count: int) -> list[ScanRow]:
        """Remove and return up to `count` records."""
        taken, self.rows = self.rows[:count], self.rows[count:]
        return taken

    def lose(self) -> None:
        """Give up the block, because another worker has claimed one of its jobs."""
        self.rows, self._stale_ms = [], -inf
        self._choices = min(2 * self._choices, _CHOICES_MAX)
