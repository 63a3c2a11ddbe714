"""Backups without a cluster."""

import io
import random
from collections.abc import Sequence

from zkv.backup.encryption import Keys, encrypting
from zkv.backup.format import ArchivedRow, ArchivedTable, Content, Header, Rows
from zkv.backup.locations import Location
from zkv.backup.names import parts_prefix
from zkv.backup.parts import Head, Part, begin_part, part_name, write_head
from zkv.backup.points.segment import Point, begin_segment
from zkv.backup.points.timeline import PointName
from zkv.backup.saving import write_archive
from zkv.core.client.transactions.open_snapshot import ShardPosition
from zkv.core.shardmap.messages import Partitioner
from zkv.ids import TableId

KEY, OTHER_KEY = bytes(range(32)), bytes(32)
CREATED_S = 1_800_000_000
TABLES = tuple(ArchivedTable(name, Partitioner.HASH, 0, b"", 1, ()) for name in ("default", "orders"))


def first_segment(name: PointName) -> bytes:
    """The segment with which the log of the backup `saved()` begins."""
    file = io.BytesIO()
    point = Point(name, 1, name.time_ms, 0, tuple((TableId(table), (ShardPosition(b"", 1, True),)) for table in (1, 2)))
    begin_segment(file, point, Header(CREATED_S, 1, TABLES)).close()
    return file.getvalue()


def saved(keys: Keys = (), *, value_bytes: int = 20) -> bytes:
    """A backup of two tables with two rows each."""
    rows = [ArchivedRow(b"%d" % number, random.Random(number).randbytes(value_bytes), 1, 0) for number in range(4)]
    file = io.BytesIO()
    with encrypting(file, keys) as stream:
        pieces = (Rows(number % 2, (row,)) for number, row in enumerate(rows))
        write_archive(stream, Header(CREATED_S, 1, TABLES), pieces, lambda rows: None)
    return file.getvalue()


def save_in_parts(
    location: Location,
    name: str,
    run: str = "0a",
    header: Header | None = None,
    parts: Sequence[Sequence[Content]] = (),
) -> list[str]:
    """Store a backup of these parts, or else of three of equal size with one row each. Returns their files."""
    header, sizes = header or Header(CREATED_S, 1, TABLES), dict[str, int]()
    for number, pieces in enumerate(
        parts or [[Rows(0, (ArchivedRow(key, b"v", 1, 0),))] for key in (b"0", b"1", b"2")]
    ):
        with location.writing(parts_prefix(name) + part_name(run, number), sizes) as file:
            begin_part(file, part_name(run, number))
            write_archive(file, header, iter(pieces), lambda rows: None)
    listed = tuple(Part(file.rpartition("/")[2], size) for file, size in sizes.items())
    with location.writing(name) as file:
        write_head(file, Head(name, header, listed))
    return list(sizes)
