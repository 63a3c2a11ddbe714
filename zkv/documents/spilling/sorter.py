"""A stable sort in bounded memory: sorted runs go to a temporary file, and are merged at the end."""

import heapq
import sys
from bisect import bisect_left
from collections.abc import Callable, Iterable, Iterator
from itertools import islice
from typing import Any, Final

from zkv.documents import limits
from zkv.documents.errors import Code, DocumentError
from zkv.documents.meter import Hold, each, ordered, tick
from zkv.documents.scalars.sizes import OBJECT_BYTES, Size, size_of
from zkv.documents.spilling.temporary_files import Disk, Place, SpillFile
from zkv.limits import WORK_BYTES_MAX

Entry = tuple[Any, int, Any, int, int]  # key, a number that no other entry has, item, bytes in memory, bytes as BSON

_SPARE: Final = 64  # items above `most`, so that few sorts are needed
_SEARCHED_PARTS: Final = 3  # each search reads a chunk, so these are smaller
_ENTRY_BYTES: Final = 2 * OBJECT_BYTES  # of an entry and its key


def measured(value: Any) -> Size:
    """Return the size of a value. Counting stops once it exceeds what any operation may keep in memory."""
    return size_of(value, most_in_memory=WORK_BYTES_MAX)


class Run:
    """A sorted sequence of entries in a temporary file, which is read one chunk at a time.

    `chunk_bytes` is the memory that the largest chunk needs. With `is_searched`, the last key of each chunk stays in
    memory, so that `find` can do a binary search.
    """

    def __init__(self, file: SpillFile, entries: Iterable[Entry], *, is_searched: bool = False) -> None:
        self.chunk_bytes = 0
        self._file = file
        self._places: list[Place] = []
        self._last_keys: list[Any] = []
        self._hold = Hold()
        for chunk, size in _chunks(entries, limits.SPILL_CHUNK_BYTES // (_SEARCHED_PARTS if is_searched else 1)):
            self._places.append(file.write(chunk))
            self.chunk_bytes = max(self.chunk_bytes, size)
            self._hold.add(OBJECT_BYTES + (chunk[-1][3] if is_searched else 0))
            if is_searched:
                self._last_keys.append(chunk[-1][0])

    def __iter__(self) -> Iterator[Entry]:
        held = Hold(self.chunk_bytes)
        for place in self._places:
            yield from self._file.read(place)
        held.add(-held.size)

    def find(self, key: Any) -> Iterator[Any]:
        """Yield the items with this key, in the order in which they were added. The run must have `is_searched`."""
        for number in range(bisect_left(self._last_keys, key), len(self._places)):
            yield from [entry[2] for entry in self._file.read(self._places[number]) if entry[0] == key]
            if self._last_keys[number] != key:
                return


def _chunks(entries: Iterable[Entry], chunk_bytes: int) -> Iterator[tuple[list[Entry], int]]:
    chunk: list[Entry] = []
    size = 0
    for entry in entries:
        chunk.append(entry)
        size += entry[3]
        if size >= chunk_bytes:
            yield chunk, size
            chunk, size = [], 0
    if chunk:
        yield chunk, size


class Sorter[T]:
    """Collects items with `add`, and then yields them once in the order of their keys. Equal keys keep their order.

    Items stay in memory up to SPILL_BYTES, and are then written to the `disk` as a sorted run. Without a disk, `add`
    raises DocumentError with the text `refusal` above STAGE_BYTES_MAX. If `most` is set, only that many of the first
    items are needed, and others are dropped early. `count` is the number of all items that were added.
    """

    def __init__(
        self, disk: Disk | None, refusal: str, most: int | None = None, measure: Callable[[T], Size] = measured
    ) -> None:
        self.count = 0
        self.bound: Any = None  # enough items have at most this key, so only smaller ones are kept
        self._disk = disk
        self._refusal = refusal
        self._most = None if most is None else min(most, sys.maxsize)
        self._measure = measure
        self._entries: list[Entry] = []
        self._encoded = 0
        self._hold = Hold()
        self._file: SpillFile | None = None
        self._runs: list[Run] = []

    def add(self, key: Any, item: T) -> None:
        """Add an item with its sort key. If memory is full, spill to the disk, or without one raise DocumentError.

        An item that cannot be among the first `most` is only counted.
        """
        self.count += 1
        if self.bound is not None and not key < self.bound:
            return
        size = self._measure(item)
        self._hold.add(size.in_memory + _ENTRY_BYTES)
        self._encoded += size.encoded
        self._entries.append((key, self.count, item, size.in_memory + _ENTRY_BYTES, size.encoded))
        if self._used > 1:
            self._make_room()
        elif self._most is not None and len(self._entries) > 2 * self._most + _SPARE:
            self._trim()

    def items(self) -> Iterator[T]:
        """Yield the items in the order of their keys, at most `most`. This works only once, since it frees them."""
        for entry in islice(self._sorted(), self._most):
            tick()
            yield entry[2]
        self._clear()

    def searchable(self) -> Run:
        """Write all items into one Run that can be searched by key, and return it.

        Call this instead of `items`. The sorter must have a disk.
        """
        assert self._disk is not None
        run = Run(SpillFile(self._disk), self._sorted(), is_searched=True)
        self._clear()
        return run

    @property
    def _used(self) -> float:
        """The fraction of the permitted memory that the entries use. It is above 1 if they exceed the limit."""
        return self._encoded / limits.STAGE_BYTES_MAX if self._disk is None else self._hold.size / limits.SPILL_BYTES

    def _make_room(self) -> None:
        if self._most is not None:
            self._trim()
        if self._used < 0.9:  # with less room, each item would cause a sort
            return
        if self._disk is None:
            raise DocumentError(self._refusal, Code.QueryExceededMemoryLimitNoDiskUseAllowed)
        self._spill(self._disk)

    def _trim(self) -> None:
        self._entries = kept = ordered(self._entries)[: self._most]
        if kept and len(kept) == self._most:
            self.bound = kept[-1][0]
        self._hold.add(sum([entry[3] for entry in each(kept)]) - self._hold.size)
        self._encoded = sum([entry[4] for entry in each(kept)])

    def _spill(self, disk: Disk) -> None:
        self._file = self._file or SpillFile(disk)
        self._runs.append(Run(self._file, ordered(self._entries)))
        self._clear()

    def _clear(self) -> None:
        self._entries, self._encoded = [], 0
        self._hold.add(-self._hold.size)

    def _sorted(self) -> Iterable[Entry]:
        if self._disk is None or not self._runs:
            return ordered(self._entries)
        self._spill(self._disk)
        groups, self._runs, self._file = _groups(self._runs), [], None
        while len(groups) > 1:
            file = SpillFile(self._disk)
            groups = _groups([Run(file, heapq.merge(*runs)) for runs in groups])
        return heapq.merge(*groups[0])


def _groups(runs: list[Run]) -> list[list[Run]]:
    """Divide the runs into sets that can be merged in one pass: one chunk of each run must fit into memory."""
    groups: list[list[Run]] = [[]]
    size = 0
    for run in runs:
        size += run.chunk_bytes
        if size > limits.SPILL_BYTES and len(groups[-1]) > 1:
            groups.append([])
            size = run.chunk_bytes
        groups[-1].append(run)
    return groups
