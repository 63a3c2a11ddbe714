"""Values in a temporary file. The environment provides the file: on a disk, or in memory in a simulation."""

import pickle
from collections.abc import Callable
from contextlib import suppress
from typing import Any, Protocol

from zkv.documents import limits
from zkv.documents.errors import Code, DocumentError
from zkv.documents.meter import tick

Place = tuple[int, int]  # of a value: its offset and its bytes


class File(Protocol):
    """A file without a name, which only this process can use. Its methods raise OSError."""

    def seek(self, offset: int, /) -> int:
        """Move the position for the next read or write to `offset` bytes from the start."""

    def write(self, content: bytes, /) -> int:
        """Write some of the bytes, and return their number."""

    def read(self, size: int, /) -> bytes:
        """Read `size` bytes from the current position."""

    def close(self) -> None:
        """Delete the file."""


Disk = Callable[[], File]  # creates a file


class SpillFile:
    """An append-only temporary file of values, which is deleted with this object. Its methods raise DocumentError.

    The format is `pickle`, because BSON cannot hold sort keys or missing values. That is safe because no other process
    writes the file.
    """

    _file: File | None = None

    def __init__(self, disk: Disk) -> None:
        self._size = 0
        try:
            self._file = disk()
        except OSError as error:
            raise _failure(error) from None

    def write(self, value: object) -> Place:
        """Append a value, and return its offset and size for `read`. It fails above SPILL_FILE_BYTES_MAX."""
        assert self._file is not None
        tick()
        content = pickle.dumps(value, pickle.HIGHEST_PROTOCOL)
        place = self._size, len(content)
        if self._size + len(content) > limits.SPILL_FILE_BYTES_MAX:
            what = f"the query needs a temporary file of more than {limits.SPILL_FILE_BYTES_MAX} bytes"
            raise DocumentError(f"{what} (SPILL_FILE_BYTES_MAX); select fewer documents or fields", Code.OutOfDiskSpace)
        try:
            self._file.seek(self._size)
            while content:
                content = content[self._file.write(content) :]
        except OSError as error:
            raise _failure(error) from None
        self._size += place[1]
        return place

    def read(self, place: Place) -> Any:
        """Read the value that `write` has stored at this place, and return it as a new object."""
        assert self._file is not None
        tick()
        try:
            self._file.seek(place[0])
            return pickle.loads(self._file.read(place[1]))
        except OSError as error:
            raise _failure(error) from None

    def close(self) -> None:
        """Delete the file now. No other method may follow."""
        file, self._file = self._file, None
        if file is not None:
            with suppress(OSError):
                file.close()

    def __del__(self) -> None:
        self.close()


def _failure(error: OSError) -> DocumentError:
    what = f"the query cannot use a temporary file: {error.strerror or error}"
    advice = "free space in the temporary directory (TMPDIR) of the process that runs it, or create an index"
    return DocumentError(f"{what}; {advice}", Code.OutOfDiskSpace)
