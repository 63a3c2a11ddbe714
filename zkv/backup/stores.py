"""What backups need of a storage, and a directory as such a storage. Names have "/" between their parts."""

import os
from collections.abc import Iterator
from contextlib import AbstractContextManager, contextmanager, suppress
from pathlib import Path
from typing import BinaryIO, Final, NamedTuple, Protocol

from zkv.storage.whole_files import sync_names, whole_file

OWNER_ONLY: Final = 0o600


class Stored(NamedTuple):
    """A file or object. `modified_s`: seconds since 1970."""

    name: str
    size: int
    modified_s: float


class Store(Protocol):
    """Each method raises OSError if the storage fails."""

    def address(self, name: str) -> str:
        """The path or URL."""

    def create(self, name: str) -> AbstractContextManager[BinaryIO]:
        """A stream that gets the name, whole and durably, when the block ends without an error."""

    def open(self, name: str) -> AbstractContextManager[BinaryIO]:
        """A seekable stream. If the name is given to other content meanwhile, none of that is read."""

    def children(self, prefix: str) -> tuple[list[Stored], list[str]]:
        """The files directly under a prefix, and the prefixes there. A prefix is "" or ends with "/"."""

    def delete(self, name: str) -> None:
        """Delete the file, if it exists."""


class Directory:
    """A Store. The directory must exist: a missing one can be a volume that is not mounted."""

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
        files: list[Stored] = []
        try:
            entries = list(os.scandir(self._root / prefix))
        except (FileNotFoundError, NotADirectoryError):
            if prefix:
                return files, []
            raise
        for entry in [one for one in entries if one.is_file()]:
            with suppress(FileNotFoundError):  # renamed or deleted meanwhile
                files.append(Stored(prefix + entry.name, entry.stat().st_size, entry.stat().st_mtime))
        return files, [f"{prefix}{one.name}/" for one in entries if one.is_dir(follow_symlinks=False)]

    def delete(self, name: str) -> None:
        (self._root / name).unlink(missing_ok=True)
        with suppress(OSError):  # at the first one that is not empty
            for parent in Path(name).parents[:-1]:
                (self._root / parent).rmdir()
