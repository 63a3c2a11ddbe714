"""A simulated disk in memory, used by the real log. It can tear unflushed writes, fill up, fail and damage files.

A file's bytes are durable after a flush of the file, its name after a flush of its directory. At a power loss, each
unflushed write is kept, lost or cut at some byte. Of the unflushed name changes, only the first few are kept.
"""

import random
from dataclasses import dataclass, field
from pathlib import Path
from typing import NamedTuple

from zkv.storage.disk import Disk
from zkv.storage.errors import DiskFull, FlushFailed


class PowerLoss(Exception):
    """The simulated machine has lost power, so the call to the disk that raises this has no effect."""


class _Write(NamedTuple):
    offset: int
    old: bytes
    new: bytes


@dataclass(slots=True)
class _File:
    """Current content, and the writes since the last flush."""

    content: bytearray = field(default_factory=bytearray)
    pending: list[_Write] = field(default_factory=list)


class SimulatedDisk(Disk):
    """The files of one process, in memory.

    Reads see all writes at once. The disk remembers which writes and names are not flushed, and `lose_power` damages
    only those. Faults set `full` and `failing`.
    """

    def __init__(self, rng: random.Random) -> None:
        self.full = False
        self.failing = False  # the next flush fails
        self._rng = rng
        self._names: dict[Path, _File] = {}
        self._durable_names: dict[Path, _File] = {}  # the names as of the last flush of the directory
        self._unflushed_names: list[
            dict[Path, _File]
        ] = []  # the names after each change since the last directory flush
        self._open: dict[int, _File] = {}
        self._next = 1
        self._calls_left = -1  # calls until the power loss; -1: none is due

    # Faults

    def cut_power_within(self, calls: int) -> None:
        """Let `calls` more calls change the disk. Later ones raise PowerLoss, until `lose_power` or `end_process`."""
        self._calls_left = calls

    def lose_power(self) -> None:
        """Lose power and restart: no file is open, and unflushed changes are kept in part."""
        self._calls_left = -1
        self._open.clear()
        self._names = dict(self._rng.choice([self._durable_names, *self._unflushed_names]))
        self._durable_names, self._unflushed_names = dict(self._names), []
        for file in self._names.values():
            self._tear(file)

    def end_process(self) -> None:
        """End the process without a power loss: all writes are kept, though still unflushed."""
        self._calls_left = -1
        self._open.clear()

    def flip(self, path: Path, offset: int) -> None:
        """Flip a random bit of this byte."""
        self._names[path].content[offset] ^= 1 << self._rng.randrange(8)

    def shorten(self, path: Path, size: int) -> None:
        """Cut a file to `size` bytes for good."""
        file = self._names[path]
        del file.content[size:]
        file.pending = [write for write in file.pending if write.offset + len(write.new) <= size]

    def lose(self, path: Path) -> None:
        """Delete a file for good."""
        for names in (self._names, self._durable_names, *self._unflushed_names):
            names.pop(path, None)

    def _tear(self, file: _File) -> None:
        writes, file.pending = file.pending, []
        for write in reversed(writes):
            _put(file, write.offset, write.old)
        for write in writes:
            kept = self._rng.choice([0, len(write.new), self._rng.randrange(len(write.new) + 1)])
            _put(file, write.offset, write.new[:kept])

    # The interface of `Disk`

    def salt(self) -> int:
        return self._rng.getrandbits(32)

    def make_directory(self, folder: Path) -> None:
        return

    def files(self, folder: Path, suffix: str) -> list[Path]:
        return [path for path in self._names if path.name.endswith(suffix)]

    def read(self, path: Path, most: int = -1) -> bytes:
        content = self._names[path].content
        return bytes(content if most < 0 else content[:most])

    def read_at(self, path: Path, offset: int, length: int) -> bytes:
        return bytes(self._names[path].content[offset : offset + length])

    def size(self, path: Path) -> int:
        return len(self._names[path].content)

    def create(self, path: Path) -> int:
        self._count()
        if self.full:
            raise DiskFull(f"cannot create {path}")
        self._name(path, _File())
        return self.open(path)

    def open(self, path: Path) -> int:
        self._next += 1
        self._open[self._next] = self._names[path]
        return self._next

    def allocate(self, file: int, size: int) -> None:
        self._count()
        if self.full:
            raise DiskFull("cannot make room in the log")
        content = self._open[file].content
        content.extend(bytes(size - len(content)))

    def zero(self, file: int, start: int, end: int) -> None:
        self.write(file, [bytes(end - start)], start)

    def write(self, file: int, parts: list[bytes], offset: int) -> None:
        self._count()
        opened = self._open[file]
        for part in parts:  # a crash can keep any part without the others
            old = bytes(opened.content[offset : offset + len(part)])
            if old != part:
                opened.pending.append(_Write(offset, old, part))
                opened.content[offset : offset + len(part)] = part
            offset += len(part)

    def flush(self, file: int) -> None:
        self._count()
        if self.failing:
            raise FlushFailed("a flush failed: Input/output error")
        self._open[file].pending.clear()

    def sync_directory(self, folder: Path) -> None:
        self._count()
        self._durable_names, self._unflushed_names = dict(self._names), []

    def keep_directory_open(self, folder: Path) -> None:
        return

    def rename(self, source: Path, target: Path) -> None:
        self._count()
        file = self._names[source]
        del self._names[source]
        self._name(target, file)

    def delete(self, path: Path) -> None:
        self._count()
        del self._names[path]
        self._unflushed_names.append(dict(self._names))

    def close(self, file: int) -> None:
        self._open.pop(file, None)

    def _name(self, path: Path, file: _File) -> None:
        self._names[path] = file
        self._unflushed_names.append(dict(self._names))

    def _count(self) -> None:
        if self._calls_left == 0:
            raise PowerLoss
        self._calls_left -= 1


def _put(file: _File, offset: int, data: bytes) -> None:
    file.content.extend(bytes(max(0, offset + len(data) - len(file.content))))
    file.content[offset : offset + len(data)] = data
