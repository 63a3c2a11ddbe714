"""Backups without a cluster."""

import io
import random

from zkv.backup.encryption import Keys, encrypting
from zkv.backup.format import ArchivedRow, ArchivedTable, Header, Rows
from zkv.backup.points.segment import Point, begin_segment
from zkv.backup.points.timeline import PointName
from zkv.backup.saving import write_archive
from zkv.core.shardmap.messages import Partitioner
from zkv.ids import TableId

KEY, OTHER_KEY = bytes(range(32)), bytes(32)
CREATED_S = 1_800_000_000
TABLES = tuple(ArchivedTable(name, Partitioner.HASH, 0, b"", 1, ()) for name in ("default", "orders"))


def first_segment(name: PointName) -> bytes:
    """The segment with which the log of the backup `saved()` begins."""
    file = io.BytesIO()
    point = Point(name, 1, name.time_ms, 0, ((TableId(1), ()), (TableId(2), ())))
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
