"""Files that get their name only when they are complete."""

import io
import os
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from secrets import token_hex
from typing import Any, BinaryIO, Final

from zkv.storage.flushing import flush_fully

UNFINISHED: Final = ".part"
UNFLUSHED_BYTES_MAX: Final = 16 * 1024 * 1024


class _FlushingFile(io.FileIO):
    """A file that is flushed as it grows. Gigabytes at once would stall the log of a node on the same disk."""

    _unflushed = 0

    def write(self, data: Any, /) -> int:
        if self._unflushed >= UNFLUSHED_BYTES_MAX:
            flush_fully(self.fileno(), allow_fsync=True)
            self._unflushed = 0
        written = super().write(data)
        self._unflushed += written
        return written


@contextmanager
def whole_file(path: str, *, mode: int = 0o666) -> Iterator[BinaryIO]:
    """Yield a temporary file, which is flushed and renamed to `path` if the block succeeds, and else deleted.

    A failure therefore keeps the old file. A pipe or a device is written directly. `mode` has the permissions of the
    new file, before the umask.
    """
    if Path(path).exists() and not Path(path).is_file():
        with Path(path).open("wb") as opened:
            yield opened
        return
    target = Path(path).resolve()
    part = target.with_name(f"{target.name}.{token_hex(4)}{UNFINISHED}")  # another process can write the same file
    try:
        raw = _FlushingFile(str(part), "xb", opener=lambda name, flags: os.open(name, flags, mode))
        with io.BufferedWriter(raw) as file:
            yield file
            file.flush()
            flush_fully(file.fileno(), allow_fsync=True)
        part.replace(target)
        sync_names(target.parent)
    except OSError as error:
        if error.filename == str(part):
            error.filename = path
        raise
    finally:
        part.unlink(missing_ok=True)


def sync_names(directory: Path) -> None:
    """Make the names in a directory durable, if its file system and its permissions allow that."""
    with suppress(OSError):
        opened = os.open(directory, os.O_RDONLY)
        try:
            flush_fully(opened, allow_fsync=True)
        finally:
            os.close(opened)
