"""A place for backups: a directory or a prefix in S3, with the keys that encrypt what is stored there."""

import re
from collections.abc import Iterator
from contextlib import contextmanager
from importlib.util import find_spec
from pathlib import Path
from typing import BinaryIO

from zkv.backup.encryption import Keys, decrypting, encrypting
from zkv.backup.stores import Directory, Store, Stored
from zkv.errors import InvalidRequest, StartError


class Location:
    """A directory or a prefix in S3 whose files are encrypted with `keys`, if there are any.

    The methods raise OSError if the storage fails.
    """

    def __init__(self, store: Store, keys: Keys = ()) -> None:
        self.store = store
        self.keys = keys

    def address(self, name: str = "") -> str:
        """Return the path or URL of the file `name`, or without a name that of the location."""
        return self.store.address(name)

    @contextmanager
    def writing(self, name: str, sizes: dict[str, int] | None = None) -> Iterator[BinaryIO]:
        """Provide a stream for a new file. If `sizes` is given, it gets the number of stored bytes under that name.

        The file appears, complete and durable, if the block ends without an error.
        """
        with self.store.create(name) as file:
            with encrypting(file, self.keys) as stream:
                yield stream
            if sizes is not None:
                sizes[name] = file.tell()

    @contextmanager
    def reading(self, name: str) -> Iterator[BinaryIO]:
        """Provide a stream with the decrypted file. With keys, a read raises InvalidRequest if it is damaged or cut."""
        with self.store.open(name) as file:
            yield decrypting(file, self.keys)

    @contextmanager
    def checking(self) -> Iterator[None]:
        """Raise InvalidRequest, as for damage, if the block reads a file that is archived or on a bad sector."""
        try:
            yield
        except OSError as error:
            if not self.store.is_lasting(error):
                raise
            raise InvalidRequest(f"{error.filename or 'a file'} cannot be read: {error.strerror}") from error

    def delete(self, name: str) -> None:
        """Delete the file, if it exists."""
        self.store.delete(name)

    def sizes(self, prefix: str) -> dict[str, int]:
        """Return the size of each file directly under a prefix, by its name."""
        return {file.name: file.size for file in self.store.children(prefix)[0]}

    def list(self, prefix: str = "") -> "StoredFiles":
        """Return all files under a prefix at any depth, sorted by name. The prefix is "" or ends with "/"."""
        files, inner = self.store.children(prefix)
        return sorted([*files, *(file for one in inner for file in self.list(one))])


StoredFiles = list[Stored]


class CountedReads:
    """Reads files of a location, and counts the stored bytes that it has passed, for a progress bar."""

    def __init__(self, location: Location) -> None:
        self._location = location
        self._passed = 0
        self._file: BinaryIO | None = None

    def tell(self) -> int:
        """Return the bytes so far."""
        return self._passed + (self._file.tell() if self._file is not None else 0)

    @contextmanager
    def reading(self, name: str) -> Iterator[BinaryIO]:
        """Provide a stream as `Location.reading` does."""
        with self._location.store.open(name) as file:
            self._file = file
            try:
                yield decrypting(file, self._location.keys)
            finally:
                self._file, self._passed = None, self._passed + file.tell()


def open_location(text: str, keys: Keys = ()) -> Location:
    """Return the Location for a directory's path or for s3://BUCKET/PREFIX, without checking that it exists.

    Raises InvalidRequest for an invalid URL, and StartError if the library or the credentials for S3 are missing.
    """
    if not _is_url(text):
        return Location(Directory(text), keys)
    if find_spec("obstore") is None:
        raise StartError("obstore, which S3 needs, is not installed", advice='run `pip install "zkv[backup]"`')
    from zkv.backup.s3 import Bucket

    return Location(Bucket(text), keys)


def locate(text: str, keys: Keys = ()) -> tuple[Location, str]:
    """Split a path or URL into a location and the name of a file in it.

    The name is "" if the text names only a location.
    """
    if is_location(text):
        return open_location(text, keys), ""
    parent, slash, name = text.rpartition("/")
    return open_location(parent + slash, keys), name


def is_location(text: str) -> bool:
    """Return whether the text names a location, and no file.

    That is an existing directory, anything that ends with "/", or a URL of S3 that does not end with ".zkv".
    """
    if _is_url(text):
        return not text.endswith(".zkv") or text.count("/") < 3
    return text.endswith("/") or Path(text).is_dir()


def _is_url(text: str) -> bool:
    scheme = re.match(r"(\w+)://", text)
    if scheme is not None and scheme[1] != "s3":
        raise InvalidRequest(f"zkv has no backups in {scheme[0]}", advice="give a path, or s3://BUCKET/PREFIX/")
    return scheme is not None
