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

from zkv.storage.disk_reserve import LEVEL_BYTES_MAX
from zkv.storage.engine import AFTER_ALL_KEYS
from zkv.storage.errors import DamagedRows
from zkv.storage.rocks import engine_options, storage_error

_SEARCH_BYTES: Final = 64  # the end of a lost range is exact to this many bytes of a key
_SEARCH_END: Final = int.from_bytes(AFTER_ALL_KEYS.ljust(_SEARCH_BYTES, b"\0"), "big")


def readable_rows(directory: Path, lost: list[tuple[bytes, bytes]]) -> Iterator[tuple[bytes, bytes]]:
    """Yield the readable rows in key order, and add the ranges [start, end) of all others to `lost`."""
    options = engine_options(LEVEL_BYTES_MAX)
    options.create_if_missing(False)
    options.set_paranoid_checks(False)  # or a damaged footer of one file would prevent the opening
    options.set_skip_stats_update_on_db_open(True)
    try:
        db = rocksdict.Rdict(str(directory), options, {"default": options}, rocksdict.AccessType.read_only())
    except Exception as error:  # rocksdict raises no narrower type
        _expect_damage(error)
        lost.append((b"", AFTER_ALL_KEYS))
        return
    start = b""
    while start < AFTER_ALL_KEYS:
        rows = _seek(db, start)
        while rows.valid():
            key = rows.key()
            yield key, rows.value()
            start = key + b"\0"
            rows.next()
        if _is_sound(rows):
            break
        lost.append((start, _next_readable(db, start)))
        start = lost[-1][1]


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
        _expect_damage(error)
        return False
    return True


def _expect_damage(error: Exception) -> None:
    """Raise the error unless it shows damage or a missing file. Any other one may pass, and proves no loss."""
    failure = storage_error(error)
    if not isinstance(failure, DamagedRows) and os.strerror(errno.ENOENT) not in failure.what:
        raise failure from error
