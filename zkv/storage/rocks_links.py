"""Builds a RocksDB that shares all but some files with another one, by hard links.

rocksdict cannot remove a file, so a record that does so is appended to a copy of the manifest. RocksDB's
db/version_edit.cc defines its content.
"""

from contextlib import closing
from pathlib import Path
from typing import Final, NamedTuple

import rocksdict

from zkv.errors import StorageError
from zkv.storage.rocks_manifest import BLOCK_BYTES, record
from zkv.storage.rocks_salvage import open_read_only
from zkv.storage.whole_files import whole_file

_WHOLE_RECORD: Final = b"\x01"
_DELETED_FILE: Final = 6


class LiveFile(NamedTuple):
    """An SST file. All its rows and deletions, also those of ranges, lie in [start, end)."""

    name: str
    level: int
    start: bytes
    end: bytes


def link_without(db: rocksdict.Rdict, target: Path, names: set[str]) -> set[LiveFile]:
    """Create the engine `target` from the files of `db` except `names`, and return all files of `db`.

    In the ranges of the omitted files, `target` shows outdated rows. Raises StorageError or OSError, also if the
    manifest ends in a torn record or an incomplete atomic group.
    """
    source, files = Path(db.path()), _live_files(db)
    shared = {file for file in files if file.name not in names}
    target.mkdir()
    for file in shared:
        (target / file.name).hardlink_to(source / file.name)
    current = (source / "CURRENT").read_bytes()
    name = current.decode(errors="replace").strip()
    manifest = (source / name).read_bytes()
    padding = bytes(-len(manifest) % BLOCK_BYTES)  # RocksDB skips it, and no record may cross the end of a block
    with whole_file(str(target / name)) as copy:
        copy.writelines([manifest, padding, *map(_deletion, files - shared)])
    with whole_file(str(target / "CURRENT")) as copy:
        copy.write(current)
    with closing(open_read_only(target)) as linked:
        if _live_files(linked) != shared:
            raise StorageError("the changed manifest lists other files than expected")
    return files


def _live_files(db: rocksdict.Rdict) -> set[LiveFile]:
    files = db.live_files()
    return {LiveFile(Path(one["name"]).name, one["level"], one["start_key"], one["end_key"] + b"\0") for one in files}


def _deletion(file: LiveFile) -> bytes:
    """Return the record of a manifest that removes the file."""
    edit, number = [_DELETED_FILE, file.level], int(Path(file.name).stem)
    while number >= 0x80:
        edit.append(number & 0x7F | 0x80)
        number >>= 7
    edit.append(number)
    return record(_WHOLE_RECORD + bytes(edit))
