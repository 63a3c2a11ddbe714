"""Reads all rows that a damaged RocksDB still has for certain.

An iterator merges all files, and fails wherever one of them has a damaged block. So it never returns a row whose newer
version or deletion may be in that block. The directory is opened read-only, and no compaction runs.
"""

import errno
import os
from collections.abc import Iterator
from pathlib import Path
from typing import Final

import rocksdict

from zkv.errors import StorageError
from zkv.storage.disk_reserve import LEVEL_BYTES_MAX
from zkv.storage.engine import AFTER_ALL_KEYS
from zkv.storage.errors import DamagedRows
from zkv.storage.rocks import engine_options, storage_error

_SEARCH_BYTES: Final = 64  # the end of a lost range is exact to this many bytes of a key
_SEARCH_END: Final = int.from_bytes(AFTER_ALL_KEYS.ljust(_SEARCH_BYTES, b"\0"), "big")


def open_read_only(directory: Path) -> rocksdict.Rdict:
    """Open an engine whose SST files may be damaged or missing. Raises StorageError."""
    options = engine_options(LEVEL_BYTES_MAX)
    options.create_if_missing(False)
    options.set_paranoid_checks(False)  # or a damaged footer of one file would prevent the opening
    options.set_skip_stats_update_on_db_open(True)
    try:
        return rocksdict.Rdict(str(directory), options, {"default": options}, rocksdict.AccessType.read_only())
    except Exception as error:  # rocksdict raises no narrower type
        raise storage_error(error) from error


def readable_rows(
    directory: Path, lost: list[tuple[bytes, bytes]], start: bytes = b"", end: bytes = AFTER_ALL_KEYS
) -> Iterator[tuple[bytes, bytes]]:
    """Yield the readable rows of [start, end) in key order, and add the ranges of all its other rows to `lost`."""
    try:
        db = open_read_only(directory)
    except StorageError as error:
        if not _proves_loss(error):
            raise
        lost.append((start, end))
        return
    while start < end:
        rows = _seek(db, start)
        while (key := rows.key()) is not None and key < end:
            yield key, rows.value()
            start = key + b"\0"
            rows.next()
        if start >= end or _is_sound(rows):
            break
        lost.append((start, min(_next_readable(db, start), end)))
        start = lost[-1][1]
    db.close()


def _next_readable(db: rocksdict.Rdict, start: bytes) -> bytes:
    """Return a key soon after `start` at which a seek succeeds. Keys count as numbers: double the step, then bisect."""

    def is_readable(number: int) -> bool:
        return number >= _SEARCH_END or _is_sound(_seek(db, number.to_bytes(_SEARCH_BYTES, "big")))

    bad, step = int.from_bytes(start[:_SEARCH_BYTES].ljust(_SEARCH_BYTES, b"\0"), "big"), 1
    while not is_readable(bad + step):
        bad, step = bad + step, 2 * step
    while step := step // 2:
        if not is_readable(bad + step):
            bad += step
    return (bad + 1).to_bytes(_SEARCH_BYTES, "big")


def _seek(db: rocksdict.Rdict, key: bytes) -> rocksdict.RdictIter:
    rows = db.iter()
    rows.seek(key)
    return rows


def _is_sound(rows: rocksdict.RdictIter) -> bool:
    try:
        rows.status()
    except Exception as error:
        if _proves_loss(failure := storage_error(error)):
            return False
        raise failure from error
    return True


def _proves_loss(failure: StorageError) -> bool:
    """Whether the error shows damage or a missing file. Any other one may pass."""
    return isinstance(failure, DamagedRows) or os.strerror(errno.ENOENT) in failure.what
