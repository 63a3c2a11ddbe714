"""Reads the rows of a snapshot as a backup has them. A large value passes through in pieces."""

from collections.abc import Iterator, Sequence

import zkv
from zkv.backup.format import ArchivedRow, ArchivedTable, Content, LargePart, Rows
from zkv.client.large_pieces import pieces_of
from zkv.client.snapshots import Snapshot, pages_with_headers
from zkv.core.client.transactions.snapshot_requests import SnapshotEntry
from zkv.core.shard.large_values.messages import LargeValue, StoredValue
from zkv.errors import SnapshotGone, ValueReplaced


def contents(client: zkv.Client, view: Snapshot, tables: Sequence[ArchivedTable]) -> Iterator[Content]:
    """All rows of the tables. Raises ZkvError."""
    for place, table in enumerate(tables):
        for page in pages_with_headers(view, table.name):
            if rows := tuple([_archived(entry, entry.value) for entry in page if type(entry.value) is bytes]):
                yield Rows(place, rows)
            for entry in page if len(rows) < len(page) else ():
                yield from _parts(client, place, table.name, entry, entry.value)


def _parts(client: zkv.Client, place: int, table: str, entry: SnapshotEntry, value: StoredValue) -> Iterator[LargePart]:
    if not isinstance(value, LargeValue):
        return
    try:
        for number, piece in enumerate(pieces_of(client.ask, table, entry.key, value)):
            yield LargePart(place, _archived(entry, piece), number * value.piece_bytes, value.size)
    except ValueReplaced as error:
        raise SnapshotGone("another leader has deleted a large value of this snapshot") from error


def _archived(entry: SnapshotEntry, value: bytes) -> ArchivedRow:
    return ArchivedRow(
        entry.key, value, entry.version, 0 if entry.ttl_s is None else max(1, round(entry.ttl_s * 1_000))
    )
