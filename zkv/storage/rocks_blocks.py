"""Corrects a flipped bit in those parts of an SST file on which the rows of other blocks depend.

A block of only users' rows is never corrected. With 16 KiB and a checksum of 32 bits, larger damage passes for one bit
once in 30,000 cases. RocksDB's table/format.cc defines the footer and the checksums of its `format_version` 6.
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
_VARINT: Final = rb"([\x80-\xff]*[\x00-\x7f])"
_END_OF_ROWS: Final = re.compile(rb".*tail\.start\.offset" + _VARINT, re.DOTALL)  # a property
_PROPERTIES: Final = re.compile(rb"rocksdb\.properties" + _VARINT * 2)  # their offset and size, in the list of blocks
_PROPERTIES_BYTES_MAX: Final = 4096  # with all that follows them
_FOOTER_BYTES: Final = 53
_TRAILER_BYTES: Final = 5  # of a block: its compression and its checksum
_BLOCK_BYTES_MAX: Final = 160 * 1024  # the search takes quadratic time
_LAST_BYTE_FACTOR: Final = 0x6B9083D9

log = logging.getLogger("zkv.store")


def correct_tails(directory: Path) -> list[str]:
    """Correct the footer and the properties of each file, and return the names of files with damage there.

    RocksDB's errors for these parts do not always name the file.
    """
    names = []
    for file in directory.glob("*.sst"):
        with suppress(OSError):  # RocksDB reports that, with the name
            if _correct_tail(file):
                names.append(file.name)
    return names


def correct_block(directory: Path, error: str, *, has_records: bool) -> bool:
    """Correct the block that this error of RocksDB names, unless it has only rows. Returns whether that was done."""
    named = _MISMATCH.search(error)
    if named is None or int(named[3]) > _BLOCK_BYTES_MAX:
        return False
    file, offset, size = directory / named[1], int(named[2]), int(named[3])
    try:
        tail_offset = max(file.stat().st_size - _PROPERTIES_BYTES_MAX, 0)
        tail = _read(file, tail_offset, _PROPERTIES_BYTES_MAX)
        if offset + size <= _end_of_rows(tail) and not has_records:
            return False
        return _correct_block(file, tail[-_FOOTER_BYTES:], offset, size)
    except OSError:
        return False


def _correct_tail(file: Path) -> bool:
    end = file.stat().st_size - _FOOTER_BYTES
    was_damaged = _correct(file, end, _FOOTER_BYTES, lambda footer: _is_sound_footer(bytes(footer), end))
    footer = _read(file, end, _FOOTER_BYTES)
    if not _is_sound_footer(footer, end):  # or it has an older format
        return False
    size = int.from_bytes(footer[13:17], "little")
    offset = end - _TRAILER_BYTES - size
    was_damaged |= _correct_block(file, footer, offset, size)
    found = _PROPERTIES.search(_sound_block(file, footer, offset, size))
    if found is None:
        return True
    offset, size = _number(found[1]), _number(found[2])
    was_damaged |= _correct_block(file, footer, offset, size)
    return was_damaged or not _sound_block(file, footer, offset, size)


def _is_sound_footer(footer: bytes, offset: int) -> bool:
    as_block = bytearray(footer[:5] + bytes(4) + footer[9:] + footer[5:9])
    return _is_sound(as_block, _salt(footer, offset))


def _sound_block(file: Path, footer: bytes, offset: int, size: int) -> bytes:
    block = _read(file, offset, size + _TRAILER_BYTES)
    return block if _is_sound(bytearray(block), _salt(footer, offset)) else b""


def _correct_block(file: Path, footer: bytes, offset: int, size: int) -> bool:
    salt = _salt(footer, offset)
    return _correct(file, offset, size + _TRAILER_BYTES, lambda block: _is_sound(block, salt))


def _end_of_rows(tail: bytes) -> int:
    """Return the offset after the last block of rows, or 0 if the properties are destroyed."""
    found = _END_OF_ROWS.match(tail)
    return 0 if found is None else _number(found[1])


def _number(varint: bytes) -> int:
    return sum([(byte & 0x7F) << 7 * place for place, byte in enumerate(varint)])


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
