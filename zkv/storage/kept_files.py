"""The files of the kept log (`zkv.core.multiraft.kept_log`): `NNNNNNNNNNNN.kept`, beside the segments of the log.

A file is a series of records, one for each block. Numbers are little-endian:

    replica, after, after_term, last, size (8 each), the body's length (4) and CRC-32 (4), CRC-32 of all that (4), body

The incarnation of the data directory seeds the last CRC. The files are never flushed, so a power cut can damage any
part of them. A block that was not written, or is damaged, reads as missing.
"""

import struct
from contextlib import suppress
from pathlib import Path
from zlib import crc32

import msgspec

from zkv.core.multiraft.kept_log import Block, Contents, FileWork
from zkv.core.raft.messages import Entry
from zkv.errors import StorageError
from zkv.storage.disk import Disk

SUFFIX = ".kept"
_FIELDS = struct.Struct("<5QII")
_HEADER_BYTES = _FIELDS.size + 4
_decoder = msgspec.msgpack.Decoder(tuple[Entry, ...])


class KeptFiles:
    """Writes, reads and deletes the files, in one thread at a time. It raises no error of the disk."""

    def __init__(self, disk: Disk, directory: Path, incarnation: int) -> None:
        self.size_bytes = 0
        self._disk = disk
        self._directory = directory
        self._salt = incarnation & 0xFFFFFFFF
        self._sizes: dict[int, int] = {}
        self._bodies: dict[int, dict[Block, tuple[int, int, int]]] = {}  # by file: offset, length and CRC

    def scan(self) -> list[Block]:
        """Return the blocks of earlier starts in the order of their writes, and delete the files without any."""
        for file in sorted(
            int(path.stem) for path in self._disk.files(self._directory, SUFFIX) if path.stem.isdecimal()
        ):
            with suppress(OSError):
                self._scan(file)
            if file not in self._bodies:
                self._delete(file)
        return [block for bodies in self._bodies.values() for block in bodies]

    def run(self, work: FileWork) -> Contents:
        """Do the work, and return the blocks that it has read."""
        for file in work.deletes:
            self._delete(file)
        for block, entries in work.writes.items():
            with suppress(OSError, StorageError):
                self._write(block, msgspec.msgpack.encode(entries))
        return {block: self._read(block) for block in work.reads}

    def _scan(self, file: int) -> None:
        path, offset = self._path(file), 0
        size = self._sizes[file] = self._disk.size(path)
        self.size_bytes += size
        while offset + _HEADER_BYTES <= size:
            header = self._disk.read_at(path, offset, _HEADER_BYTES)
            if header != self._sealed(header[: _FIELDS.size]):
                return
            *fields, length, crc = _FIELDS.unpack_from(header)
            offset += _HEADER_BYTES + length
            if offset <= size:
                self._bodies.setdefault(file, {})[Block(file, *fields)] = (offset - length, length, crc)

    def _write(self, block: Block, body: bytes) -> None:
        path, crc = self._path(block.file), crc32(body)
        fields = _FIELDS.pack(block.replica, block.after, block.after_term, block.last, block.size, len(body), crc)
        opened = self._disk.open(path) if block.file in self._sizes else self._disk.create(path)
        offset = self._sizes.setdefault(block.file, 0)
        try:
            self._disk.write(opened, [self._sealed(fields), body], offset)
        finally:
            self._disk.close(opened)
        self._bodies.setdefault(block.file, {})[block] = (offset + _HEADER_BYTES, len(body), crc)
        self._sizes[block.file] += _HEADER_BYTES + len(body)
        self.size_bytes += _HEADER_BYTES + len(body)

    def _read(self, block: Block) -> tuple[Entry, ...]:
        place = self._bodies.get(block.file, {}).get(block)
        if place is None:
            return ()
        offset, length, crc = place
        try:
            body = self._disk.read_at(self._path(block.file), offset, length)
        except OSError:
            return ()
        return _decoder.decode(body) if crc32(body) == crc else ()

    def _delete(self, file: int) -> None:
        self._bodies.pop(file, None)
        if file in self._sizes:
            self.size_bytes -= self._sizes.pop(file)
            with suppress(StorageError):
                self._disk.delete(self._path(file))

    def _sealed(self, fields: bytes) -> bytes:
        return fields + crc32(fields, self._salt).to_bytes(4, "little")

    def _path(self, file: int) -> Path:
        return self._directory / f"{file:012d}{SUFFIX}"


def delete_kept_files(data_dir: Path) -> bool:
    """Delete the kept log of a process that cannot start without space. Return whether there was one."""
    paths = list(data_dir.glob(f"log/*{SUFFIX}"))
    for path in paths:
        path.unlink(missing_ok=True)
    return bool(paths)
