"""A disk that records what was flushed, and reproduces what a power cut can leave.

Directory entries (new files, renames, deletions) are durable after a flush of the directory, file content after a flush
of the file. Any part of the rest may survive. `SURVIVING_BYTES` and `SURVIVING_NAMES` list the cases.
"""

import os
import random
from collections.abc import Callable
from dataclasses import dataclass, field
from pathlib import Path

from zkv.storage.disk import Disk


class PowerCut(Exception):
    """The power was cut before this call."""


@dataclass
class Bytes:
    """The content of one file. `pending`: writes and truncations since its last flush."""

    durable: bytes = b""
    # Offset and data; None: truncated at the offset.
    pending: list[tuple[int, bytes | None]] = field(default_factory=list)

    def surviving(self, keep: Callable[[int, int], bool]) -> bytes:
        """The content if only those pending steps survive that `keep` selects, by number and count."""
        content = bytearray(self.durable)
        for number, (offset, data) in enumerate(self.pending):
            if not keep(number, len(self.pending)):
                continue
            if data is None:
                del content[offset:]
                continue
            content.extend(bytes(max(0, offset + len(data) - len(content))))
            content[offset : offset + len(data)] = data
        return bytes(content)


SURVIVING_BYTES: dict[str, Callable[[int, int], bool]] = {
    "nothing": lambda number, count: False,
    "all": lambda number, count: True,
    "only the last": lambda number, count: number == count - 1,
    "all but the first": lambda number, count: number > 0,
    "all but the last": lambda number, count: number < count - 1,
    "some": lambda number, count: random.Random(number + count).random() < 0.5,
}


Inodes = dict[str, int]
SURVIVING_NAMES: dict[str, Callable[[Inodes, Inodes], Inodes]] = {
    "old names": lambda certain, now: certain,
    "new names": lambda certain, now: now,
    "new names that are there": lambda certain, now: {**certain, **now},
    "old names that are there": lambda certain, now: {name: certain[name] for name in certain if name in now},
}


class UnsyncedDisk(Disk):
    """Never flushes. For the steps of a test before and after the power cut."""

    def flush(self, file: int) -> None:
        return

    def sync_directory(self, folder: Path) -> None:
        return


class PowerDisk(Disk):
    """Does all operations for real and records them. Raises PowerCut instead of call number `cut_at`."""

    def __init__(self, folder: Path, *, cut_at: int = 1_000_000) -> None:
        self.calls: list[str] = []
        self._cut_at = cut_at
        self._folder = folder
        self._deleted_files = folder.with_name(folder.name + ".deleted")
        self._bytes: dict[int, Bytes] = {}  # by inode
        self._names: dict[str, int] = {}  # durable
        self._open: set[int] = set()
        for path in folder.glob("*"):
            inode = path.stat().st_ino
            self._names[path.name] = inode
            self._bytes[inode] = Bytes(path.read_bytes())

    def set_flushed(self, path: Path, before: bytes) -> None:
        """Mark only `before` as durable: the rest was written by a killed process."""
        content = path.read_bytes()
        first = next(at for at in range(len(content)) if content[at : at + 1] != before[at : at + 1])
        self._bytes[path.stat().st_ino] = Bytes(before, [(first, content[first:])])

    def set_name_unflushed(self, path: Path) -> None:
        """Mark the name of `path` as not durable: a killed process renamed the file."""
        del self._names[path.name]

    def write_survivors(self, target: Path, how: str, names: str) -> None:
        """Create `target` with the state after a power cut.

        `how` selects the surviving bytes, `names` the surviving names.

        Closes the open files of the ended process.
        """
        for file in [*self._open]:
            self.close(file)
        self.close_directory()
        target.mkdir()
        now = {path.name: path.stat().st_ino for path in self._folder.glob("*")}
        for name, inode in SURVIVING_NAMES[names](self._names, now).items():
            (target / name).write_bytes(self._bytes[inode].surviving(SURVIVING_BYTES[how]))

    def create(self, path: Path) -> int:
        self._count("create")
        file = super().create(path)
        self._open.add(file)
        self._bytes[os.fstat(file).st_ino] = Bytes()
        return file

    def open(self, path: Path) -> int:
        file = super().open(path)
        self._open.add(file)
        return file

    def close(self, file: int) -> None:
        self._open.discard(file)
        super().close(file)

    def allocate(self, file: int, size: int) -> None:
        self._count("allocate")
        before = os.fstat(file).st_size
        super().allocate(file, size)
        self._of(file).pending.append((before, bytes(size - before)))

    def zero(self, file: int, start: int, end: int) -> None:
        self._count("zero")
        super().zero(file, start, end)
        self._of(file).pending.append((start, bytes(end - start)))

    def write(self, file: int, parts: list[bytes], offset: int) -> None:
        self._count("write")
        super().write(file, parts, offset)
        for part in parts:  # each part may survive without the other: a torn write
            self._of(file).pending.append((offset, part))
            offset += len(part)

    def flush(self, file: int) -> None:
        self._count("flush")
        content = self._of(file)
        content.durable, content.pending = content.surviving(SURVIVING_BYTES["all"]), []

    def sync_directory(self, folder: Path) -> None:
        self._count("flush_folder")
        if folder == self._folder:
            self._names = {path.name: path.stat().st_ino for path in folder.glob("*")}

    def rename(self, source: Path, target: Path) -> None:
        self._count("rename")
        super().rename(source, target)

    def delete(self, path: Path) -> None:
        self._count("delete")
        self._deleted_files.mkdir(exist_ok=True)
        os.link(path, self._deleted_files / str(len(self.calls)))  # so that no new file gets the same inode
        super().delete(path)

    def truncate_path(self, path: Path, size: int) -> None:
        self._count("shorten")
        super().truncate_path(path, size)
        self._bytes[path.stat().st_ino].pending.append((size, None))

    def _of(self, file: int) -> Bytes:
        return self._bytes[os.fstat(file).st_ino]

    def _count(self, call: str) -> None:
        if len(self.calls) == self._cut_at:
            raise PowerCut(call)
        self.calls.append(call)
