"""Finds the databases in which the catalogue lists a collection's id, at the leader of the catalogue's shard.

The row of a name lists its collection, and so does the row that a drop leaves. All releases write these rows.
"""

from itertools import islice
from typing import Final

from zkv.core.formats.documents import RESTORE_MARK
from zkv.core.node.app_rights.stored_values import database_in, documents_in, id_in
from zkv.core.protocol.owners import RESTORING
from zkv.core.shard.key_layout import SPACE_BYTES, Row, WriteBatch, unpack_row
from zkv.core.shard.state_machine import ShardStateMachine

DROPPED: Final = b"catalogue/d"
GARBAGE: Final = b"catalogue/g"
NAMES: Final = b"catalogue/n"
NAMES_END: Final = b"catalogue/o"
_ROWS_PER_TURN: Final = 250


def row_in(machine: ShardStateMachine, key: bytes) -> Row | None:
    """Return a row, or None if the shard does not have it."""
    row = machine.rows.get({}, key) if machine.descriptor.owns(key) else None
    return None if row is None else unpack_row(row)


def value_in(machine: ShardStateMachine, key: bytes) -> bytes:
    """Return the value of a row, or b"" if the shard does not have it."""
    row = row_in(machine, key)
    return b"" if row is None else row.value


class CatalogueIndex:
    """The names of each id, in memory. It serves one term of one leader, and one range of its shard.

    Invariant: when `advance` has returned True, the index has the key of each stored name.
    """

    def __init__(self, machine: ShardStateMachine, term: int) -> None:
        self.machine = machine
        self._made_for = (term, machine.descriptor.range_version)
        self._ids: dict[bytes, bytes] = {}  # by the key of the name
        self._names: dict[bytes, set[bytes]] = {}  # by id
        self._changed: set[bytes] = set()
        self._unread = NAMES  # the first scan has come up to this key

    def is_for(self, machine: ShardStateMachine, term: int) -> bool:
        """Whether `note_changes` has got all changes of this leader's rows since the index was made."""
        return machine is self.machine and self._made_for == (term, machine.descriptor.range_version)

    def note_changes(self, changes: WriteBatch) -> None:
        """Remember the names that a turn has changed. Such a key of another table only causes a needless read."""
        for key in changes:
            if key.startswith(NAMES, SPACE_BYTES):
                self._changed.add(key[SPACE_BYTES:])

    def advance(self) -> bool:
        """Read some new and changed names, and return whether the index is complete."""
        if not self.machine.is_stored():
            return False
        if self._unread < NAMES_END and len(self._changed) < _ROWS_PER_TURN:
            keys = [row[0] for row in islice(self.machine.rows.in_range({}, self._unread, NAMES_END), _ROWS_PER_TURN)]
            self._changed.update(keys)
            self._unread = keys[-1] + b"\0" if len(keys) == _ROWS_PER_TURN else NAMES_END
        for _ in range(min(len(self._changed), _ROWS_PER_TURN)):
            self._read(self._changed.pop())
        return self._unread == NAMES_END and not self._changed

    def owners(self, collection: bytes) -> tuple[str, ...]:
        """Return the databases that list the id.

        For a new id, a prepared name counts too, because another shard may have committed the creation.
        """
        keys = [*self._names.get(collection, ()), DROPPED + collection]
        found = _databases(collection, [(key, value_in(self.machine, key)) for key in keys])
        found = found or _databases(collection, self.prepared_rows())
        return found if found or row_in(self.machine, RESTORE_MARK) is None else RESTORING

    def prepared_rows(self) -> list[tuple[bytes, bytes]]:
        """Return the prepared puts of the transactions that can list an id."""
        table = self.machine.transactions
        parts = [part for one in table.prepared for part in table.parts_of(one) if part.writes_in(DROPPED, NAMES_END)]
        writes = [write for part in parts for write in part.held.writes]
        return [(key, value) for key, value in writes if isinstance(value, bytes)]

    def _read(self, key: bytes) -> None:
        if before := self._ids.pop(key, b""):
            self._names[before].remove(key)
            if not self._names[before]:
                del self._names[before]
        if collection := listing_in(key, value_in(self.machine, key))[0]:
            self._ids[key] = collection
            self._names.setdefault(collection, set()).add(key)


def _databases(collection: bytes, rows: list[tuple[bytes, bytes]]) -> tuple[str, ...]:
    listings = [listing_in(key, value) for key, value in rows]
    return tuple(sorted({database for listed, database in listings if listed == collection}))


def listing_in(key: bytes, value: bytes) -> tuple[bytes, str]:
    """Return the id and the database in a row. Both are empty for a view, and for any other or malformed row."""
    if not key.startswith((DROPPED, NAMES)):
        return b"", ""
    try:
        if key.startswith(DROPPED):
            return key.removeprefix(DROPPED), database_in(value)
        (row,) = documents_in(value)
        return id_in(row.get("id")), database_in(key.removeprefix(NAMES))
    except ValueError:
        return b"", ""
