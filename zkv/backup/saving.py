"""Reads all rows of a snapshot, and writes them as a backup.

Large values pass through in parts, to bound the memory.
"""

from collections.abc import Callable, Iterator, Sequence
from functools import partial
from itertools import groupby
from typing import BinaryIO, NamedTuple

from msgspec.structs import replace

import zkv
from zkv.backup.format import ArchivedRow, ArchiveWriter, Content, Header, LargePart, Rows
from zkv.client.iterators import Prefetch
from zkv.client.runners import run
from zkv.core.client.large_values.reads import read_range
from zkv.core.client.read_views.reading import ViewPages
from zkv.core.client.steps import Steps
from zkv.core.client.transactions.open_snapshot import OpenSnapshot
from zkv.core.client.transactions.snapshot_requests import EntryPage, SnapshotEntry, TableReader
from zkv.core.shard.large_values.messages import LargeValue, StoredValue
from zkv.errors import SnapshotGone, ValueReplaced

HasRoom = Callable[[int], bool]  # for so many further bytes


def write_archive(file: BinaryIO, header: Header, pieces: Iterator[Content], report: Callable[[int], None]) -> int:
    """Write a complete backup, and return its number of rows. After each piece, `report` gets the number so far."""
    writer = ArchiveWriter(file, header)
    for piece in pieces:
        writer.write_piece(piece)
        report(writer.rows)
    writer.close()
    return writer.rows


class UnreadShard(NamedTuple):
    """A shard of a snapshot, with the position from which it is unread. `place` is its table's index in the header."""

    place: int
    table: str
    reader: TableReader


class UnreadValue(NamedTuple):
    """A row of a snapshot whose large value is unread."""

    place: int
    table: str
    entry: SnapshotEntry


Unread = UnreadShard | UnreadValue


def all_unread(snapshot: OpenSnapshot) -> list[Unread]:
    """Return all shards of a snapshot, for a header that has its tables in the same order."""
    return [
        UnreadShard(place, name, TableReader(snapshot, name, number, headers=True))
        for place, (name, (_, pins)) in enumerate(snapshot.tables.items())
        for number in range(len(pins))
    ]


class UnreadRows:
    """Reads rows of an open snapshot. After `pieces` has ended, `unread` has the rest, for any client."""

    def __init__(self, client: zkv.Client, timeout_s: float, unread: Sequence[Unread]) -> None:
        self.unread = list(unread)
        self._client, self._timeout_s = client, timeout_s
        self._fetch = partial(Prefetch[EntryPage], client.ask, timeout_s)

    def pieces(self, has_room: HasRoom = lambda size: True) -> Iterator[Content]:
        """Yield the rows as pieces of a backup, until `has_room` refuses further bytes. Raises ZkvError."""
        given, self.unread = self.unread, []
        yield from self._values([one for one in given if isinstance(one, UnreadValue)], has_room)
        shards = [one for one in given if isinstance(one, UnreadShard)]
        for (place, table), some in groupby(shards, lambda one: (one.place, one.table)):
            pages = ViewPages([one.reader for one in some], self._fetch, None)
            while (pending := pages.next_page(asks=has_room(0) and not self.unread)) is not None:
                page = pages.take(pending.wait().result(), asks=has_room(0) and not self.unread)
                if rows := tuple([archived_row(entry, entry.value) for entry in page if type(entry.value) is bytes]):
                    yield Rows(place, rows)
                large = page if len(rows) < len(page) else ()
                values = [UnreadValue(place, table, entry) for entry in large if type(entry.value) is not bytes]
                yield from self._values(values, has_room)
            self.unread += [UnreadShard(place, table, reader) for reader in pages.waiting]

    def _values(self, values: list[UnreadValue], has_room: HasRoom) -> Iterator[LargePart]:
        for one in values:
            value: StoredValue = one.entry.value
            assert isinstance(value, LargeValue)
            if has_room(value.size):
                yield from self._parts(one, value)
            else:
                self.unread.append(one)

    def _parts(self, one: UnreadValue, value: LargeValue) -> Iterator[LargePart]:
        row = archived_row(one.entry, b"")
        for start in range(0, value.size, value.piece_bytes):
            yield run(self._client.ask, _read_part(one.place, one.table, row, value, start), self._timeout_s)


def read_parts(
    place: int, table: str, row: ArchivedRow, value: LargeValue, write: Callable[[LargePart], object]
) -> Steps[None]:
    """Read a large value of an open snapshot, and pass each part to `write`, with the other fields of `row`."""
    for start in range(0, value.size, value.piece_bytes):
        write((yield from _read_part(place, table, row, value, start)))


def _read_part(place: int, table: str, row: ArchivedRow, value: LargeValue, start: int) -> Steps[LargePart]:
    try:
        piece = yield from read_range(row.key, value, start, start + value.piece_bytes, table=table)
    except ValueReplaced as error:
        raise SnapshotGone("another leader has deleted a large value of this snapshot") from error
    return LargePart(place, replace(row, value=piece), start, value.size)


def archived_row(entry: SnapshotEntry, value: bytes) -> ArchivedRow:
    """Convert an entry of a snapshot into a row of a backup. `value` is its value, or one part of a large value."""
    return ArchivedRow(
        entry.key, value, entry.version, 0 if entry.ttl_s is None else max(1, round(entry.ttl_s * 1_000))
    )
