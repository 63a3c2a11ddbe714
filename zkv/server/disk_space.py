"""Watches the free space of a data directory, and lets the engine free the space of deleted rows (rule 6)."""

import logging
import time
from collections.abc import Callable
from concurrent.futures import Future, ThreadPoolExecutor
from contextlib import suppress
from pathlib import Path
from typing import Final

from zkv import limits
from zkv.errors import DISK_FULL_ADVICE
from zkv.storage.data_dir import DataDir, release_spare
from zkv.storage.disk_reserve import FileSizes, Pressure, pressure_of, reserve_for
from zkv.storage.engine import EngineSpace
from zkv.storage.errors import DiskFull, OutOfFiles
from zkv.storage.kept_files import KeptFiles, delete_kept_files
from zkv.storage.log import Log
from zkv.storage.memtable import Memtable

log = logging.getLogger("zkv.store")

CHECK_MS: Final = 500
_CHECK_BYTES: Final = 4 * 1024 * 1024  # after this much of new rows, the next check comes at once
_RETRY_BYTES_MIN: Final = 1024 * 1024  # with less free space, an engine that found none is not tried again
_KEPT_LOG_PERCENT: Final = 25  # of the space above the reserve that would be free without the kept log
_START_RETRY_S: Final = 1.0


def when_space_allows[T](path: Path, step: Callable[[], T]) -> T:
    """Run one step of a process's start in the data directory `path`, and return its result.

    If the disk is full, delete the kept log, then the spare file, and try again. If that is not enough, wait for space.
    """
    is_logged = False
    while True:
        try:
            return step()
        except OutOfFiles:
            raise
        except DiskFull as error:
            if delete_kept_files(path) or release_spare(path):
                continue
            if not is_logged:
                log.warning("disk full: the start waits (%s); %s", error.what, error.advice)
            is_logged = True
        time.sleep(_START_RETRY_S)


class DiskSpace:
    """Checks the free space of one disk regularly, and runs the engine's jobs that free space.

    The last check has set four fields. `pressure` says how short of space the disk is, `reserve_bytes` how much must
    stay free, and `refuses_snapshots` whether incoming snapshots would take the space that the process needs itself.
    `kept_bytes_max` is what the kept log may take, which is nothing once space is short.
    """

    def __init__(
        self, data_dir: DataDir, raft_log: Log, rows: Memtable, engine: EngineSpace, sizes: FileSizes, kept: KeptFiles
    ) -> None:
        self.kept_bytes_max: int = 0
        self._kept = kept
        self.pressure = Pressure.NONE
        self.reserve_bytes: int = 0
        self.refuses_snapshots: bool = False
        self._data_dir = data_dir
        self._log = raft_log
        self._rows = rows
        self._engine = engine
        self._sizes = sizes
        self._logged = Pressure.NONE
        self._has_spare: bool = False
        self._check_at_ms: int = 0
        self._check_at_bytes: int = 0
        self._executor = ThreadPoolExecutor(1, thread_name_prefix="reclaim")
        self._job: Future[None] | None = None
        self._check()

    @property
    def is_full(self) -> bool:
        """Whether only the reserve is free or the engine has found no space, so that client writes are refused."""
        return self.pressure is Pressure.FULL or self._rows.lacks_space

    @property
    def busy(self) -> bool:
        """Whether the engine is freeing space."""
        return self._job is not None

    def found_full(self) -> None:
        """Mark the disk as full until a check finds room, because a write of the log has found no space."""
        self.pressure = Pressure.FULL
        self.kept_bytes_max = 0

    def maintain(self, now_ms: int) -> None:
        """Check the free space if that is due, and start the engine's next job that frees space, if it has one.

        During a job, and while space is short, it makes each memtable go to the engine as one batch. Raises the error
        of a job that has failed.
        """
        if now_ms >= self._check_at_ms or self._rows.applied_bytes >= self._check_at_bytes:
            self._check_at_ms = now_ms + CHECK_MS
            self._check()
        job = self._job
        if job is not None and job.done():
            self._job = None
            job.result()
        if self._job is None and self._rows.may_reclaim:
            self._begin(self._engine.next_job(now_ms))
        # RocksDB flushes by itself for a job, and when it recovers from a lack of space.
        self._rows.writes_whole = self._job is not None or self.pressure is not Pressure.NONE

    def close(self) -> None:
        """Stop a running job that frees space, and wait for its thread. The engine takes no writes afterwards."""
        if self._job is not None:
            self._engine.stop_job()
        self._executor.shutdown()

    def _begin(self, work: Callable[[], None] | None) -> None:
        if work is None:
            return
        job = self._executor.submit(work)
        self._job = job
        if self._engine.blocks_writes:
            self._rows.wait_for(job)

    def _check(self) -> None:
        self._check_at_bytes = self._rows.applied_bytes + _CHECK_BYTES
        free, reusable = self._data_dir.free_bytes(), self._engine.reusable_bytes()
        reserve = reserve_for(self._sizes, log_bytes=self._log.size_bytes, compaction_bytes=self._engine.needed_bytes())
        self.reserve_bytes = reserve.total_bytes
        self.refuses_snapshots = free + reusable < reserve.own_bytes or self._rows.lacks_space
        disk_bytes, engine_bytes = self._data_dir.total_bytes(), self._rows.size_bytes()
        kept = self._kept.size_bytes
        self.pressure = pressure_of(
            reserve,
            self.pressure,
            free=free,
            reusable=reusable + kept,
            disk_bytes=disk_bytes,
            engine_bytes=engine_bytes,
        )
        room = max(free + kept - reserve.total_bytes, 0) if self.pressure is Pressure.NONE else 0
        self.kept_bytes_max = min(room * _KEPT_LOG_PERCENT // 100, limits.KEPT_LOG_BYTES_MAX)
        self._engine.adapt(free, self.pressure)
        self.backlog = self._engine.backlog
        self._rows.compactions_lag = self.backlog.lags
        if free + reusable >= _RETRY_BYTES_MIN:
            self._rows.try_again()
        if not self._has_spare and not self.is_full:
            with suppress(DiskFull):
                self._data_dir.keep_spare()
                self._has_spare = True
        self._log_change(free)

    def _log_change(self, free: int) -> None:
        before, self._logged = self._logged, Pressure.FULL if self.is_full else self.pressure
        if self._logged is before:
            return
        path, free_mib, reserve_mib = self._data_dir.path, free >> 20, self.reserve_bytes >> 20
        if self._logged is Pressure.FULL:
            text = "disk full: %s has %d MiB free, and its reserve is %d MiB; %s"
            log.warning(text, path, free_mib, reserve_mib, DISK_FULL_ADVICE)
        elif before is Pressure.FULL:
            log.info("the disk of %s has free space again", path)
        elif self._logged is Pressure.LOW:
            log.warning(
                "the disk of %s fills up: %d MiB are free, and writes end at %d MiB", path, free_mib, reserve_mib
            )
