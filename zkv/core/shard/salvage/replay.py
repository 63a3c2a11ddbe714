"""Applies log entries to a state machine that has lost a part of its state.

The machine gets only the writes whose outcome follows from what is known. The keys of every other write become lost.

- A key stays lost until an unconditional write replaces it.
- From the first step that takes an unknown number of versions, rows get versions above all that the log can have given.
- An undecided prepare leaves unknown locks. Without sessions or metadata no condition is decided, and all rows are
  listed as doubtful.
- The new shard of a split inherits what is unknown. All sessions end, and the kept changes are dropped.
"""

from collections.abc import Iterable

from msgspec.structs import replace

from zkv.core.raft.messages import Entry, EntryKind
from zkv.core.shard import records
from zkv.core.shard.atomic_apply import NOT_APPLIED
from zkv.core.shard.atomic_batch import (
    CHANGING_ROWS,
    Append,
    AtomicBatch,
    AtomicGroup,
    AtomicOperation,
    PartGroup,
    ReleaseLocks,
    appended_range,
    has_only_puts,
)
from zkv.core.shard.commands import Delete, Deleted, Rejected, WriteGroup
from zkv.core.shard.eviction import named_rows
from zkv.core.shard.expiry.records import Expire
from zkv.core.shard.key_layout import WriteBatch
from zkv.core.shard.request_groups import WritingGroup
from zkv.core.shard.salvage.key_ranges import KeyRanges, only
from zkv.core.shard.salvage.known_rows import KnownRows
from zkv.core.shard.salvage.records import KeyRange, Unknown, UnknownLocks
from zkv.core.shard.sessions import BIRTH_BYTES, Session
from zkv.core.shard.state_machine import ShardStateMachine
from zkv.core.shard.transactions.records import TransactionId, decode_resolve, remaining


class Replay:
    """Applies entries in steps, and follows what is `Unknown`. The machine's applied index counts these steps."""

    def __init__(self, machine: ShardStateMachine, turn: WriteBatch, unknown: Unknown, unused: int) -> None:
        self.rows = KnownRows(machine, turn, unknown, unused)
        self._machine = machine
        self._turn = turn
        self._locks = {one.transaction: one for one in unknown.locks}
        self._locked: KeyRanges | None = None  # the keys of `_locks`, built on demand
        self._clients = dict(unknown.clients)
        self._commits = dict(unknown.commits)

    def unknown(self, start: bytes, end: bytes) -> Unknown:
        """Return what is unknown now, for a shard with the keys [start, end)."""
        return Unknown(
            self.rows.lost.within(start, end),
            self.rows.lacks_state,
            exact_to=self.rows.exact_to,
            locks=tuple(self._locks.values()),
            clients=tuple(self._clients.items()),
            commits=tuple(self._commits.items()),
        )

    def apply(self, entry: Entry) -> None:
        """Apply the next entry of the log."""
        if self._machine.merging.state.frozen is not None:  # no entry changes its rows
            self.step(entry.kind, entry.payload)
            return
        if (expire := records.expire_of(entry)) is not None:
            self._expire(expire)
        if entry.kind == EntryKind.BATCH:
            for group in records.decode_batch(entry.payload):
                self._apply_group(group)
        elif entry.kind == EntryKind.RESOLVE:
            self._resolve(entry.payload)
        elif entry.kind == EntryKind.EVICT_ROWS:
            self._evict(entry.payload)
        elif expire is None:
            self.step(entry.kind, entry.payload)

    def step(self, kind: int, payload: bytes) -> None:
        """Let the machine apply an entry whose effect depends on nothing unknown."""
        self._machine.apply(Entry(0, self._machine.applied.index + 1, kind, payload), self._turn, None)
        self.rows.note_writes()

    def _expire(self, expire: Expire) -> None:
        """Advance the clock. Whether an expired row is deleted shows only in the versions that follow."""
        if any(self.rows.may_lack(only(key)) or self._may_be_locked(only(key)) for key in expire.keys):
            self.rows.use_new_versions()
        self.step(EntryKind.EXPIRE, records.encode(expire))

    def _evict(self, payload: bytes) -> None:
        for key, version in named_rows(payload, self._machine.descriptor.range_version):
            if self.rows.may_lack(only(key)) or not self.rows.is_exact(version) or self._may_be_locked(only(key)):
                self.rows.use_new_versions()
                self.rows.lose(only(key))
        self.step(EntryKind.EVICT_ROWS, payload)

    def _resolve(self, payload: bytes) -> None:
        """End transactions. A prepared write that keeps the expiry time of a lost row leaves that row lost."""
        entry, machine = decode_resolve(payload), self._machine
        without_ttl: list[bytes] = []
        for transaction, _ in entry.outcomes:
            self._end_locks(transaction)
            for part in machine.transactions.parts_of(transaction) if machine.expirations.has_times_in_rows else ():
                ttls = part.held.new_ttls()
                keeping = [key for key, value in part.held.writes if value is not None and key not in ttls]
                without_ttl += [key for key in keeping if self.rows.may_lack(only(key))]
        self.step(EntryKind.RESOLVE, payload)
        for key in without_ttl:
            self.rows.lose(only(key))
        for transaction, participant in entry.released:
            if left := remaining(self._commits.pop(transaction, ()), [participant]):
                self._commits[transaction] = left

    # Writes ----------------------------------------------------------------------------------------------------------

    def _apply_group(self, group: WritingGroup) -> None:
        session = self._machine.admit(group)
        if isinstance(session, Rejected):
            return
        if self._may_be_refused(group):
            self._skip_group(group, session)
            return
        session.drop_below(group.lowest)
        if isinstance(group, AtomicGroup):
            for batch in group.batches:
                if not session.results(batch.first, len(batch.operations)):
                    self._apply_batch(group, batch, session)
        elif has_only_puts(group.operations):
            self._write(group)
        else:
            self._apply_operations(group, session)

    def _may_be_refused(self, group: WritingGroup) -> bool:
        """Whether a sound replica may have refused the group for a lock, or may know it as a repetition."""
        if self.rows.lacks_state and group.retry:
            return True
        last = self._clients.get(group.client)
        if last is not None and (group.first <= last or group.client[:BIRTH_BYTES] <= self._machine.sessions.floor):
            return True
        return self._meets_unknown_locks(group.operations)

    def _skip_group(self, group: WritingGroup, session: Session) -> None:
        """Lose the keys of all writes without a result. They get none, because a repetition may be what applies."""
        self.rows.use_new_versions()
        self._clients[group.client] = max(group.last, self._clients.get(group.client, 0))
        if isinstance(group, AtomicGroup):
            for batch in group.batches:
                if not session.results(batch.first, len(batch.operations)):
                    self._skip_batch(group, batch)
        else:
            known = session.results(group.first, len(group.operations))
            self._lose([one for sequence, one in enumerate(group.operations, group.first) if sequence not in known])

    def _apply_operations(self, group: WriteGroup, session: Session) -> None:
        """Apply single writes. Each takes one version, whatever its outcome."""
        known = session.results(group.first, len(group.operations))
        for sequence, operation in enumerate(group.operations, group.first):
            if sequence in known:
                continue
            if self.rows.decides(operation, is_part=False) or self.rows.refutes([operation]):
                self._write(replace(group, first=sequence, operations=(operation,)))
                continue
            if self._machine.partition(operation.key) in self._machine.uploads.by_row:  # its upload may stay named
                self.rows.use_new_versions()
            self._machine.counter += 1
            self._lose([operation])
            session.store(sequence, (NOT_APPLIED,))

    def _apply_batch(self, group: AtomicGroup, batch: AtomicBatch, session: Session) -> None:
        rows, operations = self.rows, batch.operations
        is_part = batch.is_part or isinstance(group, PartGroup)
        meets_locks = self._meets_unknown_locks(operations)  # those of an earlier batch of the group
        if not meets_locks and all(rows.decides(one, is_part=is_part) for one in operations):
            if isinstance(operations[0], ReleaseLocks):
                self._end_locks(TransactionId(group.client, operations[0].sequence))
            may_expire = batch.commit_shard is not None and self._machine.expirations.has_times_in_rows
            if may_expire and any(rows.may_lack(rows.keys_of(one)) for one in operations):
                rows.use_new_versions()  # a prepare deletes expired rows
            self._write(replace(group, batches=(batch,)))
            return
        rows.use_new_versions()
        is_locked = self._machine.transactions.holders(operations, batch.transaction(group.client))
        if not is_locked and (meets_locks or not rows.refutes(operations)):
            self._skip_batch(group, batch)
        session.store(batch.first, (NOT_APPLIED,) * len(operations))

    def _skip_batch(self, group: AtomicGroup, batch: AtomicBatch) -> None:
        """Count everything as unknown that the batch may have changed."""
        operations, transaction = batch.operations, batch.transaction(group.client)
        self._lose(operations)
        if batch.commit_shard is not None:
            self._add_locks(transaction, map(self.rows.keys_of, operations), is_large=isinstance(group, PartGroup))
        if batch.participants:
            self._commits[transaction] = batch.participants
        if isinstance(operations[0], ReleaseLocks):
            released = TransactionId(group.client, operations[0].sequence)
            self._doubt_locks(released)
            self._machine.transactions.abort(released)

    def _write(self, group: WritingGroup) -> None:
        """Let the machine apply writes that are decided. It does not notice the deletion of a lost row."""
        machine = self._machine
        (results,) = machine.apply(Entry(0, machine.applied.index + 1, EntryKind.BATCH, b"\0"), self._turn, (group,))
        assert not isinstance(results, Rejected), "the machine has admitted the whole group"
        self.rows.note_writes()
        for operation, result in zip(group.operations, results, strict=True):
            if isinstance(operation, Delete) and isinstance(result, Deleted):
                self._delete_if_lost(machine.partition(operation.key), result.version)

    def _delete_if_lost(self, key: bytes, version: int) -> None:
        if not self.rows.lost.has(key):
            return
        if self._machine.expirations.has_times_in_rows:  # an expired row stays, and takes a version later
            self.rows.use_new_versions()
        self._machine.rows.change(self._turn, key, version, None)
        self.rows.note_writes()

    def _lose(self, operations: Iterable[AtomicOperation]) -> None:
        for operation in operations:
            if type(operation) in CHANGING_ROWS:
                self.rows.lose(self.rows.keys_of(operation))

    # Locks that only a sound replica may have ------------------------------------------------------------------------

    def find_lost_locks(self, log: Iterable[Entry], applied: int) -> None:
        """Assume the locks that the whole log shows at `applied`, because they may have refused later writes.

        A transaction that is resolved later, and was prepared before the log begins, may have locked any key.
        """
        seen = set(self._machine.transactions.prepared)
        for entry in log:
            is_applied = entry.index <= applied
            groups = records.decode_batch(entry.payload) if entry.kind == EntryKind.BATCH else ()
            for group in [one for one in groups if isinstance(one, AtomicGroup)]:
                seen.update([batch.transaction(group.client) for batch in group.batches if batch.is_part])
                if is_applied:
                    self._follow_locks(group)
            for transaction, _ in decode_resolve(entry.payload).outcomes if entry.kind == EntryKind.RESOLVE else ():
                if is_applied:
                    self._end_locks(transaction)
                elif transaction not in seen:
                    self._add_locks(transaction, [(b"", b"")], is_large=False)

    def _follow_locks(self, group: AtomicGroup) -> None:
        for batch in group.batches:
            first = batch.operations[0]
            if isinstance(first, ReleaseLocks):
                self._end_locks(TransactionId(group.client, first.sequence))
            elif batch.commit_shard is not None:
                keys = map(self.rows.keys_of, batch.operations)
                self._add_locks(batch.transaction(group.client), keys, is_large=isinstance(group, PartGroup))

    def _meets_unknown_locks(self, operations: Iterable[AtomicOperation]) -> bool:
        for operation in operations if self._locks else ():
            keys = self.rows.keys_of(operation)
            if isinstance(operation, Append):
                keys = operation.key, appended_range(operation.key)[1] + b"\0"
            if not isinstance(operation, ReleaseLocks) and self._may_be_locked(keys):
                return True
        return False

    def _may_be_locked(self, keys: KeyRange) -> bool:
        if self._locked is None:
            self._locked = KeyRanges([one for locks in self._locks.values() for one in locks.ranges])
        return self._locked.overlaps(keys)

    def _add_locks(self, transaction: TransactionId, ranges: Iterable[KeyRange], *, is_large: bool) -> None:
        before = self._locks.get(transaction, UnknownLocks(transaction, (), is_large))
        self._locks[transaction] = replace(before, ranges=(*before.ranges, *ranges))
        if self._locked is not None:
            for keys in self._locks[transaction].ranges:
                self._locked.add(keys)

    def _doubt_locks(self, transaction: TransactionId) -> None:
        """Note that a sound replica may keep the transaction's locks for longer than the machine does."""
        for part in self._machine.transactions.parts_of(transaction):
            ranges = [*part.held.reads, *[only(key) for key, _ in part.held.writes]]
            self._add_locks(transaction, ranges, is_large=part.part_count > 0)

    def _end_locks(self, transaction: TransactionId) -> None:
        """Follow an entry that ends a transaction, or the next part of a large one."""
        locks = self._locks.get(transaction)
        if locks is not None and locks.is_large:
            self._doubt_locks(transaction)
        elif locks is not None:
            del self._locks[transaction]
            self._locked = None
