"""Reads all rows that a damaged RocksDB still has for certain.

An iterator merges all files, and fails wherever one of them has a damaged block. So it never returns a row whose newer
version or deletion may be in that block. A get is as safe, and also succeeds if a newer file has the key, or if the
damaged file's bloom filter excludes it. No compaction runs meanwhile.
"""

import errno
import os
from bisect import bisect_left
from collections.abc import Callable, Iterator
from contextlib import closing, contextmanager
from pathlib import Path
from typing import Final

import rocksdict

from zkv.errors import StorageError
from zkv.storage.disk_reserve import LEVEL_BYTES_MAX
from zkv.storage.engine import AFTER_ALL_KEYS, Engine
from zkv.storage.errors import DamagedRows
from zkv.storage.rocks import RocksEngine, engine_options, storage_error
from zkv.storage.rocks_blocks import correct_block

_LAST_SUFFIX: Final = b"\xff" * 65_536  # longer than each key
_ROWS_START: Final = b"e"  # the records of the replicas lie before it
_ROWS_END: Final = b"s"  # their sessions and tombstones begin here
_UNUSED_KINDS: Final = (b"q", b"y")  # no key has them; all rows and sessions lie between them
_PROBES: Final = 8  # a sound bloom filter passes 1 % of absent keys


def open_read_only(directory: Path) -> rocksdict.Rdict:
    """Open an engine whose SST files may be damaged or missing. Raises StorageError."""
    options = engine_options(LEVEL_BYTES_MAX)
    options.create_if_missing(False)
    options.set_paranoid_checks(False)  # or a damaged footer of one file would prevent the opening
    options.set_skip_stats_update_on_db_open(True)
    try:
        return rocksdict.Rdict(str(directory), options, {"default": options}, rocksdict.AccessType.read_only())
    except Exception as error:  # rocksdict raises no narrower type
        raise read_error(error) from error


def read_error(error: Exception) -> StorageError:
    """Like `storage_error`, but a missing file is damage too."""
    failure = storage_error(error)
    return DamagedRows(failure.what) if os.strerror(errno.ENOENT) in failure.what else failure


def read_ranges(directory: Path, ranges: list[tuple[bytes, bytes]]) -> dict[bytes, bytes]:
    """Return the rows of these ranges, and change no file of RocksDB. Raises StorageError."""
    found: dict[bytes, bytes] = {}
    with closing(open_read_only(directory)) as db:
        for start, end in ranges:
            bounds = rocksdict.ReadOptions()
            bounds.set_iterate_upper_bound(end)
            rows = db.iter(bounds)
            rows.seek(start)
            while (key := rows.key()) is not None:
                found[key] = rows.value()
                rows.next()
            if damage := _damage(rows):
                raise DamagedRows(damage)
    return found


@contextmanager
def damaged_database(directory: Path, running: Engine | None) -> Iterator[rocksdict.Rdict]:
    """Yield the database to salvage. An engine that is still `running` can read more than a newly opened one."""
    if isinstance(running, RocksEngine):
        yield running.freeze()
    else:
        with closing(open_read_only(directory)) as db:
            yield db


def readable_rows(
    directory: Path, lost: list[tuple[bytes, bytes]], running: Engine | None
) -> Iterator[tuple[bytes, bytes]]:
    """Yield the readable rows in key order, and add the ranges of all other rows to `lost`."""
    try:
        with damaged_database(directory, running) as db:
            yield from readable_range(db, lost, b"", AFTER_ALL_KEYS)
    except DamagedRows:
        lost.append((b"", AFTER_ALL_KEYS))


def readable_range(
    db: rocksdict.Rdict, lost: list[tuple[bytes, bytes]], start: bytes, end: bytes, sound_files: Engine | None = None
) -> Iterator[tuple[bytes, bytes]]:
    """Like `readable_rows`, for [start, end). Within a lost range, it tries each key that `sound_files` has."""
    corrected: set[str] = set()
    while start < end:
        rows = _seek(db, start)
        while (key := rows.key()) is not None and key < end:
            yield key, rows.value()
            start = key + b"\0"
            rows.next()
        if start >= end or not (damage := _damage(rows)):
            return
        after = _end_of_damage(db, damage, start, end)
        has_records = start < _ROWS_START or after > _ROWS_END
        if damage not in corrected and correct_block(Path(db.path()), damage, has_records=has_records):
            corrected.add(damage)
            continue
        lost.append((start, after))
        if sound_files is not None:
            yield from _current_rows(db, sound_files.scan(start, after))
        start = after


def hides_all_rows(db: rocksdict.Rdict, start: bytes, end: bytes) -> bool:
    """Whether a damaged file with the keys [start, end) spans all rows, and cannot even say which keys it lacks."""
    absent = [kind + bytes([number]) for kind in _UNUSED_KINDS for number in range(_PROBES)]
    return all(start <= key < end and _stays_unreadable(db, key) for key in absent)


def _stays_unreadable(db: rocksdict.Rdict, key: bytes) -> bool:
    """Whether a get meets damage that is more than a flipped bit in an index or a filter. Such a bit is corrected."""
    while damage := _get(db, key)[0]:
        if not correct_block(Path(db.path()), damage, has_records=False):
            return True
    return False


def _current_rows(db: rocksdict.Rdict, candidates: Iterator[tuple[bytes, bytes]]) -> Iterator[tuple[bytes, bytes]]:
    for key, _ in candidates:
        _, value = _get(db, key)
        if value is not None:
            yield key, value


def _get(db: rocksdict.Rdict, key: bytes) -> tuple[str, bytes | None]:
    """Return the damage that a get meets, or "" and its result."""
    try:
        return "", db.get(key)
    except Exception as error:
        if isinstance(failure := read_error(error), DamagedRows):
            return failure.what, None
        raise failure from error


def _end_of_damage(db: rocksdict.Rdict, damage: str, start: bytes, end: bytes) -> bytes:
    """Return the first key after `start` at which a seek does not meet this damage, or `end`.

    The last key that meets it is built byte by byte, so the work follows the length of that key.
    """
    errors = {damage, _damage(_seek(db, start))} - {""}  # for a bad sector, a scan and a seek name different reads

    def is_past(key: bytes) -> bool:
        return key > end or (key > start and _damage(_seek(db, key)) not in errors)

    last = b""
    while not is_past(last + b"\0"):
        last = _extended(last, is_past)
        if last.endswith(b"\xff") and not is_past(last + _LAST_SUFFIX):  # the damage covers all keys with this prefix
            prefix = last.rstrip(b"\xff")
            return min(prefix[:-1] + bytes([prefix[-1] + 1]), end)
    return min(last + b"\0", end)


def _extended(prefix: bytes, is_past: Callable[[bytes], bool]) -> bytes:
    """Append the highest byte with which the key is not past the damage."""
    first_past = bisect_left(range(256), True, lo=1, key=lambda byte: is_past(prefix + bytes([byte])))
    return prefix + bytes([first_past - 1])


def _seek(db: rocksdict.Rdict, key: bytes) -> rocksdict.RdictIter:
    rows = db.iter()
    rows.seek(key)
    return rows


def _damage(rows: rocksdict.RdictIter) -> str:
    """Return the damage at which the iterator has stopped, or "". Any other error may pass, and is raised."""
    try:
        rows.status()
    except Exception as error:
        if isinstance(failure := read_error(error), DamagedRows):
            return failure.what
        raise failure from error
    return ""
