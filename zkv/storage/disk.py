"""The file operations that durability depends on, each with typed errors.

All data that must survive a power cut is written through a `Disk`. A test can pass one that fails or loses unflushed
data, and the simulator passes its own.
"""

import errno
import os
from pathlib import Path

from zkv.errors import StorageError
from zkv.storage.errors import DiskFull, FlushFailed, OutOfFiles
from zkv.storage.flushing import flush_fully

FULL: frozenset[int] = frozenset({errno.ENOSPC, errno.EDQUOT, errno.EFBIG})
OUT_OF_FILES: frozenset[int] = frozenset({errno.EMFILE, errno.ENFILE})
# Errors of the medium. Linux gives a direct read ENODATA for a bad sector, and EILSEQ for a wrong checksum of the
# device. File systems report their own damage as EBADMSG or EUCLEAN, which macOS lacks.
UNREADABLE: frozenset[int] = frozenset(
    {errno.EIO, errno.ENODATA, errno.EILSEQ, errno.EBADMSG, getattr(errno, "EUCLEAN", errno.EIO)}
)
_NO_FALLOCATE = frozenset({errno.EOPNOTSUPP, errno.EINVAL})  # glibc writes zeros itself; musl returns these errors
_ZEROS = bytes(1024 * 1024)
_NEW_FILE = os.O_RDWR | os.O_CREAT | os.O_EXCL | os.O_CLOEXEC


class Disk:
    """The real disk. Its calls release the GIL while they block."""

    _open_directory: tuple[Path, int] | None = None  # the directory that is kept open, and its descriptor

    def salt(self) -> int:
        """Returns 32 random bits for a new log."""
        return int.from_bytes(os.urandom(4), "little")

    def make_directory(self, folder: Path) -> None:
        """Create the directory if it is missing. Raises DiskFull, StorageError."""
        try:
            folder.mkdir(parents=True, exist_ok=True)
        except OSError as error:
            raise storage_error(error, f"cannot create {folder}", otherwise=StorageError) from error

    def files(self, folder: Path, suffix: str) -> list[Path]:
        """The files in the directory with this suffix."""
        return list(folder.glob(f"*{suffix}"))

    def read(self, path: Path, most: int = -1) -> bytes:
        """Returns the content of a file, or its first `most` bytes."""
        with path.open("rb") as file:
            return file.read(most)

    def read_at(self, path: Path, offset: int, length: int) -> bytes:
        """Return `length` bytes of a file from `offset` on, or fewer at its end."""
        with path.open("rb", buffering=0) as file:
            return os.pread(file.fileno(), length, offset)

    def size(self, path: Path) -> int:
        """The length of a file in bytes."""
        return path.stat().st_size

    def create(self, path: Path) -> int:
        """Create an empty file, which must not exist, and return its descriptor. Raises DiskFull, FlushFailed."""
        try:
            return os.open(path, _NEW_FILE, 0o644)
        except OSError as error:
            raise storage_error(error, f"cannot create {path}") from error

    def open(self, path: Path) -> int:
        """Open an existing file for reading and writing. Raises StorageError, OutOfFiles."""
        try:
            return os.open(path, os.O_RDWR | os.O_CLOEXEC)
        except OSError as error:
            raise storage_error(error, f"cannot open {path}", otherwise=StorageError) from error

    def allocate(self, file: int, size: int) -> None:
        """Allocate the first `size` bytes of the file. New ones read as zeros. Raises DiskFull, FlushFailed.

        On a system or file system without fallocate, zeros are written instead, which allocates the space too.
        """
        try:
            if not _fallocate(file, size):
                self._fill(file, os.fstat(file).st_size, size)
        except OSError as error:
            raise storage_error(error, "cannot allocate space for the log") from error

    def zero(self, file: int, start: int, end: int) -> None:
        """Write zeros to start <= offset < end, which is allocated already. Raises as `write`."""
        try:
            self._fill(file, start, end)
        except OSError as error:
            raise storage_error(error, "a write failed") from error

    def write(self, file: int, parts: list[bytes], offset: int) -> None:
        """Write all parts at `offset`, one after the other. Raises FlushFailed.

        Raises DiskFull if the file system allocates new space to overwrite data. Some of the bytes may then be written.
        """
        expected = sum(map(len, parts))
        try:
            written = os.pwritev(file, parts, offset)
        except OSError as error:
            raise storage_error(error, "a write failed") from error
        if written != expected:
            raise FlushFailed(f"a write failed: {written} of {expected} bytes were written")

    def flush(self, file: int) -> None:
        """Returns once the content of the file is on stable storage. Raises FlushFailed."""
        try:
            flush_fully(file, data_only=True)
        except OSError as error:
            raise FlushFailed(f"a flush failed: {error.strerror}") from error

    def sync_directory(self, folder: Path) -> None:
        """Return once the directory's entries are on stable storage. Raises FlushFailed.

        Raises OutOfFiles if no descriptor is free, unless `keep_directory_open` has opened the directory.
        """
        is_kept_open = self._open_directory is not None and self._open_directory[0] == folder
        file = self._open_directory[1] if self._open_directory is not None and is_kept_open else _open_to_sync(folder)
        try:
            flush_fully(file)
        except OSError as error:
            raise FlushFailed(f"a flush of the directory {folder} failed: {error.strerror}") from error
        finally:
            if not is_kept_open:
                os.close(file)

    def keep_directory_open(self, folder: Path) -> None:
        """Keep this directory open until `close_directory`, so that flushing a new name needs no free descriptor."""
        self.close_directory()
        self._open_directory = (folder, _open_to_sync(folder))

    def close_directory(self) -> None:
        """Close the directory that `keep_directory_open` has opened, if there is one."""
        if self._open_directory is not None:
            os.close(self._open_directory[1])
            self._open_directory = None

    def rename(self, source: Path, target: Path) -> None:
        """Rename a file atomically. Raises DiskFull, FlushFailed."""
        try:
            source.rename(target)
        except OSError as error:
            raise storage_error(error, f"cannot rename {source}") from error

    def delete(self, path: Path) -> None:
        """Delete a file. Raises FlushFailed."""
        try:
            path.unlink()
        except OSError as error:
            raise FlushFailed(f"cannot delete {path}: {error.strerror}") from error

    def truncate_path(self, path: Path, size: int) -> None:
        """Truncate the file at `path` to `size` bytes. Raises FlushFailed."""
        try:
            os.truncate(path, size)
        except OSError as error:
            raise FlushFailed(f"cannot truncate {path}: {error.strerror}") from error

    def close(self, file: int) -> None:
        """Close the descriptor."""
        os.close(file)

    def _fill(self, file: int, start: int, end: int) -> None:
        while start < end:
            start += os.pwrite(file, _ZEROS[: end - start], start)


def storage_error(error: OSError, what: str, *, otherwise: type[StorageError] = FlushFailed) -> StorageError:
    """Return zkv's error for an OSError, with a text that begins with `what`.

    A lack of space gives DiskFull and a lack of descriptors OutOfFiles, which are temporary and lose no data. All other
    errors become `otherwise`.
    """
    kind = DiskFull if error.errno in FULL else OutOfFiles if error.errno in OUT_OF_FILES else otherwise
    return kind(f"{what}: {error.strerror}")


def _fallocate(file: int, size: int) -> bool:
    """Allocate space without writing it. Returns False if the system (macOS) or the file system cannot do so."""
    if not hasattr(os, "posix_fallocate"):
        return False
    try:
        os.posix_fallocate(file, 0, size)
    except OSError as error:
        if error.errno in _NO_FALLOCATE:
            return False
        raise
    return True


def _open_to_sync(folder: Path) -> int:
    try:
        return os.open(folder, os.O_RDONLY | os.O_CLOEXEC)
    except OSError as error:
        raise storage_error(error, f"a flush of the directory {folder} failed") from error
