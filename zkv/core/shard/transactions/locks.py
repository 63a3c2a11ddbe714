"""The transactions of one shard: prepared writes with their locks, and commit records.

A prepared write locks its key against reads and writes. A condition locks its key or range against writes. The locks
follow from the records in the shard metadata, so they are the same on every replica.
"""

from collections.abc import Callable, Iterable
from typing import Final

from zkv.core.shard.atomic_batch import (
    Append,
    AtomicOperation,
    CheckRange,
    CheckVersion,
    ReleaseLocks,
    appended_range,
)
from zkv.core.shard.commands import EFFECT_NONE, Put, ReadGroup, Reason, Rejected, ScanGroup
from zkv.core.shard.metadata import ShardMetadata
from zkv.core.shard.transactions.records import (
    COMMITTED_RECORD,
    PREPARED,
    CommitRecord,
    Participant,
    PreparedWrites,
    TransactionId,
    decode_commit,
    decode_prepared,
    encode,
    metadata_key,
    transaction_of,
)

# The outcome of a group that meets a lock when it is applied. The leader proposes the group again after the lock.
LOCKED: Final = Rejected(0, Reason.UNAVAILABLE, EFFECT_NONE, "a transaction has locked a key of the request")


class TransactionTable:
    """The transactions of one replica. Only applied entries change them.

    `new_commits`: those since the owner of the replica has cleared it.
    """

    def __init__(self, metadata: ShardMetadata, partition: Callable[[bytes], bytes]) -> None:
        self._metadata = metadata
        self._partition = partition
        self.new_commits: list[TransactionId] = []
        self.load()

    def load(self) -> None:
        """Read all records again, after a split or a merge."""
        self.prepared: dict[TransactionId, PreparedWrites] = {}
        self.commits: dict[TransactionId, CommitRecord] = {}
        self._writers: dict[bytes, TransactionId] = {}
        self._readers: dict[bytes, set[TransactionId]] = {}  # of single keys
        self._ranges: list[tuple[bytes, bytes, TransactionId]] = []
        for key, value in self._metadata.of_kind(PREPARED):
            self._lock(transaction_of(key), decode_prepared(value))
        for key, value in self._metadata.of_kind(COMMITTED_RECORD):
            self.commits[transaction_of(key)] = decode_commit(value)

    def prepare(self, transaction: TransactionId, held: PreparedWrites) -> None:
        """Store writes, and lock their keys. Two parts of a transaction can meet in one shard after a merge."""
        earlier = self.take(transaction)
        if earlier is not None:
            held = earlier.united(held)
        self._metadata.put(metadata_key(PREPARED, transaction), encode(held))
        self._lock(transaction, held)

    def take(self, transaction: TransactionId) -> PreparedWrites | None:
        """Remove the prepared writes and their locks. None: there are none."""
        held = self.prepared.pop(transaction, None)
        if held is None:
            return None
        self._metadata.delete(metadata_key(PREPARED, transaction))
        for key, _ in held.writes:
            self._writers.pop(key, None)
        for start, end in held.reads:
            if end == start + b"\0":
                readers = self._readers.get(start, set())
                readers.discard(transaction)
                if not readers:
                    self._readers.pop(start, None)
        self._ranges = [one for one in self._ranges if one[2] != transaction]
        return held

    def commit(self, transaction: TransactionId, key: bytes, participants: tuple[Participant, ...]) -> None:
        """Store the commit record."""
        self.new_commits.append(transaction)
        self._store(transaction, CommitRecord(key, participants))

    def release(self, transaction: TransactionId, released: Participant) -> None:
        """Remove a range from the commit record. Without participants, the record is deleted (rule 30)."""
        record = self.commits.get(transaction)
        if record is None:
            return
        left: list[Participant] = []
        for one in record.participants:
            left += one.without(released.start, released.end) if one.table == released.table else (one,)
        self._store(transaction, CommitRecord(record.key, tuple(left)))

    def is_locked(self, key: bytes) -> bool:
        """Whether a transaction has locked this partition key against writes."""
        return bool(self.prepared) and bool(self.key_holders(key, write=True))

    def present_locks(self) -> Callable[[bytes], bool]:
        """`is_locked` as of this call, whatever later entries change."""
        keys, ranges = {*self._writers, *self._readers}, [one[:2] for one in self._ranges]
        return lambda key: key in keys or any(start <= key and (not end or key < end) for start, end in ranges)

    def key_holders(self, key: bytes, *, write: bool) -> set[TransactionId]:
        """The transactions whose locks forbid to read or to write this partition key."""
        writer = self._writers.get(key)
        found = {writer} if writer is not None else set()
        if write:
            found |= self._readers.get(key, set())
            found.update(one for start, end, one in self._ranges if start <= key and (not end or key < end))
        return found

    def range_holders(self, start: bytes, end: bytes) -> set[TransactionId]:
        """The transactions that have locked the partition keys [start, end) against reads."""
        return {one for key, one in self._writers.items() if start <= key and (not end or key < end)}

    def read_holders(self, group: ReadGroup | ScanGroup) -> set[TransactionId]:
        """The transactions that have locked rows of a read."""
        if isinstance(group, ScanGroup):
            return self.range_holders(group.start, group.end)
        return {one for key in group.keys for one in self.key_holders(self._partition(key), write=False)}

    def holders(self, operations: Iterable[AtomicOperation]) -> set[TransactionId]:
        """The transactions whose locks forbid one of the operations."""
        found: set[TransactionId] = set()
        writers, readers, has_ranges = self._writers, self._readers, bool(self._ranges)
        for operation in operations:
            if type(operation) is Put and not has_ranges:  # the usual case, for speed
                key = self._partition(operation.key)
                if key not in writers and key not in readers:
                    continue
            if isinstance(operation, ReleaseLocks):
                continue
            if isinstance(operation, CheckRange):
                found |= self.range_holders(operation.start, operation.end)
            elif isinstance(operation, Append):
                found |= self._append_holders(operation.key)
            else:
                is_write = not isinstance(operation, CheckVersion)
                found |= self.key_holders(self._partition(operation.key), write=is_write)
        return found

    def _append_holders(self, prefix: bytes) -> set[TransactionId]:
        """The transactions that have locked a key that an append to the prefix can give."""
        first, last = appended_range(prefix)
        found = {one for start, end, one in self._ranges if start <= last and (not end or first < end)}
        for key in (*self._writers, *self._readers):
            if first <= key <= last:
                found |= self.key_holders(key, write=True)
        return found

    def _lock(self, transaction: TransactionId, held: PreparedWrites) -> None:
        self.prepared[transaction] = held
        for key, _ in held.writes:
            self._writers[key] = transaction
        for start, end in held.reads:
            if end == start + b"\0":
                self._readers.setdefault(start, set()).add(transaction)
            else:
                self._ranges.append((start, end, transaction))

    def _store(self, transaction: TransactionId, record: CommitRecord) -> None:
        key = metadata_key(COMMITTED_RECORD, transaction)
        if record.participants:
            self.commits[transaction] = record
            self._metadata.put(key, encode(record))
        else:
            self.commits.pop(transaction, None)
            self._metadata.delete(key)
