"""Applies the operations of an atomic batch: all of them, or none."""

from collections.abc import Callable, Iterable
from typing import cast

from zkv.core.shard.atomic_batch import (
    ANY_VERSION,
    Append,
    AtomicBatch,
    AtomicGroup,
    AtomicOperation,
    CheckRange,
    CheckVersion,
    ExtendTtl,
    IncrementWithTtl,
    PutWithTtl,
    RaiseVersion,
    ReleaseLocks,
    appended_range,
    has_only_puts,
)
from zkv.core.shard.commands import (
    ConditionError,
    Delete,
    Deleted,
    Failed,
    Increment,
    Incremented,
    Operation,
    Put,
    PutIf,
    Result,
)
from zkv.core.shard.descriptor import ShardDescriptor
from zkv.core.shard.expiry.expirations import Expirations
from zkv.core.shard.key_layout import ROW_HEADER_BYTES, SPACE_BYTES, VERSION_BYTES, KvReader, WriteBatch
from zkv.core.shard.row_writes import ReadRow
from zkv.core.shard.space_map import SpaceMap, scan
from zkv.core.shard.transactions.locks import TransactionTable
from zkv.core.shard.transactions.records import CommitShard, PreparedWrites, TransactionId

SingleWrite = Operation | Append | RaiseVersion

NOT_APPLIED = Failed(ConditionError.NOT_APPLIED, 0)
_LOCKED = Failed(ConditionError.LOCKED, 0)


class Overlay:
    """The changes of a batch that are not part of the turn yet. `get` shows them before the rows of the turn."""

    def __init__(self, rows: KvReader, turn: WriteBatch) -> None:
        self.changes: WriteBatch = {}
        self.turn = turn
        self._rows = rows

    def get(self, key: bytes) -> bytes | None:
        """The stored row, or None."""
        for changes in (self.changes, self.turn):
            if key in changes:
                return changes[key]
        return self._rows.get(key)


class AtomicApplier:
    """Applies the batches of one shard. `apply_write` applies one write to a set of changes and gives its result."""

    def __init__(
        self,
        rows: KvReader,
        partition: Callable[[bytes], bytes],
        apply_write: Callable[[SingleWrite, WriteBatch, ReadRow], Result],
        transactions: TransactionTable,
        expirations: Expirations,
    ) -> None:
        self._rows = rows
        self._partition = partition
        self._apply_write = apply_write
        self._transactions = transactions
        self._expirations = expirations

    def apply(self, client: bytes, batch: AtomicBatch, spaces: SpaceMap, changes: WriteBatch) -> list[Result]:
        """The results, in order. If one operation fails, none takes effect, and the others have NOT_APPLIED.

        A part of a transaction fails at once if it meets a lock. So no transaction with locks waits for another.
        """
        transactions, operations, commit = self._transactions, batch.operations, batch.commit_shard
        transaction = batch.transaction(client)
        holders = transactions.holders(operations) if transactions.prepared else None
        if holders and holders != {transaction}:
            return [_LOCKED] * len(operations)
        if has_only_puts(operations):
            return self._apply_puts(transaction, batch, cast(tuple[Put, ...], operations), changes)
        overlay = Overlay(self._rows, changes)
        results = self._apply_all(operations, spaces, overlay)
        if type(results[0]) is Failed:  # then all are
            return results
        if commit is not None:
            transactions.prepare(transaction, self._prepared(batch, commit, overlay, results))
            return [0 if type(result) is int else _without_version(result) for result in results]
        if type(operations[0]) is ReleaseLocks:
            transactions.take(TransactionId(client, operations[0].sequence))
        changes.update(overlay.changes)
        if batch.participants:
            transactions.commit(transaction, min(map(self._first_key, operations)), batch.participants)
        return results

    def _apply_puts(
        self, transaction: TransactionId, batch: AtomicBatch, puts: tuple[Put, ...], changes: WriteBatch
    ) -> list[Result]:
        """As `apply`. Puts cannot fail, so they need not be tried first."""
        commit = batch.commit_shard
        if commit is not None:
            writes = {self._partition(put.key): put.value for put in puts}
            ttls = self._changed_ttls(puts, [0] * len(puts)) if self._expirations.by_key else ()
            held = PreparedWrites(commit.table, commit.key, (), tuple(writes.items()), commit.map_version, ttls)
            self._transactions.prepare(transaction, held)
            return [0] * len(puts)
        if batch.participants:
            first = min([self._partition(put.key) for put in puts])
            self._transactions.commit(transaction, first, batch.participants)
        return [self._apply_write(put, changes, self._rows.get) for put in puts]

    def _prepared(
        self, batch: AtomicBatch, commit: CommitShard, overlay: Overlay, results: list[Result]
    ) -> PreparedWrites:
        """The new value of each key that changes. All other keys and ranges of the batch are only read."""
        writes = {key[SPACE_BYTES:]: value for key, value in overlay.changes.items()}
        reads: list[tuple[bytes, bytes]] = []
        for operation in batch.operations:
            key = self._first_key(operation)
            if isinstance(operation, CheckRange):
                reads.append((key, operation.end))
            elif key not in writes:
                reads.append((key, key + b"\0"))
        values = ((key, None if value is None else value[ROW_HEADER_BYTES:]) for key, value in writes.items())
        ttls = self._changed_ttls(batch.operations, results)
        return PreparedWrites(commit.table, commit.key, tuple(reads), tuple(values), commit.map_version, ttls)

    def _changed_ttls(
        self, operations: Iterable[AtomicOperation], results: Iterable[Result]
    ) -> tuple[tuple[bytes, int], ...]:
        """`PreparedWrites.ttls`, with the rules of `Expirations.written`. Until then, the locks keep the old TTLs."""
        ttls: dict[bytes, int] = {}
        for operation, result in zip(operations, results, strict=True):
            if isinstance(operation, PutWithTtl) or (isinstance(operation, IncrementWithTtl) and type(result) is int):
                ttls[self._partition(operation.key)] = operation.ttl_ms
            elif isinstance(operation, Put | PutIf | Delete) and (ttls or self._expirations.by_key):
                ttls[self._partition(operation.key)] = 0
        return tuple([(key, ttl_ms) for key, ttl_ms in ttls.items() if ttl_ms or key in self._expirations.by_key])

    def _first_key(self, operation: AtomicOperation) -> bytes:
        return operation.start if isinstance(operation, CheckRange) else self._partition(operation.key)

    def _apply_all(self, operations: tuple[AtomicOperation, ...], spaces: SpaceMap, overlay: Overlay) -> list[Result]:
        results: list[Result] = []
        for position, operation in enumerate(operations):
            if type(operation) is Put:
                results.append(self._apply_write(operation, overlay.changes, overlay.get))
                continue
            if isinstance(operation, CheckVersion):
                result = self._check_version(operation, spaces, overlay)
            elif isinstance(operation, CheckRange):
                result = self._check_range(operation, spaces, overlay)
            elif isinstance(operation, ReleaseLocks):
                result = 0
            elif isinstance(operation, PutWithTtl | ExtendTtl):
                result = self._apply_with_ttl(operation, spaces, overlay)
            elif isinstance(operation, IncrementWithTtl):
                result = self._increment_with_ttl(operation, spaces, overlay)
            else:
                result = self._apply_write(operation, overlay.changes, overlay.get)
            if type(result) is Failed:
                failed: list[Result] = [NOT_APPLIED] * len(operations)
                failed[position] = result
                return failed
            results.append(result)
        return results

    def _apply_with_ttl(self, operation: PutWithTtl | ExtendTtl, spaces: SpaceMap, overlay: Overlay) -> Result:
        """Check the version and store the value. `Expirations.written` sets the TTL if the whole batch takes effect."""
        if isinstance(operation, ExtendTtl) or operation.version != ANY_VERSION:
            checked = self._check_version(CheckVersion(operation.key, operation.version), spaces, overlay)
            if isinstance(operation, ExtendTtl) or type(checked) is Failed:
                return checked
        return self._apply_write(Put(operation.key, operation.value), overlay.changes, overlay.get)

    def _increment_with_ttl(self, operation: IncrementWithTtl, spaces: SpaceMap, overlay: Overlay) -> Result:
        """The type of the result shows whether the row is new, so that `Expirations.written` gives it the TTL."""
        is_new = overlay.get(spaces.row_key(self._partition(operation.key))) is None
        write = Put(operation.key, b"%d" % operation.by) if is_new else Increment(operation.key, operation.by)
        return self._apply_write(write, overlay.changes, overlay.get)

    def holds(self, checks: tuple[CheckVersion | CheckRange, ...], spaces: SpaceMap) -> bool:
        """Whether all conditions hold in the engine, as of the last finished turn."""
        none = Overlay(self._rows, {})
        results = [
            self._check_version(check, spaces, none)
            if isinstance(check, CheckVersion)
            else self._check_range(check, spaces, none)
            for check in checks
        ]
        return all(type(result) is not Failed for result in results)

    def _check_version(self, check: CheckVersion, spaces: SpaceMap, overlay: Overlay) -> Result:
        found = _version(overlay.get(spaces.row_key(self._partition(check.key))))
        holds = found > 0 if check.version == ANY_VERSION else found == check.version
        return found if holds else Failed(ConditionError.VERSION, found)

    def _check_range(self, check: CheckRange, spaces: SpaceMap, overlay: Overlay) -> Result:
        rows, newest = range_fingerprint(self._rows, spaces, overlay, check.start, check.end, rows_max=check.rows)
        return newest if (rows, newest) == (check.rows, check.newest) else Failed(ConditionError.RANGE, newest)


def range_fingerprint(
    rows: KvReader, spaces: SpaceMap, overlay: Overlay, start: bytes, end: bytes, *, rows_max: int
) -> tuple[int, int]:
    """(number of rows, highest version) of the partition keys [start, end). Above `rows_max` rows: (one more, 0).

    The rows of the engine and the turn's changes are one state: which row is in which differs between replicas. So the
    result must not depend on where the scan stops.
    """
    ranges = spaces.ranges(start, end)
    changed = {
        key: value
        for part in (overlay.turn, overlay.changes)
        for key, value in part.items()
        if any(first <= key and (not after or key < after) for first, after in ranges)
    }
    versions = [_version(value) for value in changed.values() if value is not None]
    stored = scan(rows, ranges)
    for key, value in stored:
        if key not in changed:
            versions.append(_version(value))
        if len(versions) > rows_max:
            break
    del stored  # closes the iterator
    return (len(versions), max(versions, default=0)) if len(versions) <= rows_max else (rows_max + 1, 0)


def _version(stored: bytes | None) -> int:
    return int.from_bytes(stored[:VERSION_BYTES], "big") if stored else 0


def _without_version(result: Result) -> Result:
    """The result of a prepared operation. Its row gets a version when the transaction has committed (rule 33)."""
    match result:
        case Deleted():
            return Deleted(result.existed, 0)
        case Incremented():
            return Incremented(result.value, 0)
        case Failed():
            return result
        case _:
            return 0


def atomic_group_bytes(group: AtomicGroup, own: ShardDescriptor, partition: Callable[[bytes], bytes]) -> int:
    """Size of the keys and values in bytes, or -1 if a key or a range is outside the shard's range."""
    size = 0
    for operation in group.operations:
        if type(operation) is Put:  # the usual case, for speed
            key = partition(operation.key)
            is_inside = own.start <= key and (not own.end or key < own.end)
            size += len(key) + len(operation.value)
        elif isinstance(operation, CheckRange):
            is_inside = own.start <= operation.start and (not own.end or b"" < operation.end <= own.end)
            size += len(operation.start) + len(operation.end)
        elif isinstance(operation, Append):
            first, last = appended_range(operation.key)
            is_inside = partition(first) == first and own.owns(first) and own.owns(last)  # only in a range table
            size += len(last) + len(operation.value)
        else:
            key = partition(operation.key)
            is_inside = own.owns(key)
            size += len(key) + (len(operation.value) if isinstance(operation, Put | PutIf | PutWithTtl) else 0)
        if not is_inside:
            return -1
    return size


def write_bytes(operations: tuple[Operation, ...], own: ShardDescriptor, partition: Callable[[bytes], bytes]) -> int:
    """As `atomic_group_bytes`, for the operations of a write group. This is on the hot path."""
    start, end = own.start, own.end
    size = 0
    for operation in operations:
        key = partition(operation.key)
        if key < start or (end and key >= end):
            return -1
        size += len(key)
        if type(operation) is Put or type(operation) is PutIf:
            size += len(operation.value)
    return size
