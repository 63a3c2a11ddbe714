"""Reads all rows that a damaged SQLite file still has for certain.

A row with a wrong checksum lay between its sound neighbours. Pages have no checksums, so a damaged tree can hide any
rows or show outdated ones. All keys then count as lost.
"""

import sqlite3
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path

from zkv.storage.engine import AFTER_ALL_KEYS
from zkv.storage.errors import DamagedRows
from zkv.storage.sqlite import FILE_NAME, storage_error, unseal


def readable_rows(directory: Path, lost: list[tuple[bytes, bytes]]) -> Iterator[tuple[bytes, bytes]]:
    """Yield the readable rows in key order, and add the ranges [start, end) of all others to `lost`.

    These ranges can include rows that were yielded before.
    """
    try:
        with closing(sqlite3.connect(directory / FILE_NAME)) as connection:
            connection.text_factory = bytes
            if connection.execute("PRAGMA quick_check(1)").fetchone() == (b"ok",):
                yield from _sound_rows(connection.execute("SELECT key, value FROM rows ORDER BY key"), lost)
                return
    except sqlite3.Error as error:
        if not isinstance(failure := storage_error(error), DamagedRows):
            raise failure from error
    lost.append((b"", AFTER_ALL_KEYS))


def _sound_rows(rows: sqlite3.Cursor, lost: list[tuple[bytes, bytes]]) -> Iterator[tuple[bytes, bytes]]:
    start, previous, has_gap = b"", b"", False
    for key, stored in rows:
        if not isinstance(key, bytes) or key <= previous:  # such a key may have misdirected the writes of other rows
            lost.append((b"", AFTER_ALL_KEYS))
            return
        previous = key
        try:
            value = unseal(key, stored)
        except DamagedRows:
            has_gap = True
            continue
        if has_gap:
            lost.append((start, key))
        yield key, value
        start, has_gap = key + b"\0", False
    if has_gap:
        lost.append((start, AFTER_ALL_KEYS))
