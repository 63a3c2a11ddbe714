"""Divides a point into shares: groups of its segments, the newest first, and then each part of its full backup.

The segments decide which older rows count. So a process reads all earlier shares of segments before a later share, also
those that it does not write.
"""

from collections.abc import Iterator
from contextlib import AbstractContextManager
from typing import BinaryIO, Final

from zkv.backup.format import Content, NeedsRows
from zkv.backup.interruptions import check_interruption
from zkv.backup.locations import CountedReads
from zkv.backup.points.merging import PointReader, checked_segment, head_of
from zkv.backup.points.stored import ChangedKeys, PointArchive
from zkv.backup.points.timeline import PointName

_REPEATED_MAX: Final = 4  # by default, the repeated reads of segments add at most one part in so many


class PointShares:
    """The `Shares` of a point. A group of segments has about `group_bytes`. Raises InvalidRequest or OSError."""

    def __init__(self, archive: PointArchive, group_bytes: int) -> None:
        self._location, self._chain = archive.location, archive.chain
        self.header = checked_segment(self._location.reading, archive.point)[1]
        self.identity = archive.point.id
        self.sizes: list[int] = []
        self._groups: list[list[PointName]] = []
        for name in self._chain:
            if not self.sizes or self.sizes[-1] >= group_bytes:
                self.sizes.append(0)
                self._groups.append([])
            self.sizes[-1] += archive.sizes[name.file]
            self._groups[-1].append(name)
        self.useful_processes = 1 + archive.size // (_REPEATED_MAX * sum(self.sizes))
        self._head = head_of(self._location.reading, archive.point.base)
        self.sizes += [archive.sizes[archive.point.base]] if self._head is None else self._head.sizes.values()
        self.is_large = self._head is not None or len(self._groups) > 1
        self._reads = CountedReads(self._location)
        self._open: tuple[PointReader, ChangedKeys] | None = None
        self._passed = 0  # groups, by the open reader

    def skim(self, number: int, needs_rows: NeedsRows) -> Iterator[Content]:
        del needs_rows  # each row is compared with the changed keys
        if self._passed > number:
            self.close()
        if self._open is None:
            seen = ChangedKeys()
            self._open = PointReader(self._reading, self._chain[0], seen), seen
        reader, seen = self._open
        with seen.failures():
            while self._passed < min(number, len(self._groups)):
                for _ in self._next_group(reader):
                    check_interruption()
            self._reads = CountedReads(self._location)
            if number < len(self._groups):
                yield from self._next_group(reader)
            elif self._head is None:
                yield from reader.base()
            else:
                yield from reader.part(self._head, number - len(self._groups))

    def tell(self) -> int:
        return self._reads.tell()

    def close(self) -> None:
        if self._open is not None:
            self._open[1].close()
        self._open, self._passed, self._reads = None, 0, CountedReads(self._location)

    def _next_group(self, reader: PointReader) -> Iterator[Content]:
        self._passed += 1
        for name in self._groups[self._passed - 1]:
            yield from reader.segment(name)

    def _reading(self, name: str) -> AbstractContextManager[BinaryIO]:
        return self._reads.reading(name)
