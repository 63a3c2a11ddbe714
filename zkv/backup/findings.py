"""What the check of a backup collects about the selected tables, before a restore writes."""

import re
from collections.abc import Callable, Mapping, Sequence

from zkv.backup.format import ArchivedRow, ArchivedTable, Content, PieceSize, Rows, rows_in
from zkv.backup.obstacles import TableSize
from zkv.backup.queues import pauses_for, saved_clocks
from zkv.backup.saved_tasks import SavedTasks
from zkv.backup.shares import Shares, Sharing
from zkv.core.formats import apps
from zkv.core.formats.queues import DELIMITER
from zkv.documents.store.layout.keys import TABLE as DOCUMENTS
from zkv.documents.store.operations.restored_ids import id_in
from zkv.documents.store.operations.restores import databases_in


class Findings:
    """Takes the pieces of a backup in any order. `restoring.Checked` describes the attributes."""

    def __init__(self, tables: Mapping[int, ArchivedTable], *, pauses_all: bool) -> None:
        self.rows = 0  # of all tables
        self.sizes = {table.name: TableSize() for table in tables.values()}
        self.clocks: dict[str, list[ArchivedRow]] = {name: [] for name in self.sizes}
        self.ids: set[bytes] = set()
        self.pauses: set[tuple[str, bytes]] = set()
        self.held_apps: set[str] = set()
        self.tasks = SavedTasks()
        self._tables = tables
        self._pauses_all = pauses_all

    def add(self, piece: Content | PieceSize, saved: int) -> None:
        """Take a piece that has `saved` bytes in its file."""
        self.rows += rows_in(piece)
        if (table := self._tables.get(piece.table)) is None:
            return
        self.sizes[table.name].add(piece, saved)
        if isinstance(piece, PieceSize):
            return
        self.clocks[table.name] += saved_clocks(table, piece)
        self.pauses |= {(table.name, key) for key in pauses_for(table, piece, pauses_all=self._pauses_all)}
        self.tasks.add(table, piece)
        if table.name == DOCUMENTS and table.delimiter and isinstance(piece, Rows):
            self.ids.update(filter(None, [id_in(row.key, row.value) for row in piece.rows]))
            if self._pauses_all:
                self.held_apps |= _apps_in(piece.rows)

    def add_shares(self, sharing: Sharing, report: Callable[[int], None]) -> None:
        """Read all shares of a backup, and `report` the rows so far. Raises InvalidRequest or OSError."""

        def merge(_: int, other: Findings) -> None:
            self.rows += other.rows
            for name, size in other.sizes.items():
                self.sizes[name].rows += size.rows
                self.sizes[name].saved += size.saved
                self.clocks[name] += other.clocks[name]
            self.ids |= other.ids
            self.pauses |= other.pauses
            self.held_apps |= other.held_apps
            self.tasks.merge(other.tasks)
            report(self.rows)

        sharing.run(range(len(sharing.shares.sizes)), _findings_in, merge, (self._tables, self._pauses_all))


def _apps_in(rows: Sequence[ArchivedRow]) -> set[str]:
    """Each database counts, because an app can have only collections when it gets its first schedule."""
    names = {apps.app_of(row.key) for row in rows} | databases_in(row.key for row in rows)
    return {name for name in names if re.fullmatch(apps.NAME_PATTERN, name)}


def _findings_in(number: int, shares: Shares, wanted: tuple[Mapping[int, ArchivedTable], bool]) -> Findings:
    found, passed = Findings(wanted[0], pauses_all=wanted[1]), 0
    for piece in shares.skim(number, has_findings):
        before, passed = passed, shares.tell()
        found.add(piece, passed - before)
    return found


def has_findings(table: ArchivedTable) -> bool:
    """Whether a table can have queues or collections, so that a check needs its rows."""
    return table.name == DOCUMENTS or table.delimiter == DELIMITER
