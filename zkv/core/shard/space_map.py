"""The spaces that hold a replica's rows, each for a part of the shard's range (rule 20).

Most replicas have one space. A merge leaves the rows of both shards in place, so it adds a space. A split divides the
map at a key. A deleted range gets an empty space.

Two replicas may share a space, but never a part of the range.
"""

from bisect import bisect_right
from collections.abc import Callable, Iterator
from typing import Final

from zkv import limits
from zkv.core.shard.key_layout import KvReader, WriteBatch, row_key, row_range

SLICE_BYTES: Final = 256 * 1024  # rows read in one turn; a single row may be larger
_READ_KEYS: Final = 8  # number of rows read before their size is checked
More = tuple[tuple[bytes, int], ...]  # (first partition key, space) of each further space, in key order
Discard = Callable[[WriteBatch, list[tuple[bytes, bytes]]], int]  # see `MultiRaft.discard`


class SpaceMap:
    """Maps the partition keys of one replica to keys of the engine. Immutable.

    A space is a numbered prefix in the engine. `space` holds the start of the shard's range, and `more` the rest.
    """

    __slots__ = ("_first", "_prefixes", "_starts", "more", "space")

    def __init__(self, space: int, more: More = ()) -> None:
        self.space = space
        self.more = more
        self._first = row_key(space, b"")
        self._starts = [start for start, _ in more]
        self._prefixes = [self._first, *(row_key(other, b"") for _, other in more)]

    def row_key(self, partition_key: bytes) -> bytes:
        """The engine key of the row with this partition key."""
        if not self._starts:
            return self._first + partition_key
        return self._prefixes[bisect_right(self._starts, partition_key)] + partition_key

    def row_keys(self, partition_keys: list[bytes]) -> list[bytes]:
        """Return the engine key of each of these partition keys."""
        first = self._first
        return (
            [self.row_key(key) for key in partition_keys] if self._starts else [first + key for key in partition_keys]
        )

    def ranges(self, start: bytes, end: bytes) -> list[tuple[bytes, bytes]]:
        """[start, end) of the engine keys for a range of partition keys, in order. An `end` of b"" means no end.

        The result has at least one range, which may be empty.
        """
        if end and end <= start:
            return [row_range(self.space, start, start)]
        place = bisect_right(self._starts, start)
        space = self.more[place - 1][1] if place else self.space
        found: list[tuple[bytes, bytes]] = []
        for border, following in self.more[place:]:
            if end and end <= border:
                break
            found.append(row_range(space, start, border))
            start, space = border, following
        return [*found, row_range(space, start, end)]

    def split(self, at: bytes) -> tuple["SpaceMap", "SpaceMap"]:
        """The maps for the keys below `at`, and for the rest."""
        place = bisect_right(self._starts, at)
        left = tuple(entry for entry in self.more[:place] if entry[0] < at)
        space = self.more[place - 1][1] if place else self.space
        return SpaceMap(self.space, left), SpaceMap(space, self.more[place:])

    def extended(self, at: bytes, space: int) -> "SpaceMap":
        """This map with `space` added for the keys from `at` on, which is the current end of the range."""
        return SpaceMap(self.space, (*self.more, (at, space)))

    def replaced(self, start: bytes, end: bytes, space: int) -> "SpaceMap":
        """This map with `space` for the keys [start, end). An `end` of b"" means all further keys of the shard."""
        left, right = self.split(start)[0].extended(start, space), self.split(end)[1]
        return SpaceMap(self.space, (*left.more, (end, right.space), *right.more)) if end else left


def scan(rows: KvReader, ranges: list[tuple[bytes, bytes]], *, reverse: bool = False) -> Iterator[tuple[bytes, bytes]]:
    """The rows of these ranges, in order or in reverse. Each range is read as it is when the iteration reaches it."""
    if len(ranges) == 1:
        return rows.scan(*ranges[0], reverse=reverse)
    return _scan_each(rows, ranges, reverse=reverse)


def _scan_each(rows: KvReader, ranges: list[tuple[bytes, bytes]], *, reverse: bool) -> Iterator[tuple[bytes, bytes]]:
    for start, end in reversed(ranges) if reverse else ranges:
        yield from rows.scan(start, end, reverse=reverse)


def read_slice(rows: Iterator[tuple[bytes, bytes]], most: int) -> tuple[list[tuple[bytes, bytes]], bool]:
    """The next rows of a scan, at most `most` and about SLICE_BYTES. Also returns whether there may be more."""
    seen: list[tuple[bytes, bytes]] = []
    size = 0
    for row in rows:
        seen.append(row)
        size += len(row[1])
        if size >= SLICE_BYTES or len(seen) >= most:
            return seen, True
    return seen, False


def read_rows(rows: KvReader, keys: list[bytes]) -> list[bytes | None]:
    """Return the row under each engine key, or None for a missing row.

    The list ends early once the rows exceed limits.BATCH_BYTES_MAX, which is too large for a reply.
    """
    get = rows.get
    if len(keys) <= _READ_KEYS:
        return [get(key) for key in keys]
    found: list[bytes | None] = []
    size = 0
    for first in range(0, len(keys), _READ_KEYS):
        some = [get(key) for key in keys[first : first + _READ_KEYS]]
        found += some
        size += sum(map(len, filter(None, some)))
        if size > limits.BATCH_BYTES_MAX:
            break
    return found
