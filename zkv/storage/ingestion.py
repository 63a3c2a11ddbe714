"""A memtable that gives the rows of blocks to the engine as finished files, so that no compaction must rewrite them.

A flushed file spans all keys, so compactions pass its rows through every level. A file with only one run of new rows
overlaps nothing, and goes to the last level at once. The blocks decide only where files end, and never what is stored.

Ingested files are durable at once. The engine must still hold whole batches in order after a crash (rule 3). So it
first flushes all earlier changes, and then ingests a whole memtable atomically, with its applied indexes and sessions.
Until then, reads find the rows in the memtable. If a file cannot be written, they go to the engine as usual.
"""

import time
from bisect import bisect_left, bisect_right
from collections.abc import Callable, Iterable
from concurrent.futures import Executor
from typing import Final

from zkv.core.shard.blocks import WrittenBlock
from zkv.core.shard.key_layout import SPACE_BYTES
from zkv.storage.disk_reserve import MEMTABLE_BYTES, UNFLUSHED_BYTES
from zkv.storage.engine import Engine, RowFiles
from zkv.storage.errors import EngineWaits
from zkv.storage.memtable import MEMTABLE_ROWS, WRITE_STEP_ROWS, Memtable

_GROWTH: Final = 4  # blocks are collected up to this multiple of a full memtable, for fewer and larger files
_RUN_SHARE_MIN: Final = 1 / 32  # of a full memtable; a shorter run gets no file of its own
_ROW_BYTES_MAX: Final = MEMTABLE_BYTES // WRITE_STEP_ROWS  # on average; larger rows would make a step too long
_FILL_S_MAX: Final = 3.0  # for a full memtable; slower rows are not collected, since a large memtable slows scans
_GAP_S: Final = 0.25  # allowed beside that time
_SLOW_STEP_S: Final = 0.25  # a step waits for the disk, so it must stay well below the election timeout
_PAUSE_S: Final = 30.0  # without files, after a step that was slow or has failed


class IngestingMemtable(Memtable):
    """A Memtable that writes each memtable with blocks to `files`, in steps, and then ingests them.

    While `_file_ends` is not empty, the engine has no row of the immutable memtable.
    """

    def __init__(
        self,
        engine: Engine,
        executor: Executor,
        files: RowFiles,
        *,
        generation_rows: int = MEMTABLE_ROWS,
        piece_rows: int = WRITE_STEP_ROWS,
        unflushed_bytes: int = UNFLUSHED_BYTES,
        clock: Callable[[], float] = time.monotonic,
    ) -> None:
        super().__init__(
            engine, executor, generation_rows=generation_rows, piece_rows=piece_rows, unflushed_bytes=unflushed_bytes
        )
        self._files = files
        self._clock = clock
        self._blocks: list[WrittenBlock] = []  # of the active memtable
        self._file_ends: list[int] = []  # the length of `_queue` after each file; that of the next file is the last
        self._began_s: float = 0.0  # when the active memtable got its first block
        self._paused_until_s: float = 0.0

    def expect_blocks(self, blocks: Iterable[WrittenBlock]) -> None:
        if not self._blocks:
            self._began_s = self._clock()
        self._blocks += blocks

    def _share(self, rows: int, size: int) -> float:
        """Return the size of some rows, as a multiple of a full memtable."""
        return max(rows / self._rows_max, size / MEMTABLE_BYTES)

    def _may_ingest(self) -> bool:
        """Whether the active memtable has blocks, and may go to files."""
        if not self._blocks or self.writes_whole or self.lacks_space:
            return False
        return self._active.size <= len(self._active.rows) * _ROW_BYTES_MAX and self._clock() >= self._paused_until_s

    def _awaits_blocks(self) -> bool:
        """Whether the active memtable may go to files, and fills quickly enough to wait for more blocks."""
        if not self._may_ingest():
            return False
        share = self._share(len(self._active.rows), self._active.size)
        return self._clock() - self._began_s <= _GAP_S + share * _FILL_S_MAX

    def _is_full(self) -> bool:
        return (len(self._active.rows) >= self._rows_max or self._active.size >= MEMTABLE_BYTES) and (
            bool(self._queue) or self._backlog() >= 1
        )

    def _backlog(self) -> float:
        share = self._share(len(self._active.rows), self._active.size)
        return share - (_GROWTH - 1) if self._awaits_blocks() else share

    def _step(self, *, idle: bool) -> bool:
        return super()._step(idle=idle and not (self._blocks and self._awaits_blocks()))

    def _freeze(self) -> None:
        self._file_ends = self._plan_files() if self._may_ingest() else []
        super()._freeze()
        self._blocks = []
        if self._file_ends:  # so that the flush before the ingestion finds nothing to do
            self._flushing = (self._written, self._executor.submit(self._engine.flush))

    def _plan_files(self) -> list[int]:
        """Return `_file_ends` for the active memtable: each long run has a file, and so have the keys between them."""
        keys = self._active.in_order()
        rows_min = _RUN_SHARE_MIN * len(keys) / self._share(len(keys), self._active.size)
        runs = [(start, end) for start, end in runs_of(self._blocks, keys) if end - start >= rows_min]
        return sorted({0} | {len(keys) - border for run in runs for border in run if border}) if runs else []

    def _write(self, count: int) -> None:
        if not self._file_ends:
            super()._write(count)
        elif count < len(self._queue):
            self._write_file(count)
        else:
            while self._file_ends:
                self._write_file(count)
            super()._write(len(self._queue))  # all rows, if the files have failed

    def _write_file(self, count: int) -> None:
        """Add up to `count` rows to the present file, and ingest the files after the last row."""
        queue, began_s = self._queue, self._clock()
        left = max(len(queue) - count, self._file_ends[-1])
        ends_file = left == self._file_ends[-1]
        is_added = self._files.add(queue[left:][::-1], self._immutable.rows, ends_file=ends_file)
        if not is_added or not (left or self._ingest()):
            self._give_up_files()
            return
        del queue[left:]
        if ends_file:
            self._file_ends.pop()
        if not queue:
            self._written = self._number - 1
            self._flush_finished(self._written)
            self._cache_written()
        if self._clock() - began_s >= _SLOW_STEP_S:
            self._give_up_files()

    def _ingest(self) -> bool:
        try:
            self._finish_flush(wait=True)
            self._engine.flush()
        except EngineWaits:
            self._give_up_files()
            raise
        return self._files.ingest()

    def _give_up_files(self) -> None:
        """Let the immutable memtable begin again without files, and write no files for a while."""
        self._files.discard()
        self._file_ends, self._queue = [], self._immutable.in_order()[::-1]
        self._paused_until_s = self._clock() + _PAUSE_S
        self._finish_flush(wait=True)  # it must not see a part of the memtable

    def _cache_written(self) -> None:
        """Keep a grown memtable out of the row cache. The cache is emptied instead, since it can have older values."""
        is_grown = self._share(len(self._immutable.rows), self._immutable.size) > _GROWTH - 1
        super()._cache_written()
        if is_grown:
            self._recent, self._older, self._recent_bytes = {}, {}, 0


def runs_of(blocks: list[WrittenBlock], keys: list[bytes]) -> list[tuple[int, int]]:
    """Return [start, end) in the sorted `keys` of each run of blocks that follow each other in one space."""
    runs: list[tuple[int, int]] = []
    for first, last in sorted(blocks):
        start, end = bisect_left(keys, first), bisect_right(keys, last)
        if runs and runs[-1][1] == start and keys[start - 1].startswith(first[:SPACE_BYTES]):
            start = runs.pop()[0]
        runs.append((start, end))
    return runs
