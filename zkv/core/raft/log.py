"""The in-memory log of one replica, and its marks.

    start <= applied <= delivered <= min(committed, persisted) and committed, persisted <= last

`start` is the entry before the first one in memory; all entries up to it are applied. All later entries are in memory:
the disk is read only at a restart. The log knows no roles and no peers (Raft 5.3).
"""

from bisect import bisect_right
from collections.abc import Sequence
from operator import attrgetter

from zkv.core.raft.membership import decode_membership
from zkv.core.raft.messages import AppendRequest, Entry, EntryKind
from zkv.core.raft.ready import EntryId

ENTRY_OVERHEAD_BYTES = 64  # approximate size of an entry beside its payload, in memory and in a message

_BATCH = int(EntryKind.BATCH)
_MEMBERSHIP = int(EntryKind.MEMBERSHIP)
_RANGE_CHANGES = frozenset({int(EntryKind.SPLIT), int(EntryKind.FREEZE), int(EntryKind.MERGE)})
# Entries that change only the rows and the clock of their shard, and so may be in a shortcut turn.
_SHORTCUT_KINDS = frozenset({_BATCH, int(EntryKind.EXPIRE), int(EntryKind.ADVANCE_CLOCK)})
_term_of = attrgetter("term")


class Log:
    """The entries after `start`, in order and without gaps, and the marks: persisted, committed, applied.

    `pending_memberships`: indexes of the unapplied membership entries. `pending_range_changes`: indexes of the
    unapplied entries of splits and merges, which change the keys that the shard serves.
    """

    __slots__ = (
        "_delivered",
        "_end_bytes",
        "_entries",
        "_next_unstable",
        "_start_bytes",
        "applied",
        "committed",
        "last_index",
        "last_term",
        "pending_memberships",
        "pending_range_changes",
        "persisted",
        "start_index",
        "start_term",
    )

    def __init__(self, start: EntryId, entries: Sequence[Entry], *, committed: int, applied: int) -> None:
        """`entries` were read from the disk, so they are persisted."""
        self.start_index, self.start_term = start
        self.last_index, self.last_term = start
        self.applied = applied
        self.committed = committed
        self.pending_memberships: list[int] = []
        self.pending_range_changes: list[int] = []
        self._entries: list[Entry] = []
        self._end_bytes: list[int] = []  # running total of bytes, the entry at the same position included
        self._start_bytes = 0  # the total at `start`
        self._delivered = applied
        self.append(entries)
        self.persisted = self.last_index
        self._next_unstable = self.last_index + 1
        # A change is proposed only after the previous one was applied somewhere. So the previous change is committed,
        # even if the commit mark on disk is older. Otherwise a voter could campaign with a membership that is two
        # changes old, and its majority could share no voter with the current one.
        if len(self.pending_memberships) > 1:
            self.committed = max(self.committed, self.pending_memberships[-2])
        assert start.index <= applied <= self.committed, (
            f"start {start} <= applied {applied} <= committed {self.committed} does not hold"
        )
        assert self.committed <= self.last_index, f"committed {self.committed} is above the last entry, {self.last}"

    @property
    def start(self) -> EntryId:
        """The entry before the first one in memory."""
        return EntryId(self.start_index, self.start_term)

    @property
    def last(self) -> EntryId:
        """The last entry."""
        return EntryId(self.last_index, self.last_term)

    @property
    def tail_bytes(self) -> int:
        """Size of the entries in memory."""
        return self._bytes_up_to(self.last_index) - self._start_bytes

    @property
    def uncommitted_bytes(self) -> int:
        """Size of the entries after `committed`."""
        return self.bytes_after(self.committed) if self.committed < self.last_index else 0

    @property
    def has_work(self) -> bool:
        """Whether `take_unstable` or `take_committed` has entries to return."""
        delivered = self._delivered
        return self._next_unstable <= self.last_index or (self.committed > delivered and self.persisted > delivered)

    @property
    def is_idle(self) -> bool:
        """Whether every entry is persisted, committed and applied."""
        return self.applied == self.last_index == self.persisted

    def term_at(self, index: int) -> int | None:
        """Return the term of the entry at `index` if it is in memory or is `start`, and otherwise None."""
        place = index - self.start_index - 1
        if 0 <= place < len(self._entries):
            return self._entries[place].term
        return self.start_term if place == -1 else None

    def holds(self, entry: EntryId) -> bool:
        """Whether the log has an entry with this index and this term in memory, or as its `start`."""
        return self.term_at(entry.index) == entry.term

    def slice(self, after: int, until: int) -> list[Entry]:
        """The entries in memory with after < index <= until."""
        first = self.start_index
        return self._entries[max(after - first, 0) : max(until - first, 0)]

    def take(self, after: int, bytes_max: int) -> tuple[Entry, ...]:
        """Return the entries after the index `after`, up to `bytes_max` bytes, but at least one if there is any.

        The log must hold `after`, and does not change.
        """
        place = after - self.start_index
        limit = self._bytes_up_to(after) + bytes_max
        if self._end_bytes and self._end_bytes[-1] <= limit:
            return tuple(self._entries[place:])
        end = bisect_right(self._end_bytes, limit, lo=place)
        return tuple(self._entries[place : max(end, place + 1)])

    def bytes_between(self, after: int, until: int) -> int:
        """Size of the entries in memory with after < index <= until."""
        return self._bytes_up_to(until) - self._bytes_up_to(after)

    def bytes_after(self, index: int) -> int:
        """Size of the entries in memory after `index`, which is at most the last one."""
        ends, place = self._end_bytes, index - self.start_index
        return ends[-1] - (ends[place - 1] if place > 0 else self._start_bytes) if ends else 0

    def append(self, entries: Sequence[Entry]) -> None:
        """Append entries that follow `last`."""
        if not entries:
            return
        end = self._end_bytes[-1] if self._end_bytes else self._start_bytes
        for entry in entries:
            end += len(entry.payload) + ENTRY_OVERHEAD_BYTES
            self._end_bytes.append(end)
            if entry.kind != _BATCH and entry.index > self.applied:
                self._note_pending(entry)
        self._entries.extend(entries)
        self.last_index, self.last_term = entry.index, entry.term

    def maybe_append(self, after: int, term: int, entries: Sequence[Entry]) -> int | None:
        """Append a leader's entries if the log has the entry before them: `after`, of term `term`.

        Return the last index up to which the log now equals the leader's, or None if the entry before is missing or has
        another term. A compacted entry counts as equal. Equal entries stay. The first conflicting entry and all entries
        after it are replaced. A late or repeated message therefore never shortens the log.
        """
        match = after + len(entries)
        if after == self.last_index and term == self.last_term:
            self.append(entries)
            return match
        if after < self.start_index:
            entries = entries[self.start_index - after :]  # compacted entries were committed, so they are equal
        elif self.term_at(after) != term:
            return None
        for place, entry in enumerate(entries):
            if self.term_at(entry.index) != entry.term:
                self._truncate(entry.index)
                self.append(entries[place:] if place else entries)
                break
        return match

    def find_conflict(self, index: int, term: int) -> EntryId:
        """Return the last entry at or below `index` with a term of at most `term`: up to there, two logs may agree.

        If memory has no such entry, return `start`, whatever its index and term. Terms never fall along a log, so all
        entries between the result and `index` differ (Raft 5.3, the optimization).
        """
        place = min(index, self.last_index) - self.start_index
        found = bisect_right(self._entries, term, hi=max(place, 0), key=_term_of)
        if not found:
            return self.start
        entry = self._entries[found - 1]
        return EntryId(entry.index, entry.term)

    def commit_to(self, index: int) -> bool:
        """Raise the commit index to `index`, which the log has. Returns whether it changed."""
        if index <= self.committed:
            return False
        assert index <= self.last_index, f"commit index {index} is above the last entry, {self.last}"
        self.committed = index
        return True

    def take_unstable(self) -> list[Entry]:
        """The entries to persist, each once. They replace all stored entries from the first of them on."""
        last = self.last_index
        if self._next_unstable > last:
            return []
        entries = self._entries[self._next_unstable - 1 - self.start_index :]
        self._next_unstable = last + 1
        return entries

    def take_committed(self, index_max: int | None = None) -> list[Entry]:
        """The entries to apply, each once and in order: committed, and on this replica's own disk (rule 3)."""
        until = min(self.committed, self.persisted)
        if index_max is not None and index_max < until:
            until = index_max
        if until <= self._delivered:
            return []
        entries = self.slice(self._delivered, until)
        self._delivered = until
        return entries

    def stable_to(self, last: EntryId) -> bool:
        """Raise `persisted` to `last` after a flush, and return True.

        Return False and change nothing if `last` was truncated or not handed out.
        """
        if last.index >= self._next_unstable or self.term_at(last.index) != last.term:
            return False
        self.persisted = max(self.persisted, last.index)
        return True

    def applied_to(self, index: int) -> list[Entry]:
        """Raise `applied` to `index`, and return the membership entries that take effect by that."""
        assert index <= self._delivered, f"applied {index}, but only entries up to {self._delivered} were handed out"
        if index <= self.applied:
            return []
        self.applied = index
        effective: list[Entry] = []
        while self.pending_memberships and self.pending_memberships[0] <= index:
            change = self.pending_memberships.pop(0)
            effective += self.slice(change - 1, change)
        if self.pending_range_changes:
            self.pending_range_changes = [split for split in self.pending_range_changes if split > index]
        return effective

    def compact(self, index: int) -> None:
        """Drop the applied entries up to `index` from memory."""
        index = min(index, self.applied)
        term = self.term_at(index)
        if term is None or index == self.start_index:
            return
        count = index - self.start_index
        self._start_bytes = self._end_bytes[count - 1]
        del self._entries[:count], self._end_bytes[:count]
        self.start_index, self.start_term = index, term

    def restore(self, start: EntryId) -> None:
        """Make the log begin after `start`, the last entry of an installed snapshot.

        Later entries stay only if the log has `start` with the same term. Otherwise all entries are dropped.
        """
        assert start.index >= self.applied, f"snapshot {start} is older than the applied index {self.applied}"
        if self.holds(start):
            rest = self.slice(start.index, self.last_index)
            written, persisted = self._next_unstable, max(self.persisted, start.index)
        else:
            rest, written, persisted = [], start.index + 1, start.index
        self.applied = self._delivered = start.index
        self.committed = max(self.committed, start.index) if rest else start.index
        self.pending_memberships, self.pending_range_changes = [], []
        self._entries, self._end_bytes, self._start_bytes = [], [], 0
        self.start_index, self.start_term = self.last_index, self.last_term = start
        self.append(rest)
        self.persisted = persisted
        self._next_unstable = max(written, start.index + 1)

    # Shortcut turns: each method does the usual case, or returns nothing and changes nothing

    def hand_out_by_shortcut(self) -> tuple[Entry, ...]:
        """Return a leader's new entries for the disk, as `take_unstable` does in the usual case.

        Return () unless all earlier entries are applied and the new ones change only rows and the shard clock.
        """
        applied = self.applied
        entries = tuple(self._entries[applied - self.start_index :]) if self._next_unstable == applied + 1 else ()
        for entry in entries:
            if entry.kind not in _SHORTCUT_KINDS:
                return ()
        self._next_unstable += len(entries)
        return entries

    def append_by_shortcut(self, request: AppendRequest) -> bool:
        """Append the request's entries, take its commit index, and count the entries as handed out for the disk.

        Return False and change nothing unless they follow a fully flushed log and change only rows and the shard clock.
        """
        index, term, entries = self.last_index, request.term, request.entries
        if not (request.commit <= index == request.previous_index == self.persisted and entries):
            return False
        if request.previous_term != self.last_term or self.pending_memberships or self.pending_range_changes:
            return False
        for entry in entries:
            index += 1
            if entry.index != index or entry.term != term or entry.kind not in _SHORTCUT_KINDS:
                return False
        self.append(entries)
        self._next_unstable = index + 1
        if request.commit > self.committed:
            self.committed = request.commit
        return True

    def flushed_by_shortcut(self) -> None:
        """Mark all entries as on disk: their flush has ended in the shortcut turn that handed them out."""
        self.persisted = self.last_index

    def applied_by_shortcut(self) -> None:
        """Mark all entries as handed out and applied, after a shortcut turn has committed and applied them."""
        self.applied = self._delivered = self.last_index

    def _note_pending(self, entry: Entry) -> None:
        """Add the entry's index to `pending_memberships` or `pending_range_changes` if it is of such a kind."""
        if entry.kind == _MEMBERSHIP:
            self.pending_memberships.append(entry.index)
        elif entry.kind in _RANGE_CHANGES:
            self.pending_range_changes.append(entry.index)

    def _truncate(self, index: int) -> None:
        """Remove the entries from `index` on."""
        assert index > self.committed, f"entry {index} conflicts with a leader's, but {self.committed} is committed"
        if index > self.last_index:
            return
        place = index - self.start_index - 1
        del self._entries[place:], self._end_bytes[place:]
        self.pending_memberships = [change for change in self.pending_memberships if change < index]
        self.pending_range_changes = [split for split in self.pending_range_changes if split < index]
        self.last_index = index - 1
        self.last_term = self._entries[-1].term if self._entries else self.start_term
        self.persisted = min(self.persisted, index - 1)
        self._next_unstable = min(self._next_unstable, index)

    def _bytes_up_to(self, index: int) -> int:
        """Running total of bytes up to `index`, limited to the entries in memory."""
        last = self.last_index
        place = (index if index < last else last) - self.start_index
        return self._end_bytes[place - 1] if place > 0 else self._start_bytes


def is_valid_append(request: AppendRequest) -> bool:
    """Whether the entries follow `previous` without gaps, with terms that never fall and valid memberships."""
    index, term = request.previous_index, request.previous_term
    for entry in request.entries:
        index += 1
        if entry.index != index or not term <= entry.term <= request.term:
            return False
        term = entry.term
        if entry.kind == _MEMBERSHIP:
            try:
                decode_membership(entry.payload)
            except ValueError:
                return False
    return request.previous_index >= 0
