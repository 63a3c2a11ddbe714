"""Keeps a copy of RocksDB's manifest, and restores damaged records before RocksDB reads them.

Only the manifest says which files are current, and how recent an ingested file is. RocksDB takes some damage for the
end of the manifest, and then deletes all later files. Its db/log_writer.cc defines the format of a record.
"""

import os
import struct
from contextlib import suppress
from pathlib import Path
from typing import Final

import anycrc

from zkv.storage.disk import UNREADABLE
from zkv.storage.flipped_bits import correct_one_bit
from zkv.storage.whole_files import whole_file

BLOCK_BYTES: Final = 32 * 1024  # no record crosses the end of a block
_HEADER_BYTES: Final = 7  # checksum, length, type
_PAGE_BYTES: Final = 4096
_COPY: Final = "copy-of-"
_CUT_END: Final = "cut-end-of-manifest"
_LATER_FRAGMENTS: Final = (3, 4)  # the types of records that continue one of the block before
_CRC: Final = anycrc.Model("CRC32C")
_CRC_MASK: Final = 0xA282EAD8


def record(body: bytes) -> bytes:
    """Return the record for `body`, which has a byte for the type and then the content."""
    crc = _CRC.calc(body)
    return struct.pack("<IH", ((crc >> 15 | crc << 17) + _CRC_MASK) & 0xFFFFFFFF, len(body) - 1) + body


def extend_copy(directory: Path) -> None:
    """Add the manifest's new bytes to its copy. That may fail and needs no flush, since each record has a checksum."""
    with suppress(OSError):
        name = _current_name(directory)
        if name is None:
            return
        copy = directory / (_COPY + name)
        if not copy.exists():
            _delete_other_copies(directory, name)
            copy.touch()
        with (directory / name).open("rb") as source, copy.open("r+b") as target:
            source.seek(target.seek(0, os.SEEK_END))  # two threads would write the same bytes to the same place
            target.write(source.read())


def restore(directory: Path) -> list[str]:
    """Restore CURRENT and the manifest as far as that is exact, and return the changed names. Raises OSError."""
    name = _current_name(directory)
    if name is None:
        return []
    _delete_other_copies(directory, name)  # after a crash, RocksDB can use a later name again
    stored = _read(directory / name)
    restored = _restored_records(stored, _read(directory / (_COPY + name)))
    wanted = {name: restored + stored[len(restored) :], "CURRENT": f"{name}\n".encode()}
    changed = [one for one in wanted if wanted[one] != _read(directory / one)]
    for one in changed:
        with whole_file(str(directory / one)) as file:
            file.write(wanted[one])
    return changed


def cut_torn_end(directory: Path) -> None:
    """Move the manifest's unsound end into another file. A power cut can leave one, and RocksDB then opens nothing.

    If that end was needed, the comparison with the log shows it. If this fails, the opening of the engine reports why.
    """
    with suppress(OSError):
        name = _current_name(directory)
        if name is None:
            return
        stored = (directory / name).read_bytes()
        end = len(_restored_records(stored, b""))
        if 0 < end < len(stored) and not has_gap(directory):
            with whole_file(str(directory / _CUT_END)) as file:
                file.write(stored[end:])
            os.truncate(directory / name, end)


def has_gap(directory: Path) -> bool:
    """Whether a later block has a further record after a lost one. RocksDB skips zeros without an error."""
    name = _current_name(directory)
    stored = b"" if name is None else _read(directory / name)
    next_block = (len(_restored_records(stored, b"")) // BLOCK_BYTES + 1) * BLOCK_BYTES
    for at in range(next_block, len(stored), BLOCK_BYTES):
        first = _record_at(stored, at)
        if first and first[6] in _LATER_FRAGMENTS:
            first = _record_at(stored, at + len(first))
        if first and first[6] not in _LATER_FRAGMENTS:
            return True
    return False


def _current_name(directory: Path) -> str | None:
    """Return the name of the manifest. Without CURRENT, a later one counts only with a copy: it may be incomplete."""
    name = _read(directory / "CURRENT").decode("ascii", "replace").removesuffix("\n")
    if _is_manifest(name) and (directory / name).exists():
        return name
    names = [file.name for file in directory.iterdir()]
    copied = {one.removeprefix(_COPY) for one in names if one.startswith(_COPY)}
    manifests = set(filter(_is_manifest, names))
    return min(manifests & copied or manifests or copied, key=lambda one: (len(one), one), default=None)


def _is_manifest(name: str) -> bool:
    kind, _, number = name.partition("-")
    return kind == "MANIFEST" and number.isdigit()


def _delete_other_copies(directory: Path, name: str) -> None:
    for file in directory.glob(_COPY + "*"):
        if file.name != _COPY + name:
            file.unlink()


def _restored_records(stored: bytes, copy: bytes) -> bytes:
    """Return the manifest up to the first record that is sound in neither file, and has more than one wrong bit."""
    restored, end = bytearray(), 0
    while True:
        room = BLOCK_BYTES - end % BLOCK_BYTES
        at = end + room if room < _HEADER_BYTES else end
        found = _record_at(stored, at) or _record_at(copy, at) or _corrected_record(stored, at)
        if not found:
            return bytes(restored)
        restored.extend(bytes(at - end) + found)
        end = len(restored)


def _record_at(data: bytes, at: int) -> bytes:
    """Return the record at this offset, or b"" unless it is complete and sound."""
    found = data[at : at + _HEADER_BYTES + int.from_bytes(data[at + 4 : at + 6], "little")]
    return found if len(found) >= _HEADER_BYTES and record(found[6:]) == found else b""


def _corrected_record(data: bytes, at: int) -> bytes:
    header, rest = bytearray(data[at : at + _HEADER_BYTES]), data[at + _HEADER_BYTES : at + BLOCK_BYTES]
    if correct_one_bit(header, lambda tried: bool(_record_at(bytes(tried) + rest, 0))):
        return _record_at(bytes(header) + rest, 0)
    length = int.from_bytes(header[4:6], "little")
    whole = bytearray(bytes(header) + rest[:length])
    if length <= len(rest) and correct_one_bit(whole, lambda tried: bool(_record_at(bytes(tried), 0))):
        return bytes(whole)
    return b""


def _read(path: Path) -> bytes:
    """Return the file's content, with zeros for unreadable pages. A missing file is empty."""
    if not path.exists():
        return b""
    with path.open("rb") as file:
        size = path.stat().st_size
        return b"".join([_read_page(file.fileno(), at) for at in range(0, size, _PAGE_BYTES)])[:size]


def _read_page(file: int, at: int) -> bytes:
    try:
        return os.pread(file, _PAGE_BYTES, at)
    except OSError as error:
        if error.errno not in UNREADABLE:
            raise
        return bytes(_PAGE_BYTES)
