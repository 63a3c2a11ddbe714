"""Selects the state engine of a data directory. Only this module handles a missing RocksDB."""

import logging
from collections.abc import Callable, Iterator
from importlib.util import find_spec
from pathlib import Path
from typing import Literal

from zkv.errors import StorageError
from zkv.storage import sqlite_salvage
from zkv.storage.disk_reserve import LEVEL_BYTES_MAX
from zkv.storage.engine import BLOCK_CACHE_BYTES, DiskEngine
from zkv.storage.sqlite import FILE_NAME, SqliteEngine

log = logging.getLogger("zkv.store")

Kind = Literal["rocksdb", "sqlite"]

if find_spec("rocksdict") is None:  # rocksdict has no wheel for this platform
    _rocks: Callable[[Path, int, int], DiskEngine] | None = None
else:
    from zkv.storage import rocks_salvage
    from zkv.storage.rocks import RocksEngine

    _rocks = RocksEngine


def open_engine(
    directory: Path, kind: Kind | None = None, level_bytes: int = LEVEL_BYTES_MAX, cache_bytes: int = BLOCK_CACHE_BYTES
) -> DiskEngine:
    """Open or create the engine in `directory`, of the kind that `select_kind` returns.

    Raises StorageError if the directory has another kind, RocksDB is not installed, or the engine cannot open its
    files.
    """
    if select_kind(directory, kind) == "sqlite":
        return SqliteEngine(directory, cache_bytes)
    return _require_rocks()(directory, level_bytes, cache_bytes)


def _require_rocks() -> Callable[[Path, int, int], DiskEngine]:
    if _rocks is None:
        raise StorageError(
            "the rows are in RocksDB, but rocksdict is not installed",
            advice="install zkv with Python 3.14, for which rocksdict has wheels; to change to SQLite, use "
            "`zkv backup` there, and `zkv restore` in a new cluster",
        )
    return _rocks


def readable_rows(
    directory: Path, lost: list[tuple[bytes, bytes]], running: DiskEngine | None = None
) -> Iterator[tuple[bytes, bytes]]:
    """Yield the rows of a damaged engine in key order. At the end, `lost` has the ranges that cannot be trusted."""
    if stored_kind(directory) == "sqlite":
        return sqlite_salvage.readable_rows(directory, lost)
    return rocks_salvage.readable_rows(directory, lost, running)


def read_ranges(directory: Path, ranges: list[tuple[bytes, bytes]]) -> dict[bytes, bytes]:
    """Return the rows of these ranges, without opening the engine for writing. Raises StorageError."""
    if stored_kind(directory) == "sqlite":
        return sqlite_salvage.read_ranges(directory, ranges)
    _require_rocks()
    return rocks_salvage.read_ranges(directory, ranges)


def select_kind(directory: Path, kind: Kind | None = None) -> Kind:
    """Return the kind of engine to open: `kind`, or else the directory's, or else RocksDB if it is installed.

    The last resort is SQLite, with a warning. Raises StorageError if the directory has another engine than `kind`.
    """
    existing = stored_kind(directory)
    if kind is not None and existing is not None and kind != existing:
        raise StorageError(f"{directory} holds a {existing} engine, not {kind}", advice=f"start it with {existing}")
    if kind is None and _rocks is None and existing != "rocksdb":
        log.warning(
            "rocksdict is not installed, so the rows are stored in SQLite, which is slower and needs more space; "
            "for gigabytes of rows, use Python 3.14; `--engine sqlite` turns this warning off"
        )
    return kind or existing or ("sqlite" if _rocks is None else "rocksdb")


def stored_kind(directory: Path) -> Kind | None:
    """The kind of the engine in `directory`, or None if it contains none."""
    if (directory / "CURRENT").exists() or any(directory.glob("*.sst")):
        return "rocksdb"
    return "sqlite" if (directory / FILE_NAME).exists() else None
