"""Creates, opens and appends to one segment file of the log."""

from pathlib import Path

from zkv.storage import segment_format
from zkv.storage.disk import Disk
from zkv.storage.errors import DiskFull
from zkv.storage.segment_format import END_MARK, END_MARK_BYTES, HEADER_BYTES, SegmentHeader

ZERO_AHEAD_BYTES = 1024 * 1024
_LARGE_RECORD_BYTES = 64 * 1024  # for such records, writing each byte twice costs more than the zeros save
SUFFIX = ".log"
UNFINISHED_SUFFIX = ".new"


def segment_path(directory: Path, number: int) -> Path:
    """The path of segment `number`."""
    return directory / f"{number:012d}{SUFFIX}"


def add_room_for_end_marks(disk: Disk, directory: Path) -> None:
    """Lengthen each segment by zeros. Without an end mark, a record can end at the last byte of its file."""
    for path in disk.files(directory, SUFFIX):
        file = disk.open(path)
        try:
            disk.allocate(file, disk.size(path) + END_MARK_BYTES)
            disk.flush(file)
        finally:
            disk.close(file)


class SegmentFile:
    """The segment that is being written.

    Bytes from `end` to `size` read as zeros. Up to `_filled`, zeros were written explicitly.
    """

    def __init__(self, disk: Disk, path: Path, header: SegmentHeader, *, file: int, size: int, end: int) -> None:
        self.path = path
        self.header = header
        self.size = size
        self.end = end
        self.position = header.position_of(end)  # in the log, of the next record
        self._disk = disk
        self._file = file
        self._filled = end

    @classmethod
    def make(cls, disk: Disk, directory: Path, header: SegmentHeader, payload: bytes, size: int) -> "SegmentFile":
        """Create a segment with its first record. Returns when it is on disk.

        The file has `size` bytes, or more if the record is larger. Raises DiskFull, after which no file is left, or
        FlushFailed.
        """
        path = segment_path(directory, header.number)
        temporary = path.with_suffix(UNFINISHED_SUFFIX)
        size = max(size, HEADER_BYTES + segment_format.room_for(payload))
        file = disk.create(temporary)
        segment = cls(disk, path, header, file=file, size=size, end=0)
        try:
            disk.allocate(file, size)
            segment._write([header.encode(), segment_format.prefix(payload, header.base, header.salt), payload])
            disk.rename(temporary, path)
        except DiskFull:
            disk.close(file)
            disk.delete(temporary)
            raise
        disk.sync_directory(directory)
        return segment

    @classmethod
    def reopen(cls, disk: Disk, path: Path, header: SegmentHeader, *, end: int, torn: int) -> "SegmentFile":
        """Open a segment with records up to `end`, overwrite a torn tail with zeros, and flush the file.

        Raises DiskFull, StorageError, FlushFailed.
        """
        file, size = disk.open(path), disk.size(path)
        if torn:
            disk.zero(file, end, end + torn)  # after a truncation, a power cut could leave a shortened file
        disk.flush(file)  # after kill -9, records may exist only in the page cache (rule 3)
        return cls(disk, path, header, file=file, size=size, end=end)

    def has_room(self, payload: bytes) -> bool:
        """Whether a record with this payload fits."""
        return self.end + segment_format.room_for(payload) <= self.size

    def append(self, payload: bytes) -> None:
        """Append one record and flush it. The caller has checked `has_room`.

        Raises FlushFailed, or DiskFull, after which the same call may be retried.
        """
        self._write([segment_format.prefix(payload, self.position, self.header.salt), payload])

    def write_end_mark(self) -> None:
        """Record that the next segment exists, whose name must be durable already. Raises as `append`."""
        prefix = segment_format.prefix(END_MARK, self.position, self.header.salt)
        self._disk.write(self._file, [prefix, END_MARK], self.end)
        self._disk.flush(self._file)

    def close(self) -> None:
        """Close the file."""
        self._disk.close(self._file)

    def _write(self, parts: list[bytes]) -> None:
        end = self.end + sum(map(len, parts))
        if end > self._filled and end - self.end < _LARGE_RECORD_BYTES:
            ahead = min(end + ZERO_AHEAD_BYTES, self.size)
            self._disk.zero(self._file, end, ahead)
            self._filled = ahead
        self._disk.write(self._file, parts, self.end)
        self._disk.flush(self._file)
        self.position += end - self.end
        self.end = end
