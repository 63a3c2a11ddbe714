"""Takes the age of a backup from the TTLs of its rows, so that a restore revives nothing (rule 34).

Each row then ends when it would have ended in a cluster that has run on without a write. So rows that belong together,
such as a Redis key and its pages or a job and its lease, get into no state that they cannot reach otherwise.

The time of a queue is the exception: it continues from the backup on. So the rows that measure it keep their TTLs.
"""

from collections.abc import Callable
from operator import attrgetter
from typing import Final

from msgspec.structs import replace

from zkv.backup.format import ArchivedRow, ArchivedTable, Content, Header, Rows
from zkv.core.formats.queues import DELIMITER, follows_queue_time

_TTL_MS: Final = attrgetter("ttl_ms")


def saved_ms(header: Header) -> int:
    """Return a backup's time of day. Without the cluster's time, it is the end of the second that its header has."""
    return header.origin.time_ms or (header.created_s + 1) * 1_000


class Ageing:
    """Shortens TTLs by `age_ms()`, the backup's age at that moment, or by default by 0.

    `ended` counts the rows that it has left out.
    """

    def __init__(self, age_ms: Callable[[], int] = int) -> None:
        self.ended = 0
        self._age_ms = age_ms
        self._large: ArchivedRow | None = None  # the first part of the present large value, unless that has ended

    def piece(self, table: ArchivedTable, piece: Content) -> Content:
        """Return a piece as it must be written now. The first part of a large value decides for all its parts."""
        if isinstance(piece, Rows):
            if not any(map(_TTL_MS, piece.rows)):
                return piece
            age_ms = self._age_ms()
            return Rows(piece.table, tuple(filter(None, [self._aged(table, row, age_ms) for row in piece.rows])))
        if not piece.start:
            self._large = self._aged(table, piece.row, self._age_ms())
        if self._large is None:
            return Rows(piece.table, ())
        return replace(piece, row=replace(piece.row, ttl_ms=self._large.ttl_ms))

    def _aged(self, table: ArchivedTable, row: ArchivedRow, age_ms: int) -> ArchivedRow | None:
        if not row.ttl_ms or age_ms <= 0 or (table.delimiter == DELIMITER and follows_queue_time(row.key, row.value)):
            return row
        if row.ttl_ms > age_ms:
            return ArchivedRow(row.key, row.value, row.version, row.ttl_ms - age_ms)
        self.ended += 1
        return None
