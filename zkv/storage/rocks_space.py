"""The disk space of RocksDB: what its next compaction needs, and compactions that free the space of deleted rows.

RocksDB compacts only when writes fill its levels. A full disk gets no writes, so deletions must ask for compactions.

Before a node compacts the range of a dropped replica, it lets RocksDB cut the flushed files, which span all keys. So
the files of other replicas need not be rewritten. A disk that is short of space skips that step.
"""

from collections import deque
from collections.abc import Callable, Iterator
from contextlib import contextmanager, nullcontext, suppress
from functools import partial
from itertools import groupby
from pathlib import Path
from typing import Final

import msgspec
import rocksdict

from zkv.core.shard.key_layout import SPACE_BYTES
from zkv.storage.disk_reserve import Pressure
from zkv.storage.engine import PRIVATE_PREFIX, CompactionBacklog
from zkv.storage.rocks_garbage import LARGE, Garbage, Span
from zkv.storage.rocks_manifest import extend_copy

LEVELS_PER_COMPACTION: Final = 3  # a compaction below the first level reads at most this multiple of its size
_OVERLAPS_PER_LEVEL: Final = 32  # a narrow file ends once it overlaps this fraction of the first level's size
_MIB: Final = 1024 * 1024
_GARBAGE_KEY: Final = PRIVATE_PREFIX + b"garbage"
_STORED_BYTES_MIN: Final = _MIB  # less garbage is forgotten at a restart
_MARGIN_BYTES: Final = 16 * _MIB  # a compaction leaves this much free
_MEASURED_BYTES_MAX: Final = 4 * _MIB  # a deleted range with more counts as large
_MEASURE_ROWS: Final = 500  # in one step
_MEASURE_BYTES: Final = _MIB // 2
_MEASURE_CHECKS: Final = 10  # a range that is not measured after this many checks of the disk counts as large
_SKIPPED_KEYS_MAX: Final = 10_000  # tombstones in a row; a range with more counts as large
_SAMPLES: Final = 8  # deleted rows of one space and batch that are measured if the disk is low; otherwise one
_DECIDE_MS: Final = 2_000
_QUIET_MS: Final = 20_000  # after this long without deletions, even a disk with room frees their space
_RETRY_MS: Final = 15_000  # after a compaction that failed
FLUSHES_PER_COMPACTION: Final = 10  # each new replica needs a flush, and each compaction rewrites existing data
_LAGGING_FILES: Final = 3 * FLUSHES_PER_COMPACTION
_LAGGING_LEVELS: Final = 8  # a backlog below this multiple of the first level is normal


class _DeletedRange:
    """Measures how many bytes a deleted range had, by reading it through an iterator from before the deletion.

    The iterator keeps RocksDB's files and write buffers of that time alive. So the measurement is given up at the disk
    check with the number `last_check`.
    """

    def __init__(self, db: rocksdict.Rdict, start: bytes, end: bytes, last_check: int) -> None:
        self.start = start
        self.end = end
        self.last_check = last_check
        self.size = 0
        self._bounds = rocksdict.ReadOptions()  # owns the upper bound of the iterator
        self._bounds.set_iterate_upper_bound(end)
        self._bounds.set_max_skippable_internal_keys(_SKIPPED_KEYS_MAX)
        self._rows = db.iter(self._bounds)
        self._rows.seek(start)

    def measure(self) -> bool:
        """Add the next rows of the range to `size`, and return whether that is final.

        A range with too many bytes or tombstones gets the size LARGE.
        """
        rows, stop = self._rows, self.size + _MEASURE_BYTES
        for _ in range(_MEASURE_ROWS):
            if not rows.valid() or self.size >= stop:
                break
            self.size += len(rows.key()) + len(rows.value())
            rows.next()
        if self.size >= _MEASURED_BYTES_MAX or not _succeeds(rows.status):  # it fails after too many tombstones
            self.size = LARGE
        return self.size == LARGE or not rows.valid()


class RocksSpace:
    """Tracks the deleted rows of a RocksEngine, and starts compactions that free their space.

    Implements `zkv.storage.engine.EngineSpace`. The engine reports each deletion to it. It also turns RocksDB's own
    compactions off while they would not fit on the disk.
    """

    def __init__(self, db: rocksdict.Rdict, write: rocksdict.WriteOptions, level_bytes: int) -> None:
        self.blocks_writes: bool = False
        self.backlog = CompactionBacklog()
        self._db = db
        self._write = write
        self._level_bytes = level_bytes
        self._garbage = Garbage()
        self._unmeasured: deque[_DeletedRange] = deque()
        self._compacting: list[Span] = []
        self._failed: bool = False  # the last job; set by its thread
        self.is_stopped: bool = False
        self._is_changed: bool = False  # the garbage, since it was stored
        self._has_new_deletions: bool = False
        self._checks = 0  # calls of `adapt`
        self._files_version = 0
        self._deleted_ms = 0
        self._decide_at_ms = 0
        self._pressure = Pressure.NONE
        self._may_compact: bool = False
        stored = db.get(_GARBAGE_KEY)
        self._is_stored: bool = stored is not None
        for start, end, size, is_drop in msgspec.msgpack.decode(stored) if stored is not None else []:
            self._garbage.add(Span(start, end, size), is_drop=is_drop)

    # For the engine --------------------------------------------------------------------------------------------------

    def before_delete(self, keys: list[bytes]) -> None:
        """Note rows that are about to be deleted. Their size is estimated from a sample."""
        for _, group in groupby(sorted([key for key in keys if key < PRIVATE_PREFIX]), lambda key: key[:SPACE_BYTES]):
            neighbours = list(group)
            stride = len(neighbours) if self._pressure is Pressure.NONE else max(len(neighbours) // _SAMPLES, 1)
            sizes = [len(key) + len(self._db.get(key) or b"") for key in neighbours[stride // 2 :: stride]]
            self._add(Span(neighbours[0], neighbours[-1], sum(sizes) * len(neighbours) // len(sizes)), is_drop=False)

    def before_delete_range(self, start: bytes, end: bytes) -> None:
        """Note a range that is about to be deleted, and begin to measure it. `next_job` measures the rest."""
        deleted = _DeletedRange(self._db, start, end, self._checks + _MEASURE_CHECKS)
        if deleted.measure():
            self._add_range(deleted, deleted.size)
        else:
            self._unmeasured.append(deleted)
            self._is_changed = True

    def check_writable(self) -> None:
        """Raise RocksDB's error if it has not recovered from a full disk yet. A flush would delay that by a second."""
        self._db.write(rocksdict.WriteBatch(raw_mode=True), self._write)

    def store_garbage(self) -> None:
        """Store the ranges with deleted rows in a private row, so that a restart can still free their space.

        The next flush has that row beside the tombstones. With little garbage, it is deleted. Runs in any thread.
        """
        if not self._is_changed:
            return
        self._is_changed = False
        drops = [Span(deleted.start, deleted.end, LARGE) for deleted in self._unmeasured.copy()]
        spans = [(span, True) for span in drops + self._compacting + self._garbage.drops]
        spans += [(span, False) for span in self._garbage.deletions.copy()]
        is_worth_storing = sum([span.size for span, _ in spans]) >= _STORED_BYTES_MIN
        if is_worth_storing:
            rows = [(span.start, span.end, span.size, is_drop) for span, is_drop in spans]
            self._db.put(_GARBAGE_KEY, msgspec.msgpack.encode(rows), self._write)
        elif self._is_stored:
            self._db.delete(_GARBAGE_KEY, self._write)
        self._is_stored = is_worth_storing

    def compaction_option(self, free: int) -> dict[str, str]:
        """Return the option that turns RocksDB's compactions on if they fit into `free` bytes, and otherwise off.

        It is empty if the setting stays. The caller must apply it, because it counts as applied from now on.
        """
        may_compact = free >= self.needed_bytes() + _MARGIN_BYTES
        if may_compact == self._may_compact:
            return {}
        self._may_compact = may_compact
        return {"disable_auto_compactions": "false" if may_compact else "true"}

    def close(self) -> None:
        """Release the iterators, which would keep the directory locked."""
        self._unmeasured.clear()

    # EngineSpace interface -------------------------------------------------------------------------------------------

    def needed_bytes(self) -> int:
        levels = self._level_sizes()
        return max(self._first_compaction_bytes(levels), min(sum(levels), LEVELS_PER_COMPACTION * self._level_bytes))

    def reusable_bytes(self) -> int:
        return 0

    def adapt(self, free: int, pressure: Pressure) -> None:
        option = self.compaction_option(free)
        if option:
            self._set_options(option)
        self.backlog = self._measure_backlog()
        self._pressure = pressure
        self._checks += 1
        version = self._db.property_int_value("rocksdb.current-super-version-number") or 0
        if version != self._files_version:  # RocksDB has no call that reports the end of a compaction
            self._files_version = version
            extend_copy(Path(self._db.path()))
        while self._unmeasured and self._unmeasured[0].last_check <= self._checks:
            self._add_range(self._unmeasured.popleft(), LARGE)

    def next_job(self, now_ms: int) -> Callable[[], None] | None:
        if self._compacting:
            self._end_job(now_ms)
        if self._has_new_deletions:
            self._has_new_deletions, self._deleted_ms = False, now_ms
        if self._unmeasured:
            self._measure()
        if now_ms < self._decide_at_ms:
            return None
        self._decide_at_ms = now_ms + _DECIDE_MS
        with_deletions = self._pressure is not Pressure.NONE or now_ms - self._deleted_ms >= _QUIET_MS
        if not self._garbage.may_be_worth(self._pressure, with_deletions=with_deletions):
            return None
        fixed_bytes = self._first_compaction_bytes(self._level_sizes())
        spans = self._garbage.take(self._last_level(), fixed_bytes, self._pressure, with_deletions=with_deletions)
        if not spans:
            self._decide_at_ms += 0 if self._pressure is Pressure.FULL else _RETRY_MS  # the list of files can be long
            return None
        self._compacting = spans
        while self._unmeasured:  # their iterators would keep the files that the job replaces
            self._add_range(self._unmeasured.popleft(), LARGE)
        return partial(self._compact, spans)

    def stop_job(self) -> None:
        self.is_stopped = True
        self._db.cancel_all_background(False)

    def _measure_backlog(self) -> CompactionBacklog:
        """Ask RocksDB for its backlog. Compactions that are turned off do not lag, because no wait would help them."""
        size = self._db.property_int_value("rocksdb.estimate-pending-compaction-bytes") or 0
        files = int(self._db.property_value("rocksdb.num-files-at-level0") or 0)
        normal_bytes = max(_LAGGING_LEVELS * self._level_bytes, sum(self._level_sizes()))
        return CompactionBacklog(size, files, self._may_compact and (files >= _LAGGING_FILES or size > normal_bytes))

    def _add(self, span: Span, *, is_drop: bool) -> None:
        self._garbage.add(span, is_drop=is_drop)
        self._is_changed = True
        self._has_new_deletions = self._has_new_deletions or not is_drop

    def _add_range(self, deleted: _DeletedRange, size: int) -> None:
        if size:
            self._add(Span(deleted.start, deleted.end, size), is_drop=deleted.start.startswith(b"r"))

    def _measure(self) -> None:
        deleted = self._unmeasured[0]
        if self._pressure is Pressure.FULL:
            self._add_range(self._unmeasured.popleft(), LARGE)
        elif deleted.measure():
            self._add_range(self._unmeasured.popleft(), deleted.size)

    def _compact(self, spans: list[Span]) -> None:
        """Compact the spans, in the job's own thread. `compact_range` releases the GIL, and reports no error itself."""
        errors = self._db.property_int_value("rocksdb.background-errors")
        has_large_range = any(span.size == LARGE for span in spans)
        with self._narrow_files() if has_large_range and self._pressure is Pressure.NONE else nullcontext():
            for span in spans:
                if not self.is_stopped and _succeeds(self.check_writable):
                    _succeeds(self.store_garbage)  # the compaction flushes the tombstones, and a crash may interrupt it
                    self._db.compact_range(span.start, span.end)
        has_new_errors = self._db.property_int_value("rocksdb.background-errors") != errors
        self._failed = has_new_errors or not _succeeds(self.check_writable)

    @contextmanager
    def _narrow_files(self) -> Iterator[None]:
        """Let compactions cut the flushed files, so that only the files of a deleted range are rewritten below them.

        A flushed file spans all keys. RocksDB cuts it only on its way into a level above the last, and only where it
        overlaps more than one compaction may read. Such a level exists if the first level is smaller than the last.
        """
        half_of_last = max(self._level_sizes()[-1] // 2, _MIB)
        self._set_sizes(min(self._level_bytes, half_of_last), self._level_bytes // _OVERLAPS_PER_LEVEL)
        try:
            yield
        finally:
            self._set_sizes(self._level_bytes, LEVELS_PER_COMPACTION * self._level_bytes)

    def _set_sizes(self, level_bytes: int, compaction_bytes: int) -> None:
        self._set_options({"max_bytes_for_level_base": str(level_bytes), "max_compaction_bytes": str(compaction_bytes)})

    def _set_options(self, options: dict[str, str]) -> None:
        with suppress(Exception):  # the options hold, also if RocksDB finds no space for its file of options
            self._db.set_options(options)

    def _end_job(self, now_ms: int) -> None:
        spans, self._compacting = self._compacting, []
        self._is_changed = True
        if self._failed:
            self._decide_at_ms = now_ms + _RETRY_MS
            for span in spans:
                self._add(span, is_drop=True)

    def _level_sizes(self) -> list[int]:
        """The bytes of each level. RocksDB states them in whole MiB, in a table with two lines of headings."""
        lines = (self._db.property_value("rocksdb.levelstats") or "").splitlines()[2:]
        return [int(line.split()[2]) * _MIB for line in lines]

    def _first_compaction_bytes(self, levels: list[int]) -> int:
        """Return what a compaction of the flushed files reads: all of them, and the level that it writes to.

        Each flushed file spans all keys. RocksDB chooses the target level by the size of the last level. The target is
        empty after a job has moved all rows further down.
        """
        return levels[0] + levels[self._db.property_int_value("rocksdb.base-level") or 1]

    def _last_level(self) -> list[Span]:
        files = self._db.live_files()
        last = max([1] + [file["level"] for file in files])
        return sorted(
            [Span(file["start_key"], file["end_key"], file["size"]) for file in files if file["level"] == last]
        )


def _succeeds(call: Callable[[], object]) -> bool:
    with suppress(Exception):  # rocksdict raises no narrower type
        call()
        return True
    return False
