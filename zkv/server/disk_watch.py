"""Notices a hung or slow disk in a process that writes nothing, as a coordinator does most of the time."""

import errno
import os
import tempfile
import threading
from collections.abc import Callable
from contextlib import ExitStack
from pathlib import Path

from zkv import limits
from zkv.core.slow_nodes import SLOW_LEADER_MS
from zkv.net.clock import now_ms
from zkv.storage.disk import UNREADABLE
from zkv.storage.flushing import flush_fully


class DiskWatch:
    """A thread that flushes one byte of an unnamed file in `path` after each DISK_TEST_MS without other `flushes`.

    `waits_since_ms` is the start of a test that has not succeeded yet, or None. A slow test is repeated sooner.
    """

    def __init__(self, path: Path, flushes: Callable[[], int]) -> None:
        self.waits_since_ms: int | None = None
        self._took_ms: int | None = None
        self._was_slow = False
        self._path = path
        self._flushes = flushes
        self._file: int | None = None
        self._closed = threading.Event()

    def start(self) -> None:
        """Start the thread."""
        threading.Thread(target=self._run, name="disk-watch", daemon=True).start()

    def close(self) -> None:
        """Let the thread end. This does not wait, because the thread may hang."""
        self._closed.set()

    def take_duration_ms(self) -> int | None:
        """Return how long the last test took, or None if none has ended since the last call."""
        took_ms, self._took_ms = self._took_ms, None
        return took_ms

    def _run(self) -> None:
        with ExitStack() as files:
            flushes = self._flushes()
            while not self._closed.wait(limits.DISK_TEST_MS / 1_000 / (5 if self._was_slow else 1)):
                before, flushes = flushes, self._flushes()
                if flushes != before or self._passes_test(files):
                    self.waits_since_ms = None

    def _passes_test(self, files: ExitStack) -> bool:
        if self.waits_since_ms is None:
            self.waits_since_ms = now_ms()
        try:
            if self._file is None:
                self._file = files.enter_context(tempfile.TemporaryFile(dir=self._path)).fileno()  # noqa: SIM115  # `files` closes it
            os.pwrite(self._file, b"\0", 0)
            flush_fully(self._file, data_only=True, allow_fsync=True)
        except OSError as error:
            return error.errno not in {*UNREADABLE, errno.EROFS}  # a lack of space or descriptors is no fault
        self._took_ms = took_ms = now_ms() - self.waits_since_ms
        self._was_slow = took_ms >= SLOW_LEADER_MS
        return True
