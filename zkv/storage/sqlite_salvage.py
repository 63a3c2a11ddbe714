"""Reads all rows that a damaged SQLite file still has for certain.

A row is lost if its checksum is wrong, or if the two tables differ in it. It lay between its sound neighbours. If its
key is out of order, the keys up to it are lost too, because it may have misled writes from before the file had
checksums. If the structure of a tree is damaged, all keys count as lost.
"""

import sqlite3
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path

from zkv.storage import sqlite_flushes
from zkv.storage.engine import AFTER_ALL_KEYS
from zkv.storage.errors import DamagedRows
from zkv.storage.sqlite import FILE_NAME, agreed_row, count_flushes, has_checksums, storage_error, unseal

_RANGE = "SELECT key, value FROM rows WHERE key >= ? AND key < ?"
_JOINED = "SELECT one.key, value, crc FROM {} AS one LEFT JOIN {} AS other ON other.key = one.key ORDER BY one.key"


def readable_rows(directory: Path, lost: list[tuple[bytes, bytes]]) -> Iterator[tuple[bytes, bytes]]:
    """Yield the readable rows in key order, and add the ranges [start, end) of all others to `lost`.

    These ranges can overlap, and include rows that were yielded before.
    """
    try:
        with closing(_open_read_only(directory)) as connection:
            connection.text_factory = bytes
            (result,) = connection.execute("PRAGMA quick_check(1)").fetchone()  # checks the tree before the rows
            if result == b"ok" or result.startswith(b"row not in PRIMARY KEY order"):
                yield from _compared_rows(connection, lost)
                return
    except (sqlite3.Error, UnicodeDecodeError) as error:
        if not isinstance(failure := storage_error(error), DamagedRows):
            raise failure from error
    lost.append((b"", AFTER_ALL_KEYS))


def read_ranges(directory: Path, ranges: list[tuple[bytes, bytes]]) -> dict[bytes, bytes]:
    """Return the rows of these ranges, and leave SQLite's own log as it is. Raises StorageError."""
    try:
        with closing(_open_read_only(directory)) as connection:
            if not connection.execute("SELECT 1 FROM sqlite_master").fetchall():  # its creation was interrupted
                return {}
            rows = [row for one in ranges for row in connection.execute(_RANGE, one)]
    except (sqlite3.Error, UnicodeDecodeError) as error:
        raise storage_error(error) from error
    return {key: unseal(key, stored) for key, stored in rows}


def has_lost_flush(directory: Path) -> bool:
    """Whether the database lacks a flush that it once had. Raises StorageError."""
    try:
        with closing(_open_read_only(directory)) as connection:
            return count_flushes(connection) < sqlite_flushes.load(directory)
    except (sqlite3.Error, UnicodeDecodeError) as error:
        raise storage_error(error) from error


def _open_read_only(directory: Path) -> sqlite3.Connection:
    has_log = (directory / f"{FILE_NAME}-wal").exists()  # otherwise a journal may need a rollback, which writes
    return sqlite3.connect(f"{(directory / FILE_NAME).absolute().as_uri()}?mode={'ro' if has_log else 'rw'}", uri=True)


def _compared_rows(connection: sqlite3.Connection, lost: list[tuple[bytes, bytes]]) -> Iterator[tuple[bytes, bytes]]:
    if not has_checksums(connection):
        yield from _sound_rows(connection.execute("SELECT key, value FROM rows ORDER BY key"), lost)
        return
    yield from _sound_rows(connection.execute(_JOINED.format("rows", "checksums")), lost)
    missing: list[tuple[bytes, bytes]] = []
    for _ in _sound_rows(connection.execute(_JOINED.format("checksums", "rows")), missing):
        pass
    lost.extend(sorted(set(missing) - set(lost)))


def _sound_rows(rows: sqlite3.Cursor, lost: list[tuple[bytes, bytes]]) -> Iterator[tuple[bytes, bytes]]:
    start = b""
    damaged: list[bytes] = []  # the keys since the last sound row
    for key, stored, *crc in rows:
        try:
            value = agreed_row((key, stored), (key, crc[0]))[1] if crc else unseal(key, stored)
        except DamagedRows:
            damaged.append(key if isinstance(key, bytes) else b"")  # all other types sort first
            continue
        if key < start:
            lost.append((b"", AFTER_ALL_KEYS))
            return
        if damaged:
            lost.append((min(start, *damaged), max(key, max(damaged) + b"\0")))
        yield key, value
        start, damaged = key + b"\0", []
    if damaged:
        lost.append((min(start, *damaged), AFTER_ALL_KEYS))
