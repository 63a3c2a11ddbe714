"""State machine of the coordinator group: each entry is a MapCommand, and its rows have a space of their own.

A snapshot of the map is therefore sent like that of a shard: it fills a new space, which one write batch makes live
(rules 20, 21).
"""

from collections.abc import Callable, Iterator

import msgspec

from zkv.core.coordinator.state.state import CoordinatorState, MapCommand, decode_command
from zkv.core.raft.membership import decode_membership
from zkv.core.raft.messages import Entry, EntryKind
from zkv.core.raft.ready import EntryId
from zkv.core.shard import records
from zkv.core.shard.key_layout import KvReader, WriteBatch, numbered_range, prefixed_key, row_key
from zkv.core.shard.merge.entries import MergeState
from zkv.ids import ReplicaId

_NO_FLOOR = b"\0" * 6
_OLD_START, _OLD_END = b"c", b"d"  # key range of the state in data directories without a space for it

OnCommandApplied = Callable[[MapCommand, bool], None]


class _SpaceRows:
    """The rows of one space, without the key prefix."""

    def __init__(self, rows: KvReader, space: int) -> None:
        self._rows = rows
        self._prefix = row_key(space, b"")

    def get(self, key: bytes) -> bytes | None:
        """Return the value or None."""
        return self._rows.get(self._prefix + key)

    def scan(self, start: bytes, end: bytes, *, reverse: bool = False) -> Iterator[tuple[bytes, bytes]]:
        """Yield the rows of the space from `start` to before `end`, with keys that lack the space's prefix."""
        skip = len(self._prefix)
        for key, value in self._rows.scan(self._prefix + start, self._prefix + end, reverse=reverse):
            yield key[skip:], value


class MapStateMachine:
    """Applies the log of the coordinator group to a `CoordinatorState`, and stores that state as rows.

    `state` belongs to the caller and stays the same object when a snapshot replaces the rows.
    """

    def __init__(
        self, replica: ReplicaId, descriptor: records.ReplicaRecord, rows: KvReader, state: CoordinatorState
    ) -> None:
        stored = rows.get(prefixed_key(b"a", replica))
        applied = records.decode_applied(stored) if stored else records.Applied(0, 0, 0, _NO_FLOOR)
        self.replica = replica
        self.descriptor = descriptor.descriptor
        self.space = descriptor.space
        self.session_space = descriptor.space  # no client has a session with the coordinator group
        self.applied = EntryId(applied.index, applied.term)
        self.state = state
        self.changed_at = 0  # index of the last applied membership entry since the start of the process
        self._prefix = row_key(descriptor.space, b"")
        self._membership_changed = False
        old = next(iter(rows.scan(_OLD_START, _OLD_END)), None)
        state.replace_with(CoordinatorState.load(rows if old is not None else _SpaceRows(rows, descriptor.space)))

    def apply(self, entry: Entry, changes: WriteBatch, on_applied: OnCommandApplied) -> None:
        """Apply the next log entry to the state, and add the rows that it changes to `changes`.

        `on_applied` receives the entry's map command, if it has one, and whether that took effect.
        """
        self.applied = EntryId(entry.index, entry.term)
        if entry.kind == EntryKind.MEMBERSHIP:
            self.descriptor = msgspec.structs.replace(self.descriptor, membership=decode_membership(entry.payload))
            self._membership_changed = True
            self.changed_at = entry.index
        elif entry.kind == EntryKind.COMMAND:
            command = decode_command(entry.payload)
            rows = self.state.changes(command)
            changes.update((self._prefix + key, value) for key, value in rows.items())
            on_applied(command, self.state.apply(command))

    def finish(self, changes: WriteBatch) -> None:
        """Add the applied index, and a changed membership, to the write batch of this turn."""
        if self._membership_changed:
            descriptor = records.ReplicaRecord(self.descriptor, self.space)
            changes[prefixed_key(b"d", self.replica)] = records.encode(descriptor)
            self._membership_changed = False
        record = records.Applied(self.applied.index, self.applied.term, 0, _NO_FLOOR)
        changes[prefixed_key(b"a", self.replica)] = records.encode(record)

    def counters(self) -> tuple[int, bytes]:
        """Return empty counters for a snapshot: the map has no row versions and no client sessions."""
        return 0, _NO_FLOOR

    def take_split_result(self) -> None:
        """Do nothing: the map is never split."""

    def after_merge_entry(self, new_space: Callable[[], int]) -> list[tuple[bytes, bytes]]:
        """Return no rows: the map is never merged."""
        return []

    def merge_state(self) -> MergeState:
        """Return an empty state: the map is never merged."""
        return MergeState()

    def kept_changes(self) -> Iterator[tuple[bytes, bytes]]:
        """Return no changes: the map has no changefeeds."""
        return iter(())

    def row_slices(self) -> list[tuple[bytes, bytes]]:
        """Return the one range of engine keys that holds the rows of the coordinator's state."""
        return [numbered_range(b"r", self.space)]

    def owned_ranges(self) -> list[tuple[bytes, bytes]]:
        """Return all key ranges of the space."""
        return [numbered_range(kind, self.space) for kind in (b"r", b"s")]


def migrate_rows(rows: KvReader, space: int, changes: WriteBatch) -> None:
    """Add to `changes` the move of the state's rows from their key range in old data directories to `space`.

    That key range never held anything else.
    """
    for key, value in rows.scan(_OLD_START, _OLD_END):
        changes[row_key(space, key)] = value
        changes[key] = None
