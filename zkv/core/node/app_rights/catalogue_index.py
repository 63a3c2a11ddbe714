"""Finds the databases in which the catalogue lists a collection's id, at the leader of the catalogue's shard.

The row of a name lists its collection, and so does the row that a drop leaves. All releases write these rows.
The row of a lost name shows that a collection was in another database, and only the users of that one can change it.
"""

from itertools import islice
from typing import Final

from zkv.core.commit_times import EARLIEST
from zkv.core.formats.collection_ids import new_id
from zkv.core.formats.documents import RESTORE_MARK
from zkv.core.node.app_rights.stored_values import database_in, documents_in, id_in
from zkv.core.protocol.owners import RESTORING
from zkv.core.shard.key_layout import SPACE_BYTES, Row, WriteBatch, unpack_row
from zkv.core.shard.state_machine import ShardStateMachine

DROPPED: Final = b"catalogue/d"
GARBAGE: Final = b"catalogue/g"
NAMES: Final = b"catalogue/n"
NAMES_END: Final = b"catalogue/o"
_LOSSES: Final = b"catalogue/hn"
_LOSSES_END: Final = b"catalogue/ho"
_UUIDS: Final = b"catalogue/u"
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

    Invariant: when `advance` has returned True, the index has the key of each stored name, and of each name that
    a rename has left.
    """

    def __init__(self, machine: ShardStateMachine, term: int) -> None:
        self.machine = machine
        self._made_for = (term, machine.descriptor.range_version)
        self._ids: dict[bytes, bytes] = {}  # by the key of the name
        self._names: dict[bytes, set[bytes]] = {}  # by id
        self._changed: set[bytes] = set()
        self._moves: dict[bytes, tuple[int, int]] = {}  # by id: the version of its listing, and a time after that
        self._unread = _LOSSES  # the first scan has come up to this key

    def is_for(self, machine: ShardStateMachine, term: int) -> bool:
        """Whether `note_changes` has got all changes of this leader's rows since the index was made."""
        return machine is self.machine and self._made_for == (term, machine.descriptor.range_version)

    def note_changes(self, changes: WriteBatch) -> None:
        """Remember the names that a turn has changed. Such a key of another table only causes a needless read."""
        for key in changes:
            if key.startswith((_LOSSES, NAMES), SPACE_BYTES):
                self._changed.add(key[SPACE_BYTES:])

    def advance(self) -> bool:
        """Read some new and changed names, and return whether the index is complete."""
        if not self.machine.is_stored():
            return False
        while self._unread < NAMES_END and len(self._changed) < _ROWS_PER_TURN:
            end, following = (_LOSSES_END, NAMES) if self._unread < NAMES else (NAMES_END, NAMES_END)
            keys = [row[0] for row in islice(self.machine.rows.in_range({}, self._unread, end), _ROWS_PER_TURN)]
            self._changed.update(keys)
            self._unread = keys[-1] + b"\0" if len(keys) == _ROWS_PER_TURN else following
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

    def moved_at(self, collection: bytes) -> int:
        """Return a time after which the collection was in no other database, or 0 if nothing shows that it ever was.

        A move writes the row that lists the id. So a user who rewrites that row can only make the time later.
        """
        keys = [*self._names.get(collection, ()), DROPPED + collection]
        rows = [(key, row) for key in keys if (row := row_in(self.machine, key)) is not None]
        listings = [(key, row) for key, row in rows if not key.startswith(_LOSSES)]
        if not listings:
            return 0
        key, row = max(listings, key=lambda one: one[1].version)
        database = listing_in(key, row.value)[1]
        has_left = any(one.startswith(_LOSSES) and not one.startswith(_losses_of(database)) for one in keys)
        if not has_left and collection == new_id(database, self._uuid(collection, key, row.value)):
            return 0
        if self._moves.get(collection, (0, 0))[0] != row.version:
            times = self.machine.times
            marked = [mark.time for mark in times.marks if mark.version >= row.version and mark.has(key)]
            self._moves[collection] = row.version, max(min([times.last, *marked]), EARLIEST)
        return self._moves[collection][1]

    def _uuid(self, collection: bytes, key: bytes, value: bytes) -> bytes:
        if key.startswith(DROPPED):
            return value_in(self.machine, _UUIDS + collection)
        uuid = documents_in(value)[0].get("uuid")
        return bytes(uuid) if isinstance(uuid, bytes) else b""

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
                self._moves.pop(before, None)
        value = value_in(self.machine, key)
        if collection := _renamed_in(value) if key.startswith(_LOSSES) else listing_in(key, value)[0]:
            self._ids[key] = collection
            self._names.setdefault(collection, set()).add(key)


def _losses_of(database: str) -> bytes:
    return _LOSSES + database.encode() + b"\0"


def _renamed_in(loss: bytes) -> bytes:
    """Return the id in the row of a lost name, or b"" if the row is about a drop, or malformed."""
    try:
        (row,) = documents_in(loss)
        heads = row.get("heads")
        return id_in(heads[0]) if row.get("renamed") and isinstance(heads, list) and heads else b""
    except ValueError:
        return b""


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
