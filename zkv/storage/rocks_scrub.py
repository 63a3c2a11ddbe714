"""Reads the files of a RocksDB that another process has open, without the caches of that process or of the system."""

import os
from collections.abc import Generator
from contextlib import closing
from pathlib import Path

import rocksdict

from zkv.storage.rocks_salvage import read_error

_OPEN_FILES_MAX = 64  # without a limit, RocksDB opens all files at once
_READ_BYTES = 256 * 1024


def flushed_rows(directory: Path, start: bytes) -> Generator[tuple[bytes, bytes]]:
    """Yield the rows of the files from `start` on. Raises StorageError, also if a compaction has deleted a file."""
    options = rocksdict.Options(raw_mode=True)
    options.set_max_open_files(_OPEN_FILES_MAX)
    options.set_use_direct_reads(_allows_direct_reads(directory / "CURRENT"))
    reading = rocksdict.ReadOptions()
    reading.set_readahead_size(_READ_BYTES)
    access = rocksdict.AccessType.read_only(False)
    try:
        with closing(rocksdict.Rdict(str(directory), options, {"default": options}, access)) as db:
            rows = db.iter(reading)
            rows.seek(start)
            while (key := rows.key()) is not None:
                yield key, rows.value()
                rows.next()
            rows.status()
    except Exception as error:  # rocksdict raises no narrower type
        raise read_error(error) from error


def _allows_direct_reads(file: Path) -> bool:
    try:
        os.close(os.open(file, os.O_RDONLY | os.O_DIRECT))
    except OSError, AttributeError:  # macOS has no O_DIRECT
        return False
    return True
