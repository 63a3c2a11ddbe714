"""Lets the pages of a Redis key follow the rows that name them. The sweeper of a gateway would delete them otherwise.

A backup has no such order if a hash slot is cut, if a key was renamed, or if a point has only some rows of a key.
"""

from collections import OrderedDict
from typing import Final

from zkv.backup.format import ArchivedRow, Content, LargePart, Rows
from zkv.core.shardmap.table_layouts import is_redis_database, is_same_redis_slot, layout_of, redis_pages_of

_NAMED_MAX: Final = 100_000  # the pages of earlier metadata rows count as late


class PageOrder:
    """Splits the pieces of one read into early and late rows. Each read of a backup has the same result.

    A page is late unless its metadata row came shortly before. `owners`: the late owner rows, by table. They are
    written after all early rows, and before the late pages.
    """

    def __init__(self) -> None:
        self.owners: dict[str, list[ArchivedRow]] = {}
        self.has_late = False
        self._named: OrderedDict[tuple[str, bytes], None] = OrderedDict()

    def split(self, table: str, piece: Content) -> tuple[Content, Content]:
        """The early rows of the next piece, and its late pages."""
        nothing = Rows(piece.table, ())
        if not is_redis_database(table):
            return piece, nothing
        if isinstance(piece, LargePart):
            return (nothing, piece) if self._is_late(table, piece.row.key) else (piece, nothing)
        early, late, layout = [], [], layout_of(table)
        for row in piece.rows:
            if not self._is_late(table, row.key):
                early.append(row)
                prefix = layout.dependents(row.key, row.value)
                self._note(table, prefix if is_same_redis_slot(prefix, row.key) else b"")
            elif row.key == redis_pages_of(row.key):
                self.owners.setdefault(table, []).append(row)
            else:
                late.append(row)
        return Rows(piece.table, tuple(early)), Rows(piece.table, tuple(late))

    def _is_late(self, table: str, key: bytes) -> bool:
        prefix = redis_pages_of(key)
        is_late = bool(prefix) and (table, prefix) not in self._named
        self.has_late |= is_late
        return is_late

    def _note(self, table: str, prefix: bytes) -> None:
        if prefix:
            self._named[table, prefix] = None
            if len(self._named) > _NAMED_MAX:
                self._named.popitem(last=False)
