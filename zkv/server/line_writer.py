"""Writes lines in a thread, so that a pipe without a reader or a hanging disk cannot stop the caller."""

import io
import os
import select
import signal
import time
from collections import deque
from collections.abc import Callable
from threading import Condition, Thread
from typing import TYPE_CHECKING, Final, TextIO

from zkv import limits

if TYPE_CHECKING:
    from _typeshed import ReadableBuffer

PATIENCE_S = 0.01  # in each second, callers wait at most this long in all for their lines
CLOSE_S = 0.75  # `close` waits this long for all lines, and as long again for the last ones
_LAST_BYTES: Final = 16 * 1024


class LineWriter:
    """A bounded queue before an output. A full queue drops its oldest lines, so the last ones before an exit remain.

    `write` may block, and raises OSError if it fails. `gap` returns the line that stands for a number of dropped ones.
    `dropped` counts the lines that did not fit or could not be written.
    """

    def __init__(self, write: Callable[[bytes], None], gap: Callable[[int], bytes]) -> None:
        self.dropped = 0
        self._write = write
        self._gap = gap
        self._changed = Condition()
        self._queue: deque[bytes] = deque()
        self._queued_bytes = 0
        self._writing = b""
        self._reported = 0  # how many dropped lines a gap line has reported
        self._is_closed = False
        self._patience_s = self._patience_ends_s = 0.0
        Thread(target=self._run, name="lines", daemon=True).start()

    def put(self, lines: bytes) -> None:
        """Queue whole lines. While the output keeps up, they are written when this returns, and so survive a kill.

        After `close`, they only count as dropped.
        """
        if self._is_closed:  # before the lock: the exit of the interpreter can stop the thread while it has the lock
            self.dropped += lines.count(b"\n")
            return
        with self._changed:
            keeps_up = self._is_idle()
            self._queue.append(lines)
            self._queued_bytes += len(lines)
            self._shorten(limits.LOG_QUEUE_BYTES_MAX)
            self._changed.notify_all()
            if keeps_up:
                self._wait_briefly()

    def close(self) -> bool:
        """Write the queued lines within a time limit, drop the rest, and tell the thread to end.

        Return False if the thread is still blocked in a write, so that the output must stay open.
        """
        if self._is_closed:
            return not self._writing
        with self._changed:
            if not self._changed.wait_for(self._is_idle, CLOSE_S):
                self._shorten(_LAST_BYTES)
                self._changed.wait_for(self._is_idle, CLOSE_S)
            self._is_closed = True
            self.dropped += b"".join([self._writing, *self._queue]).count(b"\n")
            self._queue.clear()
            self._changed.notify_all()
            return not self._writing

    def _is_idle(self) -> bool:
        return not self._queue and not self._writing

    def _shorten(self, bytes_max: int) -> None:
        while self._queued_bytes > bytes_max and len(self._queue) > 1:
            oldest = self._queue.popleft()
            self._queued_bytes -= len(oldest)
            self.dropped += oldest.count(b"\n")

    def _wait_briefly(self) -> None:
        began_s = time.monotonic()
        if began_s >= self._patience_ends_s:
            self._patience_s, self._patience_ends_s = PATIENCE_S, began_s + 1.0
        if self._patience_s > 0:
            self._changed.wait_for(self._is_idle, self._patience_s)
            self._patience_s -= time.monotonic() - began_s

    def _run(self) -> None:
        signal.pthread_sigmask(signal.SIG_BLOCK, signal.valid_signals())  # they must interrupt the main thread
        while (dropped := self._take()) is not None:
            missing = dropped - self._reported
            try:
                self._write(self._gap(missing) + self._writing if missing else self._writing)
            except OSError:
                failed = self._writing.count(b"\n")
            else:
                failed, self._reported = 0, dropped
            with self._changed:
                self.dropped += failed
                self._writing = b""
                self._changed.notify_all()

    def _take(self) -> int | None:
        """Wait for lines, and move them to `_writing`. Returns the count of dropped lines before them; None: closed.

        It takes only as many as a pipe keeps together, since another process can write to the same pipe.
        """
        with self._changed:
            self._changed.wait_for(lambda: self._queue or self._is_closed)
            if self._is_closed:
                return None
            self._writing = self._queue.popleft()
            while self._queue and len(self._writing) + len(self._queue[0]) <= select.PIPE_BUF:
                self._writing += self._queue.popleft()
            self._queued_bytes -= len(self._writing)
            return self.dropped


def write_all(descriptor: int, data: bytes) -> None:
    """Write all bytes, also if another process has made the descriptor non-blocking. Raises OSError."""
    while data:
        try:
            data = data[os.write(descriptor, data) :]
        except BlockingIOError:
            time.sleep(0.01)


def queued_stream(writer: LineWriter, original: TextIO) -> TextIO:
    """A replacement for a stream such as `sys.stderr`, which gives its lines to `writer`."""
    return io.TextIOWrapper(_Queued(writer, original), original.encoding, "backslashreplace", line_buffering=True)


class _Queued(io.RawIOBase):
    def __init__(self, writer: LineWriter, original: TextIO) -> None:
        self.name = "<queue>"
        self._writer = writer
        self._original = original

    def writable(self) -> bool:
        return True

    def isatty(self) -> bool:
        return self._original.isatty()

    def fileno(self) -> int:
        return self._original.fileno()

    def write(self, data: "ReadableBuffer", /) -> int:
        if lines := bytes(data):
            self._writer.put(lines)
        return len(lines)
