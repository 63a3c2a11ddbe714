"""Reconstructs the rows of all tables at one point, from its full backup and the segments since.

The files are read backwards, from the point's own segment to the full backup. So the first row that is found for a key
is the valid one. If a segment has all rows of a shard, the older files count no more for that shard's range.
"""

import itertools
from bisect import bisect_right
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from typing import BinaryIO, Protocol, cast

from msgspec.structs import replace

from zkv.backup.encryption import WrongKey
from zkv.backup.format import ArchivedRow, Content, Header, LargePart, Rows
from zkv.backup.parts import Head, Reading, head_in, read_backup
from zkv.backup.points.ages import Ages
from zkv.backup.points.segment import Point, read_segment
from zkv.backup.points.timeline import NO_PARENT, PointName
from zkv.core.client.transactions.open_snapshot import ShardPosition
from zkv.core.shard.transactions.records import Participant, united
from zkv.core.shardmap.messages import Partitioner
from zkv.core.shardmap.partitioner import partition_key
from zkv.errors import InvalidRequest
from zkv.ids import TableId


class KeySet(Protocol):
    """The set of keys that newer segments have already decided, so that their older rows are skipped."""

    def __contains__(self, key: bytes, /) -> bool: ...

    def add(self, key: bytes, /) -> None:
        """Remember that a segment has decided this key, so that the key's rows in older files are skipped."""


@contextmanager
def _opened(reading: Reading, name: str) -> Iterator[BinaryIO]:
    """Open a file of a continuous backup, and add the file's name to each InvalidRequest that the block raises.

    A missing file raises InvalidRequest too.
    """
    advice = "restore to a time before it, or after the next full backup"
    try:
        with reading(name) as file:
            yield file
    except FileNotFoundError as error:
        raise InvalidRequest(f"{name} is missing", advice=advice) from error
    except WrongKey as error:
        raise WrongKey(f"{name}: {error.what}", advice=error.advice) from error
    except InvalidRequest as error:
        raise InvalidRequest(f"{name}: {error.what}", advice=advice) from error


def checked_segment(reading: Reading, name: PointName) -> tuple[Point, Header]:
    """Read a whole segment to verify it, and return its point and header. Raises InvalidRequest or OSError."""
    with _opened(reading, name.file) as file:
        point, header, contents = read_segment(file, name)
        for _ in contents:
            pass
    return point, header


def check_base(header: Header, first: Header) -> None:
    """Raise InvalidRequest unless a full backup's `header` equals `first`, that of its log's first segment."""
    if header != first:
        raise InvalidRequest("it is not the full backup with which its log begins")


def read_point(reading: Reading, chain: Sequence[PointName], seen: KeySet) -> tuple[Header, Iterator[Content]]:
    """Return the header and the rows of the point `chain[0]`, as `read_archive` does for a full backup.

    `chain` is the result of `Timeline.chain`, and `seen` must be empty. Each key comes at most once.
    """
    reader = PointReader(reading, chain[0], seen)
    return reader.header, itertools.chain(*map(reader.segment, chain), reader.base())


def head_of(reading: Reading, base: str) -> Head | None:
    """Return the head of a point's full backup, or None if that is a single file."""
    with _opened(reading, base) as file:
        return head_in(file, base)


class PointReader:
    """Yields the valid rows of the point `name`, file by file. Raises InvalidRequest or OSError.

    The caller exhausts `segment` for each point of the chain, the newest first. It then reads `base`, or any parts.
    """

    def __init__(self, reading: Reading, name: PointName, seen: KeySet) -> None:
        self._reading = reading
        self._last = point, self.header = checked_segment(reading, name)  # of the segment that was read last
        self._tables = {
            table: _Table(table, place, self.header.tables[place].partitioner, seen)
            for place, (table, _) in enumerate(point.tables)
        }

    def segment(self, name: PointName) -> Iterator[Content]:
        """Yield the rows of the next segment."""
        with _opened(self._reading, name.file) as file:
            point, header, contents = read_segment(file, name)
            self._last = point, header
            known = [(self._tables[table], shards) for table, shards in point.tables if table in self._tables]
            for table, shards in known:
                table.ages.visit(name, shards)
            yield from _counting(point, contents, self._tables)
        for table, shards in () if name.parent == NO_PARENT else known:  # the full backup has the first one's rows
            table.hide(shards)

    def base(self) -> Iterator[Content]:
        """Yield the rows of the whole full backup."""
        name = self._last[0].name.base
        with _opened(self._reading, name) as file:
            yield from self._of_base(*read_backup(file, name, self._reading))

    def part(self, head: Head, number: int) -> Iterator[Content]:
        """Yield the rows of one part of the full backup."""
        pieces = head.skim_part(number, self._reading, lambda table: True)
        return self._of_base(head.header, cast(Iterator[Content], pieces))

    def _of_base(self, header: Header, contents: Iterator[Content]) -> Iterator[Content]:
        point, first = self._last
        assert point.name.parent == NO_PARENT
        check_base(header, first)
        return _counting(point, contents, self._tables)


class _Table:
    """Filters the rows of one table while the segments are read backwards.

    Only the newest row of each key passes, unless it is a deletion or has expired.
    """

    def __init__(self, table: TableId, place: int, partitioner: Partitioner, seen: KeySet) -> None:
        self.ages = Ages()
        self._id = table
        self._place = place
        self._prefix = table.to_bytes(8, "big")
        self._partitioner = partitioner
        self._seen = seen
        self._hidden: list[Participant] = []
        self._starts: list[bytes] = []
        self._large: ArchivedRow | None = None  # the first part of the present large value, if it counts

    def take(self, content: Content, *, is_last: bool) -> Content | None:
        """Return a piece's rows that are valid at the restored point, with their remaining TTLs, or None if none is.

        The keys of the piece are remembered, so that their rows in older files are skipped, unless `is_last` says that
        no older file follows. The piece must be of the point that `ages` has visited last.
        """
        if isinstance(content, Rows):
            rows = tuple(filter(None, [self._row(row, is_last=is_last) for row in content.rows]))
            return Rows(self._place, rows) if rows else None
        if not content.start:
            self._large = self._row(content.row, is_last=is_last)
        if self._large is None:
            return None
        return LargePart(self._place, replace(content.row, ttl_ms=self._large.ttl_ms), content.start, content.size)

    def hide(self, shards: Sequence[ShardPosition]) -> None:
        """Make `take` skip the rows of older files in the range of each shard that a segment has saved completely.

        `shards` are this table's shards in the segment that has just been read.
        """
        ends = [*[one.start for one in shards[1:]], b""]
        whole = [Participant(self._id, one.start, end) for one, end in zip(shards, ends, strict=True) if one.is_whole]
        if whole:
            self._hidden = united([*self._hidden, *whole])
            self._starts = [one.start for one in self._hidden]

    def _row(self, row: ArchivedRow, *, is_last: bool) -> ArchivedRow | None:
        key = self._prefix + row.key
        if (self._hidden and self._is_hidden(row.key)) or key in self._seen:
            return None
        if not is_last:
            self._seen.add(key)
        if not row.version:
            return None
        if not row.ttl_ms:
            return row
        left_ms = self.ages.of(partition_key(self._partitioner, row.key)).left_of(row.ttl_ms)
        return replace(row, ttl_ms=left_ms) if left_ms > 0 else None

    def _is_hidden(self, user_key: bytes) -> bool:
        key = partition_key(self._partitioner, user_key)
        place = bisect_right(self._starts, key) - 1
        return place >= 0 and (not self._hidden[place].end or key < self._hidden[place].end)


def _counting(point: Point, contents: Iterator[Content], tables: dict[TableId, _Table]) -> Iterator[Content]:
    """Yield the valid rows of one file.

    Each skipped piece is replaced by an empty piece, so that the restore regains control and can renew its leases.
    """
    is_last = point.name.parent == NO_PARENT
    nothing = [Rows(0, ())] if tables else []
    yield from nothing
    for content in contents:
        table = tables.get(point.tables[content.table][0])
        found = None if table is None else table.take(content, is_last=is_last)
        yield from nothing if found is None else [found]
