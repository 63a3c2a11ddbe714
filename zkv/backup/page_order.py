"""Orders the rows of a restore so that the pages of a large Redis key are written after the row that refers to them.

A gateway's sweeper deletes pages to which no stored row refers. Usually a backup has a key's metadata row shortly
before its pages. That order can be missing if a hash slot is cut into several shards, if a key was renamed, or if a
point of a continuous backup has only some rows of a key. Such pages are held back, and written in a second read of the
backup.
"""

from collections import OrderedDict
from typing import Final

from zkv.backup.format import ArchivedRow, Content, LargePart, Rows
from zkv.core.formats.redis import is_redis_database, is_same_redis_slot, redis_pages_of
from zkv.core.formats.tables import layout_of

_NAMED_MAX: Final = 100_000  # the pages of earlier metadata rows count as late


class PageOrder:
    """Divides the rows of a backup into early rows, which can be written at once, and late pages, which must wait.

    A page is late unless the metadata row of its key came shortly before, and is in the same hash slot. A new instance
    divides the same backup in the same way, so a second read finds exactly the pages that the first read has left out.

    `owners` collects by table the late owner rows, whose key is the prefix of a key's pages. The caller writes them
    after all early rows, and before the late pages. `has_late` says whether the second read is needed.
    """

    def __init__(self) -> None:
        self.owners: dict[str, list[ArchivedRow]] = {}
        self.has_late = False
        self._named: OrderedDict[tuple[str, bytes], None] = OrderedDict()

    def split(self, table: str, piece: Content) -> tuple[Content, Content]:
        """Divide the next piece of the backup, and return its early rows and its late pages.

        Late owner rows are in neither result: they are added to `owners`. Outside Redis databases, all rows are early.
        """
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
