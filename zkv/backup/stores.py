"""The interface of a storage for backups, and its implementation for a local directory. `s3` has the other one.

The names of files are relative to the storage's root, with "/" between their parts.
"""

import errno
import os
from collections.abc import Iterator
from contextlib import AbstractContextManager, contextmanager, suppress
from pathlib import Path
from typing import BinaryIO, Final, NamedTuple, Protocol

from zkv.storage.whole_files import sync_names, whole_file

OWNER_ONLY: Final = 0o600


class Stored(NamedTuple):
    """A file or S3 object in a listing. `modified_s` is the time of its last change, in seconds since 1970."""

    name: str
    size: int
    modified_s: float


class Store(Protocol):
    """A storage that holds the files of backups. Each method raises OSError if the storage fails."""

    def address(self, name: str) -> str:
        """Return the path or URL of the file `name`."""

    def create(self, name: str) -> AbstractContextManager[BinaryIO]:
        """Provide a stream for a new file.

        The file appears, complete and durable, if the block ends without an error.
        """

    def open(self, name: str) -> AbstractContextManager[BinaryIO]:
        """Provide a seekable stream of a file. If the file is replaced meanwhile, no byte of the new file is read."""

    def children(self, prefix: str) -> tuple[list[Stored], list[str]]:
        """Return the files and the further prefixes directly under a prefix. A prefix is "" or ends with "/"."""

    def files_after(self, prefix: str, after: str) -> list[Stored]:
        """Return those files directly under a prefix whose whole names sort after `after`."""

    def delete(self, name: str) -> None:
        """Delete the file, if it exists."""

    def is_lasting(self, error: OSError) -> bool:
        """Return whether a failed read shows that its file is unusable, however often it is read again."""


class Directory:
    """A Store in a local directory. It does not create the directory, which could be an unmounted volume."""

    def __init__(self, path: str) -> None:
        self._root = Path(path)

    def address(self, name: str) -> str:
        return str(self._root / name)

    @contextmanager
    def create(self, name: str) -> Iterator[BinaryIO]:
        for inner in [self._root / parent for parent in reversed(Path(name).parents)][1:]:
            with suppress(FileExistsError):
                inner.mkdir()
                sync_names(inner.parent)
        with whole_file(self.address(name), mode=OWNER_ONLY) as file:
            yield file

    def open(self, name: str) -> AbstractContextManager[BinaryIO]:
        return (self._root / name).open("rb")

    def children(self, prefix: str) -> tuple[list[Stored], list[str]]:
        return self._children(prefix, "")

    def files_after(self, prefix: str, after: str) -> list[Stored]:
        return self._children(prefix, after)[0]

    def _children(self, prefix: str, after: str) -> tuple[list[Stored], list[str]]:
        files: list[Stored] = []
        try:
            entries = list(os.scandir(self._root / prefix))
        except FileNotFoundError, NotADirectoryError:
            if prefix:
                return files, []
            raise
        for entry in [one for one in entries if prefix + one.name > after and one.is_file()]:
            with suppress(FileNotFoundError):  # renamed or deleted meanwhile
                files.append(Stored(prefix + entry.name, entry.stat().st_size, entry.stat().st_mtime))
        return files, [f"{prefix}{one.name}/" for one in entries if one.is_dir(follow_symlinks=False)]

    def delete(self, name: str) -> None:
        (self._root / name).unlink(missing_ok=True)
        with suppress(OSError):  # at the first one that is not empty
            for parent in Path(name).parents[:-1]:
                (self._root / parent).rmdir()

    def is_lasting(self, error: OSError) -> bool:
        return error.errno in (errno.EIO, errno.EBADMSG)  # a bad sector, or a wrong checksum of the file system
