"""The log of `zkv up`: a file has all lines of its processes, and the terminal only their warnings and errors."""

import logging
import os
from collections import deque
from collections.abc import Callable
from pathlib import Path
from threading import Lock
from typing import Final

from zkv.errors import StartError
from zkv.server.line_writer import LineWriter, write_all
from zkv.server.logs import level_of

LOG_FILE: Final = "up.log"
OLDER_LOG_FILE: Final = "up.log.1"
FILE_BYTES = 16 * 1024 * 1024  # at this size, the file replaces the older log file
_HELD_LINES: Final = 100  # this many warnings are held back during the start


class ClusterLog:
    """Writes each line of the processes to `up.log` in `data`, and passes warnings and errors to `show`.

    Warnings wait for `show_warnings`, so that the summary of the start comes first. An error does not wait. The
    constructor raises StartError if it cannot write the file.
    """

    def __init__(self, data: Path, show: Callable[[bytes], None]) -> None:
        self._path = data / LOG_FILE
        self._show = show
        self._lock = Lock()
        self._least_shown = logging.WARNING
        self._held: deque[bytes] | None = deque(maxlen=_HELD_LINES)
        try:
            self._append(b"")
        except OSError as error:
            advice = "make it writable for this user, or choose another --data"
            raise StartError(f"cannot write {self._path}: {error.strerror}", advice=advice) from error
        self._writer = LineWriter(self._append, _gap_line)

    def put(self, line: bytes, label: bytes, shown_label: bytes) -> None:
        """Write a line of a process to the file after `label`, and show a warning or error after `shown_label`.

        Any thread may call this.
        """
        self._writer.put(label + line)
        level = level_of(line)
        if level >= logging.ERROR:
            self.show_warnings()
        if level >= self._least_shown:
            with self._lock:
                (self._show if self._held is None else self._held.append)(shown_label + line)

    def show_warnings(self) -> None:
        """Show the warnings that were held back during the start, and stop holding back further ones."""
        with self._lock:
            held, self._held = self._held, None
            for line in held or ():
                self._show(line)

    def hide_further_warnings(self) -> None:
        """From now on, show only errors. During a stop, the last processes warn that the others no longer answer."""
        self._least_shown = logging.ERROR

    def close(self) -> None:
        """Show the warnings that were held back, and write the queued lines to the file, within a time limit."""
        self.show_warnings()
        self._writer.close()

    def _append(self, lines: bytes) -> None:
        """Append the lines to the log file, and rename it to the older log file when it is full.

        The file is opened each time, so a user can delete it while the cluster runs.
        """
        file = os.open(self._path, os.O_WRONLY | os.O_APPEND | os.O_CREAT, 0o600)
        try:
            write_all(file, lines)
            if os.fstat(file).st_size >= FILE_BYTES:
                self._path.replace(self._path.with_name(OLDER_LOG_FILE))
        finally:
            os.close(file)


def _gap_line(count: int) -> bytes:
    return f"zkv: dropped {count} lines here: this file could not be written in time\n".encode()
