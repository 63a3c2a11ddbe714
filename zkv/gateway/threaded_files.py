"""Temporary files whose waits for the disk happen in a thread, so that a slow disk delays only their queries.

On Linux, bytes that are in the page cache are read without that thread.
"""

import os
import threading
from collections.abc import Callable
from concurrent.futures import Executor, Future
from contextlib import suppress
from functools import partial
from queue import SimpleQueue
from typing import Any, BinaryIO, Final

from zkv.documents.meter import CURRENT

BUFFER_BYTES = 256 * 1024  # smaller writes are collected
_ONLY_CACHED: Final[int | None] = getattr(os, "RWF_NOWAIT", None)  # Linux has it


class _FileThread(Executor):
    """The one thread that runs all file operations, in the order of their submission.

    Because of that order, the write of a cancelled command cannot overtake a later write, and space is freed before it
    is used again. Unlike the standard pool, this thread does not delay the exit, and a finalizer may use it.
    """

    def __init__(self) -> None:
        self._order: SimpleQueue[Future[Any]] = SimpleQueue()
        self._calls: dict[Future[Any], Callable[[], object]] = {}
        self._thread: threading.Thread | None = None

    def start(self) -> None:
        if self._thread is None or not self._thread.is_alive():
            self._thread = threading.Thread(target=self._run, name="zkv-files", daemon=True)
            self._thread.start()

    def submit[**P, T](self, function: Callable[P, T], /, *arguments: P.args, **options: P.kwargs) -> Future[T]:
        future: Future[T] = Future()
        self._calls[future] = partial(function, *arguments, **options)
        future.add_done_callback(self._calls.pop)  # while the disk hangs, a cancelled write must not keep its bytes
        self._order.put(future)
        return future

    def _run(self) -> None:
        while True:
            self._call(self._order.get())

    def _call(self, future: Future[Any]) -> None:
        if future.set_running_or_notify_cancel():
            try:
                future.set_result(self._calls[future]())
            except Exception as error:  # all files depend on this thread
                future.set_exception(error)


_THREAD: Final = _FileThread()
# keeps files referenced; otherwise the garbage collector could close one on the event loop
_OPEN: Final[set[BinaryIO]] = set()


def _wait_for[T](function: Callable[[], T]) -> T:
    try:
        return CURRENT.get().run_in(_THREAD, function)
    except OSError as error:  # its future keeps it, so its frames would keep the query's files on the full disk
        raise OSError(*error.with_traceback(None).args) from None


class ThreadedFile:
    """An append-only temporary file whose disk operations run in the file thread.

    While the thread works, the calling query is paused and can be cancelled. After an error of any kind, all earlier
    writes can still be read. Small writes are collected in memory. The first write to the disk calls `create`, which
    returns the real file; that file stays until `close`.
    """

    def __init__(self, create: Callable[[], BinaryIO]) -> None:
        _THREAD.start()
        self._create = create
        self._file: BinaryIO | None = None
        self._position = 0
        self._stored_bytes = 0
        self._unstored = bytearray()  # follows the stored bytes
        self._is_closed = False

    def seek(self, offset: int, /) -> int:
        """Set the position of the next read or write, without touching the disk."""
        self._position = offset
        return offset

    def write(self, content: bytes, /) -> int:
        """Append all bytes. An error of the disk can also be raised by a later call."""
        end = self._position + len(content)
        assert self._position == self._stored_bytes + len(self._unstored), "a write that does not append"
        if end - self._stored_bytes < BUFFER_BYTES:
            self._unstored += content
        else:
            self._store(content)
        self._position = end
        return len(content)

    def read(self, size: int, /) -> bytes:
        """Read up to `size` bytes from the current position. Buffered writes first go to the disk."""
        position = self._position
        if self._unstored:
            self._store(b"")
        content = self._cached(position, size)
        if content is None:
            content = _wait_for(partial(self._read_at, position, size))
        self._position = position + len(content)
        return content

    def close(self) -> None:
        """Delete the file in the background."""
        self._is_closed = True
        self._unstored = bytearray()
        _THREAD.submit(self._delete)

    def _store(self, more: bytes) -> None:
        content = b"".join((self._unstored, more))
        _wait_for(partial(self._write_at, self._stored_bytes, content))
        self._stored_bytes += len(content)
        self._unstored = bytearray()

    def _cached(self, position: int, size: int) -> bytes | None:
        """Return the bytes if the operating system has them in its page cache, or else None.

        A join reads its documents one by one, and a wait for the file thread would cost more than such a read.
        """
        if _ONLY_CACHED is not None and self._file is not None:
            content = bytearray(size)
            with suppress(OSError):  # also from a file system without this flag
                if os.preadv(self._file.fileno(), [content], position, _ONLY_CACHED) == size:
                    return bytes(content)
        return None

    # In the thread --------------------------------------------------------------------------------------------------

    def _write_at(self, position: int, content: bytes) -> None:
        if self._is_closed:
            return
        if self._file is None:
            self._file = self._create()
            _OPEN.add(self._file)
        self._file.seek(position)
        while content:
            content = content[self._file.write(content) :]

    def _read_at(self, position: int, size: int) -> bytes:
        if self._is_closed or self._file is None:
            return b""
        self._file.seek(position)
        return self._file.read(size)

    def _delete(self) -> None:
        if self._file is not None:
            _OPEN.discard(self._file)
            self._file.close()
