"""Finds the points of the continuous backups in a location, verifies their logs, and opens a point for a restore."""

import errno
import sqlite3
from collections.abc import Container, Iterator
from contextlib import closing, contextmanager
from hashlib import blake2b
from typing import Final

from zkv.backup.format import Content, Header
from zkv.backup.interruptions import check_interruption
from zkv.backup.locations import CountedReads, Location
from zkv.backup.names import backup_of_log, parts_prefix
from zkv.backup.parts import read_backup
from zkv.backup.points.merging import check_base, checked_segment, read_point
from zkv.backup.points.timeline import NO_PARENT, PointName, Timeline, shown_time
from zkv.errors import InvalidRequest

_DIGEST_BYTES: Final = 16
_KEYS_IN_MEMORY: Final = 500_000  # about 50 MB


def timeline_of(location: Location, base: str = "", ignored: Container[str] = ()) -> Timeline:
    """List the points in the log of the full backup `base`, or in all logs if `base` is "". Raises OSError.

    Only file names are read. The Timeline also has the points that cannot be restored because a file is missing.
    It lacks the logs of the `ignored` backups.
    """
    return Timeline(sizes_in(location, base, ignored))


def sizes_in(location: Location, base: str, ignored: Container[str] = ()) -> dict[str, int]:
    """Return the size of each file that `timeline_of` lists, by its name."""
    files, prefixes = location.store.children("")
    logs = [prefix for prefix in prefixes if (name := backup_of_log(prefix)) and base in ("", name)]
    logs = [prefix for prefix in logs if backup_of_log(prefix) not in ignored]
    return {file.name: file.size for file in [*files, *[file for log in logs for file in location.list(log)]]}


def verify_log(location: Location, base: str) -> Timeline:
    """Verify each segment in the log of the full backup `base` by reading it, and return the log's Timeline.

    Raises InvalidRequest if a segment is missing or damaged, or if the log belongs to another full backup. Of the full
    backup, only the header is read.
    """
    timeline = timeline_of(location, base)
    if missing := timeline.missing():
        raise InvalidRequest(missing, advice="`zkv backups list` shows which times can be restored")
    for name in timeline.points:
        check_interruption()
        _, first = checked_segment(location.reading, name)
        if name.parent == NO_PARENT:
            with location.reading(base) as file:
                check_base(read_backup(file, base, location.reading)[0], first)
    return timeline


class PointArchive:
    """Presents one point of a continuous backup as an Archive, so that it is restored like a full backup.

    It takes the last point at or before `time_ms`, or the latest point if `time_ms` is None. Raises InvalidRequest if
    no point covers that time, or OSError. The logs of the `ignored` backups do not count. `chain` is that of the
    point, and `sizes` has the size of each file but the parts.
    """

    def __init__(self, location: Location, time_ms: int | None, ignored: Container[str] = ()) -> None:
        self.sizes = sizes = sizes_in(location, "", ignored)
        timeline = Timeline(sizes)
        self.point: PointName = timeline.choose(time_ms)
        self.chain = timeline.chain(self.point)
        self.name = f"{location.address()} at {shown_time(self.point.time_ms)}"
        files = [self.point.file, *[one.file for one in self.chain], self.point.base]  # in the order of `read_point`
        self.size = sum([sizes[name] for name in files]) + sum(location.sizes(parts_prefix(self.point.base)).values())
        self.location = location
        self._reads = CountedReads(location)

    def read(self) -> tuple[Header, Iterator[Content]]:
        """Read the point from its beginning, and return its header and an iterator over its rows."""
        self._reads, seen = CountedReads(self.location), ChangedKeys()
        header, contents = read_point(self._reads.reading, self.chain, seen)
        return header, seen.closed_after(contents)

    def tell(self) -> int:
        """Return how many bytes of the point's files the current read has passed."""
        return self._reads.tell()


class ChangedKeys:
    """A KeySet with bounded memory.

    It keeps digests of the keys, and moves them to a temporary file when they are many.
    """

    def __init__(self) -> None:
        self._recent: set[bytes] = set()
        self._file: sqlite3.Connection | None = None

    def __contains__(self, key: bytes, /) -> bool:
        digest = blake2b(key, digest_size=_DIGEST_BYTES).digest()
        if self._file is None or digest in self._recent:
            return digest in self._recent
        return self._file.execute("SELECT 1 FROM keys WHERE digest = ?", (digest,)).fetchone() is not None

    def add(self, key: bytes, /) -> None:
        """Add a key, and move the digests in memory to the file if they have reached _KEYS_IN_MEMORY."""
        self._recent.add(blake2b(key, digest_size=_DIGEST_BYTES).digest())
        if len(self._recent) < _KEYS_IN_MEMORY:
            return
        if self._file is None:
            self._file = sqlite3.connect("")
            self._file.execute("CREATE TABLE keys (digest BLOB PRIMARY KEY) WITHOUT ROWID")
        with self._file:
            self._file.executemany("INSERT INTO keys VALUES (?)", zip(sorted(self._recent)))
        self._recent.clear()

    def closed_after(self, contents: Iterator[Content]) -> Iterator[Content]:
        """Yield the contents, and delete the temporary file afterwards."""
        with self.failures(), closing(self):
            yield from contents

    @contextmanager
    def failures(self) -> Iterator[None]:
        """Raise a failure of the temporary file in the block as an OSError."""
        try:
            yield
        except sqlite3.Error as error:
            raise OSError(errno.EIO, str(error), "the list of changed keys in TMPDIR") from error

    def close(self) -> None:
        """Delete the temporary file, if there is one."""
        if self._file is not None:
            self._file.close()
