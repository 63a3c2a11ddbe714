"""The scrub: a process that reads all rows of a running node, so that their checksums are checked.

It is no thread, because rocksdict keeps the GIL while it opens an engine or waits for a block. It reads in steps, and
has no file open between them. So it delays neither the deletion of files nor the checkpoints of SQLite.
"""

import select
import sys
import time
from collections.abc import Callable, Generator
from contextlib import closing
from pathlib import Path
from typing import Final

import msgspec

from zkv.errors import StorageError
from zkv.storage.engine import AFTER_ALL_KEYS
from zkv.storage.errors import DamagedRows
from zkv.storage.open_engine import stored_kind
from zkv.storage.sqlite import SqliteEngine

FOUND_DAMAGE: Final = 3  # an exit code
STEP_BYTES = 32 * 1024 * 1024
_ROW_BYTES: Final = 100  # added for each row, so that the rate also bounds the CPU time for small rows
_ATTEMPTS: Final = 10
_SAME_ERRORS: Final = 3
_MESSAGE_CHARACTERS_MAX: Final = 1_000  # the node reads the pipe only after the exit


class Progress(msgspec.Struct):
    """The stored state of a node's scrubs. Times are seconds since 1970.

    `position` is the next engine key, or None between two scrubs. `passed_s` is the end of the last one without damage.
    """

    began_s: float = 0
    position: bytes | None = None
    passed_s: int | None = None
    read_bytes: int = 0
    finding: str = ""  # damage whose repair has not begun

    @classmethod
    def load(cls, file: Path) -> "Progress":
        """Read the file. If it is missing or invalid, a scrub is due."""
        try:
            return msgspec.json.decode(file.read_bytes(), type=cls)
        except OSError, ValueError:
            return cls()

    def save(self, file: Path) -> None:
        """Replace the file. It needs no flush, because its loss only repeats work. Raises OSError."""
        new = file.with_suffix(".new")
        new.write_bytes(msgspec.json.encode(self))
        new.replace(file)


def scrub(directory: Path, file: Path, bytes_per_s: int, wait: Callable[[float], bool]) -> None:
    """Begin or continue a scrub of the engine in `directory`, with its Progress in `file`.

    `wait` gets the seconds of each pause, and returns whether to continue. Raises DamagedRows for damage.
    """
    progress = Progress.load(file)
    if progress.position is None:
        progress.began_s, progress.position = time.time(), b""
    while progress.position is not None:
        progress.position, size = _confirmed_step(directory, progress.position)
        progress.read_bytes += size
        if progress.position is None:
            progress.passed_s = int(time.time())
        progress.save(file)
        if not wait(size / bytes_per_s):
            return


def _confirmed_step(directory: Path, start: bytes) -> tuple[bytes | None, int]:
    """Run a step. The node changes its files meanwhile, which can look like damage, so only a lasting error counts."""
    errors: list[str] = []
    for _ in range(_ATTEMPTS):
        try:
            return _step(directory, start)
        except StorageError as error:
            errors.append(error.what)
            if errors.count(error.what) == _SAME_ERRORS:
                raise
    raise StorageError(errors[-1])


def _step(directory: Path, start: bytes) -> tuple[bytes | None, int]:
    """Read about STEP_BYTES. Return the next key, or None after the last row, and the bytes that were read."""
    size = 0
    with closing(_rows(directory, start)) as rows:
        for key, value in rows:
            if size >= STEP_BYTES:
                return key, size
            size += len(key) + len(value) + _ROW_BYTES
    return None, size


def _rows(directory: Path, start: bytes) -> Generator[tuple[bytes, bytes]]:
    kind = stored_kind(directory)
    if kind == "rocksdb":
        from zkv.storage.rocks_scrub import flushed_rows  # rocksdict is optional

        yield from flushed_rows(directory, start)
    elif kind == "sqlite":
        with closing(SqliteEngine(directory)) as engine:
            yield from engine.scan(start, AFTER_ALL_KEYS)
    else:
        raise StorageError("the files of the state engine are missing")


def main() -> None:
    """Scrub the working directory, until stdin is closed. The arguments are the file of the Progress, and the rate."""
    try:
        scrub(Path(), Path(sys.argv[1]), int(sys.argv[2]), lambda s: not select.select([sys.stdin], [], [], s)[0])
    except DamagedRows as error:
        sys.stderr.write(error.what[:_MESSAGE_CHARACTERS_MAX])
        sys.exit(FOUND_DAMAGE)
    except (StorageError, OSError) as error:
        sys.exit(str(error)[:_MESSAGE_CHARACTERS_MAX])
