"""Keeps a copy of the number of SQLite's flushes, so that a start notices if flushed transactions are gone (rule 77).

SQLite takes a shortened or missing write-ahead log for transactions that were never committed, and an empty file for a
new database. The copy is written after each flush, and is not flushed itself. So it can be too low, but never too high.
"""

import os
from contextlib import suppress
from pathlib import Path
from typing import Final
from zlib import crc32

_FILE: Final = "flushes"


def store(directory: Path, flushes: int) -> None:
    """Record that the database has reached this number on disk. A failure keeps the earlier number."""
    with suppress(OSError):
        file = os.open(directory / _FILE, os.O_WRONLY | os.O_CREAT, 0o644)
        try:
            os.write(file, _encode(flushes))
        finally:
            os.close(file)


def load(directory: Path) -> int:
    """Return the recorded number, or 0 if the copy is missing or damaged."""
    try:
        content = (directory / _FILE).read_bytes()
    except OSError:
        return 0
    flushes = int.from_bytes(content[:4], "little")
    return flushes if content == _encode(flushes) else 0


def _encode(flushes: int) -> bytes:
    number = flushes.to_bytes(4, "little")
    return number + crc32(number).to_bytes(4, "little")
