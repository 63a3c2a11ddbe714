"""Corrects a flipped bit in those parts of an SST file on which the rows of other blocks depend.

A block of only users' rows is never corrected. With 16 KiB and a checksum of 32 bits, larger damage passes for one bit
once in 30,000 cases. RocksDB's table/format.cc defines the footer and the checksums of format 6.
"""

import logging
import os
import re
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path
from typing import Final

from xxhash import xxh3_64_intdigest

from zkv.storage.flipped_bits import correct_one_bit
from zkv.storage.flushing import flush_fully

_MISMATCH: Final = re.compile(r"checksum mismatch.*?\b(\d{6,}\.sst) offset (\d+) size (\d+)")
_END_OF_ROWS: Final = re.compile(rb".*tail\.start\.offset([\x80-\xff]*[\x00-\x7f])", re.DOTALL)  # a property
_PROPERTIES_BYTES_MAX: Final = 4096  # with all that follows them
_FOOTER_BYTES: Final = 53
_TRAILER_BYTES: Final = 5  # of a block: its compression and its checksum
_BLOCK_BYTES_MAX: Final = 160 * 1024  # the search takes quadratic time
_LAST_BYTE_FACTOR: Final = 0x6B9083D9

log = logging.getLogger("zkv.store")


def correct_footers(directory: Path) -> None:
    """Correct each footer with one flipped bit. RocksDB's errors for those do not always name the file."""
    for file in directory.glob("*.sst"):
        with suppress(OSError):  # the file then counts as lost
            _correct_footer(file)


def correct_block(directory: Path, error: str, *, has_records: bool) -> bool:
    """Correct the block that this error of RocksDB names, unless it has only rows. Returns whether that was done."""
    named = _MISMATCH.search(error)
    if named is None or int(named[3]) > _BLOCK_BYTES_MAX:
        return False
    file, offset, size = directory / named[1], int(named[2]), int(named[3])
    try:
        tail_offset = max(file.stat().st_size - _PROPERTIES_BYTES_MAX, 0)
        tail = _read(file, tail_offset, _PROPERTIES_BYTES_MAX)
        if offset + size <= _end_of_rows(tail, tail_offset) and not has_records:
            return False
        salt = _salt(tail[-_FOOTER_BYTES:], offset)
        return _correct(file, offset, size + _TRAILER_BYTES, lambda block: _is_sound(block, salt))
    except OSError:
        return False


def _correct_footer(file: Path) -> None:
    offset = file.stat().st_size - _FOOTER_BYTES

    def is_sound(footer: bytearray) -> bool:
        as_block = footer[:5] + bytes(4) + footer[9:] + footer[5:9]
        return _is_sound(as_block, _salt(bytes(footer), offset))

    _correct(file, offset, _FOOTER_BYTES, is_sound)


def _end_of_rows(tail: bytes, tail_offset: int) -> int:
    """Return the offset after the last block of rows. It lies before the end of the properties, even damaged ones."""
    found = _END_OF_ROWS.match(tail)
    if found is None:
        return 0
    stated = sum([(byte & 0x7F) << 7 * place for place, byte in enumerate(found[1])])
    return min(stated, tail_offset + found.start(1))


def _salt(footer: bytes, offset: int) -> int:
    return int.from_bytes(footer[9:13], "little") ^ (offset + (offset >> 32))


def _is_sound(block: bytearray, salt: int) -> bool:
    checksum = xxh3_64_intdigest(memoryview(block)[:-_TRAILER_BYTES]) ^ block[-_TRAILER_BYTES] * _LAST_BYTE_FACTOR
    return (checksum + salt) & 0xFFFFFFFF == int.from_bytes(block[-4:], "little")


def _correct(file: Path, offset: int, size: int, is_sound: Callable[[bytearray], bool]) -> bool:
    data = bytearray(_read(file, offset, size))
    if len(data) < size or is_sound(data) or not correct_one_bit(data, is_sound):
        return False
    with file.open("r+b") as opened:
        os.pwrite(opened.fileno(), data, offset)
        flush_fully(opened.fileno(), allow_fsync=True)
    log.warning("%s had a flipped bit in the block at offset %d, which its checksum has corrected", file, offset)
    return True


def _read(file: Path, offset: int, size: int) -> bytes:
    with file.open("rb") as opened:
        return os.pread(opened.fileno(), size, offset)
