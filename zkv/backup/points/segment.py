"""The file format of a segment, which has the changes of one point of a continuous backup.

A segment has a preface with MAGIC and a Point, and then a whole file of `zkv.backup.format`. That file has each changed
row once, and marks a deleted row by the version 0. The first segment of a log has no rows, because the full backup has
them.
"""

from collections.abc import Iterator
from typing import BinaryIO, Final

from zkv.backup.format import ArchivedRow, ArchiveWriter, Content, Header, read_archive, read_preface, write_preface
from zkv.backup.points.timeline import PointName
from zkv.core.client.transactions.open_snapshot import ShardPosition
from zkv.core.message import Message
from zkv.errors import InvalidRequest
from zkv.ids import TableId

MAGIC: Final = b"zkv point 2\n"
_MAGIC_1: Final = b"zkv point 1\n"  # begins a point whose positions have no clocks


class Point(Message, frozen=True, gc=False):
    """The description of a point, with all that is needed to take the next one.

    `tables` has the id and the shard positions of each table, in the order of the header. The shards keep their later
    changes for `keep_ms`. `base_ms` is the time of the full backup with which the log begins.
    """

    name: PointName
    cluster: int
    base_ms: int
    keep_ms: int
    tables: tuple[tuple[TableId, tuple[ShardPosition, ...]], ...]


def deleted_row(key: bytes) -> ArchivedRow:
    """Return the row by which a segment records that this key was deleted. It has the version 0 and no value."""
    return ArchivedRow(key, b"", 0, 0)


def begin_segment(file: BinaryIO, point: Point, header: Header) -> ArchiveWriter:
    """Write the beginning of a segment, and return the writer for its rows."""
    write_preface(file, MAGIC, point)
    return ArchiveWriter(file, header)


def read_segment(file: BinaryIO, name: PointName) -> tuple[Point, Header, Iterator[Content]]:
    """Return the point, the header and the rows of a segment.

    Raises InvalidRequest if the file is damaged, or if it has another segment than its `name` says.
    """
    point = read_preface(file, Point) if file.read(len(MAGIC)) in (MAGIC, _MAGIC_1) else None
    if point is None:
        raise InvalidRequest("the segment is damaged, or of another format version")
    header, contents = read_archive(file)
    if point.name != name or len(point.tables) != len(header.tables):
        raise InvalidRequest(f"the file has another segment, {point.name.file}")
    return point, header, contents
