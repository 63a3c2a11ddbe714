"""Opens a backup so that it can be read several times: a restore reads it once to check it, and again to write it."""

import errno
import os
import shutil
from collections.abc import Container, Iterator
from contextlib import contextmanager
from tempfile import TemporaryFile
from typing import BinaryIO, Protocol, cast

from zkv.backup.encryption import Keys, decrypting
from zkv.backup.format import HEAD_MAGIC, Content, Header, NeedsRows, PieceSize, read_archive, skim_archive
from zkv.backup.locations import CountedReads, Location
from zkv.backup.names import backups_in, named
from zkv.backup.parts import Head, read_head
from zkv.backup.points.timeline import shown_time
from zkv.errors import InvalidRequest


class Archive(Protocol):
    """A backup that is open for reading.

    `name` is its path or URL. `size` is the number of stored bytes that one complete read passes, for a progress bar.
    """

    name: str
    size: int

    def read(self) -> tuple[Header, Iterator[Content]]:
        """Read the backup from its beginning.

        Returns the header and an iterator over the rows, as `read_archive` does.
        """

    def tell(self) -> int:
        """Return how many of the `size` bytes the current read has passed."""


class FileArchive:
    """An Archive in a seekable file.

    `named_s` is the time in the file's name, or 0. With a key, `read` refuses a backup that was saved before that time,
    because an old backup could have been renamed to pass for the newest.
    """

    def __init__(self, name: str, file: BinaryIO, keys: Keys, named_s: int = 0) -> None:
        self.name = name
        self.size = file.seek(0, os.SEEK_END)
        self._file = file
        self._keys = keys
        self._named_s = named_s

    def read(self) -> tuple[Header, Iterator[Content]]:
        header, contents = read_archive(decrypting(self._file, self._keys))
        self._check_time(header)
        return header, contents

    def skim(self, needs_rows: NeedsRows) -> tuple[Header, Iterator[Content | PieceSize]]:
        """Read the backup from its beginning, as `skim_archive` does."""
        header, contents = skim_archive(decrypting(self._file, self._keys), needs_rows)
        self._check_time(header)
        return header, contents

    def head(self, name: str) -> Head | None:
        """Return the head if the file is that of a backup in parts, whose name in its location is `name`."""
        try:
            stream = decrypting(self._file, self._keys)
            if stream.read(len(HEAD_MAGIC)) != HEAD_MAGIC:
                return None
        except InvalidRequest:
            return None  # `read` raises it
        head = read_head(stream, name)
        self._check_time(head.header)
        return head

    def _check_time(self, header: Header) -> None:
        if self._keys and header.created_s < self._named_s:
            what = f"the backup is older than its name says: it was saved at {shown_time(header.created_s * 1_000)}"
            raise InvalidRequest(what, advice=f"delete or rename {self.name}, or give that path to restore it anyway")

    def tell(self) -> int:
        return self._file.tell()


class PartedArchive:
    """An Archive that consists of parts."""

    def __init__(self, location: Location, head: Head) -> None:
        self.name = location.address(head.name)
        self.size = sum([part.size for part in head.parts])
        self.head = head
        self.location = location
        self._reads = CountedReads(location)

    def read(self) -> tuple[Header, Iterator[Content]]:
        header, pieces = self.skim(lambda table: True)
        return header, cast(Iterator[Content], pieces)

    def skim(self, needs_rows: NeedsRows) -> tuple[Header, Iterator[Content | PieceSize]]:
        """Read the backup from its beginning, as `skim_archive` does."""
        self._reads = CountedReads(self.location)
        return self.head.header, self.head.skim(self._reads.reading, needs_rows)

    def tell(self) -> int:
        return self._reads.tell()


@contextmanager
def stored_archive(location: Location, name: str, *, check_time: bool = True) -> Iterator[Archive]:
    """Open the backup with this name in a location.

    With `check_time` and a key, reading refuses a backup that is older than its name says. Backups are ordered by their
    names, but the key authenticates only the time in the header.
    """
    backup = named(name) if check_time else None
    address, named_s = location.address(name), backup.created_s if backup else 0
    with location.store.open(name) as file, streamed_archive(address, file, location.keys, named_s) as archive:
        head = archive.head(name)
        yield archive if head is None else PartedArchive(location, head)


@contextmanager
def unless_deleted(location: Location, name: str) -> Iterator[None]:
    """Ignore a failure to read the backup `name` or its log, if that backup no longer exists.

    Retention in another process can delete a backup between its listing and its reading.
    """
    try:
        yield
    except FileNotFoundError, InvalidRequest:
        if name in [file.name for file in location.store.children("")[0]]:
            raise


@contextmanager
def streamed_archive(name: str, file: BinaryIO, keys: Keys, named_s: int = 0) -> Iterator[FileArchive]:
    """Make an Archive of an open file, from its present position on.

    A pipe, or a file that is not at its start, is first copied to a temporary file, which can be read twice. The copy
    stays encrypted, and has no name in the file system.
    """
    if file.seekable() and not file.tell():
        yield FileArchive(name, file, keys, named_s)
        return
    with TemporaryFile() as copy:
        try:
            shutil.copyfileobj(file, copy)
            copy.flush()
        except OSError as error:
            error.filename = f"the copy of {name} in TMPDIR"
            raise
        yield FileArchive(name, copy, keys, named_s)


def newest_backup(location: Location, ignored: Container[str]) -> str:
    """Return the name of the newest backup of all tables that is not `ignored`. Raises FileNotFoundError."""
    names = [backup.name for backup in backups_in(location) if not backup.series and backup.name not in ignored]
    if not names:
        what = "no backup of all tables is there; `zkv backups list` shows the names of others"
        raise FileNotFoundError(errno.ENOENT, what, location.address())
    return names[-1]
