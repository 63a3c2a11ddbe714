"""Builds a RocksDB that shares all but some files with another one, by hard links.

rocksdict cannot remove a file, so a record that does so is appended to a copy of the manifest. RocksDB's
db/log_writer.cc defines the format of a record, and db/version_edit.cc its content.
"""

import struct
from contextlib import closing
from pathlib import Path
from typing import Final, NamedTuple

import anycrc

from zkv.errors import StorageError
from zkv.storage.rocks_salvage import open_read_only
from zkv.storage.whole_files import whole_file

_BLOCK_BYTES: Final = 32 * 1024
_WHOLE_RECORD: Final = b"\x01"
_DELETED_FILE: Final = 6
_CRC_MASK: Final = 0xA282EAD8


class LiveFile(NamedTuple):
    """An SST file. All its rows and deletions, also those of ranges, lie in [start, end)."""

    name: str
    level: int
    start: bytes
    end: bytes


def link_without(source: Path, target: Path, names: set[str]) -> set[LiveFile]:
    """Create the engine `target` from the files of `source` except `names`, and return all files of `source`.

    In the ranges of the omitted files, `target` shows outdated rows. Raises StorageError or OSError, also if the
    manifest ends in a torn record or an incomplete atomic group.
    """
    files = _live_files(source)
    shared = {file for file in files if file.name not in names}
    target.mkdir()
    for file in shared:
        (target / file.name).hardlink_to(source / file.name)
    current = (source / "CURRENT").read_bytes()
    name = current.decode().strip()
    manifest = (source / name).read_bytes()
    padding = bytes(-len(manifest) % _BLOCK_BYTES)  # RocksDB skips it, and no record may cross the end of a block
    with whole_file(str(target / name)) as copy:
        copy.writelines([manifest, padding, *map(_deletion, files - shared)])
    with whole_file(str(target / "CURRENT")) as copy:
        copy.write(current)
    if _live_files(target) != shared:
        raise StorageError("the changed manifest lists other files than expected")
    return files


def _live_files(directory: Path) -> set[LiveFile]:
    with closing(open_read_only(directory)) as db:
        files = db.live_files()
    return {LiveFile(Path(one["name"]).name, one["level"], one["start_key"], one["end_key"] + b"\0") for one in files}


def _deletion(file: LiveFile) -> bytes:
    """Return the record of a manifest that removes the file."""
    edit, number = [_DELETED_FILE, file.level], int(Path(file.name).stem)
    while number >= 0x80:
        edit.append(number & 0x7F | 0x80)
        number >>= 7
    edit.append(number)
    body = _WHOLE_RECORD + bytes(edit)
    crc = anycrc.Model("CRC32C").calc(body)
    return struct.pack("<IH", ((crc >> 15 | crc << 17) + _CRC_MASK) & 0xFFFFFFFF, len(edit)) + body
