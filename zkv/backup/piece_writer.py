"""Writes the pieces of a backup, and holds back the rows that must follow others (rule 122).

A restore writes in four steps, each only after all rows of the one before are acknowledged:

1. the early rows, in any order and by any process
2. the rows of large documents, which need their pieces, and the owner rows of late Redis pages
3. the late Redis pages, in any order and by any process (see `page_order`)
4. the catalogue of documents
"""

import math
import time
from collections import Counter
from collections.abc import Mapping, Sequence
from typing import Final

from msgspec import Struct, field

from zkv.backup import gateway_reports
from zkv.backup.ageing import Ageing
from zkv.backup.cached_results import ResultDigests
from zkv.backup.format import ArchivedRow, ArchivedTable, Content, LargePart, Rows, rows_in
from zkv.backup.page_order import PageOrder
from zkv.backup.queues import QueueChanges
from zkv.backup.row_writer import RowWriter
from zkv.documents.store.layout.keys import TABLE as DOCUMENTS
from zkv.documents.store.operations.restores import SavedRow, follows_pieces, is_restored_last

_ROWS_AT_A_TIME: Final = 100


class Written(Struct, array_like=True):
    """What remains of some pieces after their write: the rows that are held back, with their saved TTLs.

    `rows` counts all rows of the pieces, and `ended` those whose TTL had ended. `second` has the rows of step 2 by
    table. `results` has the digests of the cached results that were written into a serving table. `samples` has, by
    table, the written row that lasts longest: the time until which it surely exists, and its key.
    `left_out` is that of RowWriter.
    """

    rows: int = 0
    ended: int = 0
    has_late: bool = False
    second: dict[str, list[ArchivedRow]] = field(default_factory=dict)
    catalogue: list[ArchivedRow] = field(default_factory=list)
    results: set[bytes] = field(default_factory=set)
    samples: dict[str, tuple[float, bytes]] = field(default_factory=dict)
    left_out: dict[str, int] = field(default_factory=dict)

    def merge(self, other: "Written") -> None:
        """Add what remains of other pieces."""
        self.rows += other.rows
        self.ended += other.ended
        self.has_late |= other.has_late
        self.results |= other.results
        self.catalogue += other.catalogue
        self.left_out = Counter(self.left_out) + Counter(other.left_out)
        for table, rows in other.second.items():
            self.hold(table, rows)

    def hold(self, table: str, rows: list[ArchivedRow]) -> None:
        """Keep these rows for step 2."""
        if rows:
            self.second.setdefault(table, []).extend(rows)


class PieceWriter:
    """Passes the pieces of one read of a backup, or of one share, to `writer`. Each read needs a new instance."""

    def __init__(self, writer: RowWriter, queues: QueueChanges, ageing: Ageing, written: Written) -> None:
        self._writer, self._queues, self._ageing, self._written = writer, queues, ageing, written
        self._order = PageOrder()
        self._digests = ResultDigests(written.results)

    def write_early(self, table: ArchivedTable, piece: Content) -> None:
        """Write the rows of step 1, and hold back those of the steps 2 and 4."""
        early = self._order.split(table.name, piece)[0]
        self._written.rows += rows_in(piece)
        self._written.has_late |= self._order.has_late
        self._written.hold(table.name, self._order.owners.pop(table.name, []))
        if table.name == DOCUMENTS and isinstance(early, Rows):
            last = [row for row in early.rows if table.delimiter and is_restored_last(table.name, row.key)]
            large = [row for row in early.rows if follows_pieces(table.name, row.key, row.value)]
            self._written.catalogue += last
            self._written.hold(table.name, large)
            if held := {row.key for row in last + large}:
                early = Rows(early.table, tuple([row for row in early.rows if row.key not in held]))
        self.write(table, early)

    def write_second(self, tables: Mapping[str, ArchivedTable]) -> None:
        """Wait until step 1 is complete, and then complete step 2. Raises ZkvError."""
        self._writer.finish()
        for name, rows in self._written.second.items():
            write_all(self._writer, name, self._aged_rows(tables[name], rows))

    def write_late(self, table: ArchivedTable, piece: Content) -> None:
        """Write the rows of step 3."""
        self.write(table, self._order.split(table.name, piece)[1])
        self._order.owners.clear()

    def catalogue(self, tables: Mapping[str, ArchivedTable]) -> list[SavedRow]:
        """Return the rows of step 4."""
        rows = self._aged_rows(tables[DOCUMENTS], self._written.catalogue) if self._written.catalogue else ()
        return [SavedRow(row.key, row.value, row.ttl_ms) for row in rows]

    def write(self, table: ArchivedTable, piece: Content) -> None:
        """Write a piece whose rows need no order. Rows that describe gateways are not restored."""
        piece = self._ageing.piece(table, piece)  # after `PageOrder`, which must divide each read in the same way
        if table.name == DOCUMENTS and DOCUMENTS not in self._writer.staged_names:
            self._digests.add(piece)
        if isinstance(piece, LargePart):
            self._sample(table.name, [piece.row] if piece.is_last else [])
            self._writer.write_part(table.name, piece)
            return
        rows = list(piece.rows)
        if table.name in gateway_reports.TABLES:
            rows = [row for row in rows if not gateway_reports.describes_gateway(table, row)]
        rows = self._queues.adjusted(table.name, rows)
        self._sample(table.name, rows)
        self._writer.write(table.name, rows)

    def _sample(self, table: str, rows: Sequence[ArchivedRow]) -> None:
        known = self._written.samples.get(table, (0.0, b""))
        if rows and known[0] < math.inf:
            left_ms, key = max([(row.ttl_ms or math.inf, row.key) for row in rows])
            self._written.samples[table] = max(known, (time.time() + left_ms / 1_000, key))

    def _aged_rows(self, table: ArchivedTable, rows: list[ArchivedRow]) -> Sequence[ArchivedRow]:
        aged = self._ageing.piece(table, Rows(0, tuple(rows)))
        assert isinstance(aged, Rows)
        return aged.rows


def write_all(writer: RowWriter, table: str, rows: Sequence[ArchivedRow]) -> None:
    """Write any number of rows, and wait until they are acknowledged. Raises ZkvError."""
    for start in range(0, len(rows), _ROWS_AT_A_TIME):
        writer.write(table, rows[start : start + _ROWS_AT_A_TIME])
    writer.finish()
