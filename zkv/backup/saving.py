"""Reads all rows of a snapshot, and writes them as a backup.

Large values pass through in parts, to bound the memory.
"""

from collections.abc import Callable, Iterator, Sequence
from typing import BinaryIO

from msgspec.structs import replace

import zkv
from zkv.backup.format import ArchivedRow, ArchivedTable, ArchiveWriter, Content, Header, LargePart, Rows
from zkv.client.large_pieces import pieces_of
from zkv.client.transactions.snapshots import Snapshot, pages_with_headers
from zkv.core.client.large_values.reads import read_range
from zkv.core.client.steps import Steps
from zkv.core.client.transactions.snapshot_requests import SnapshotEntry
from zkv.core.shard.large_values.messages import LargeValue, StoredValue
from zkv.errors import SnapshotGone, ValueReplaced


def write_archive(file: BinaryIO, header: Header, pieces: Iterator[Content], report: Callable[[int], None]) -> int:
    """Write a complete backup, and return its number of rows. After each piece, `report` gets the number so far."""
    writer = ArchiveWriter(file, header)
    for piece in pieces:
        writer.write_piece(piece)
        report(writer.rows)
    writer.close()
    return writer.rows


def contents(client: zkv.Client, snapshot: Snapshot, tables: Sequence[ArchivedTable]) -> Iterator[Content]:
    """Yield all rows that the snapshot has in these tables, as the pieces of a backup. Raises ZkvError."""
    for place, table in enumerate(tables):
        for page in pages_with_headers(snapshot, table.name):
            if rows := tuple([archived_row(entry, entry.value) for entry in page if type(entry.value) is bytes]):
                yield Rows(place, rows)
            for entry in page if len(rows) < len(page) else ():
                yield from _parts(client, place, table.name, entry, entry.value)


def _parts(client: zkv.Client, place: int, table: str, entry: SnapshotEntry, value: StoredValue) -> Iterator[LargePart]:
    if not isinstance(value, LargeValue):
        return
    try:
        for number, piece in enumerate(pieces_of(client.ask, table, entry.key, value)):
            yield LargePart(place, archived_row(entry, piece), number * value.piece_bytes, value.size)
    except ValueReplaced as error:
        raise SnapshotGone("another leader has deleted a large value of this snapshot") from error


def read_parts(
    place: int, table: str, row: ArchivedRow, value: LargeValue, write: Callable[[LargePart], object]
) -> Steps[None]:
    """Read a large value of an open snapshot, and pass each part to `write`, with the other fields of `row`."""
    for start in range(0, value.size, value.piece_bytes):
        try:
            piece = yield from read_range(row.key, value, start, start + value.piece_bytes, table=table)
        except ValueReplaced as error:
            raise SnapshotGone("another leader has deleted a large value of this snapshot") from error
        write(LargePart(place, replace(row, value=piece), start, value.size))


def archived_row(entry: SnapshotEntry, value: bytes) -> ArchivedRow:
    """Convert an entry of a snapshot into a row of a backup. `value` is its value, or one part of a large value."""
    return ArchivedRow(
        entry.key, value, entry.version, 0 if entry.ttl_s is None else max(1, round(entry.ttl_s * 1_000))
    )
