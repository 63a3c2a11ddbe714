"""The rows of a damaged replica while its log is applied: which are known, and which operations they decide."""

from collections.abc import Iterable, Iterator

from zkv.core.shard import atomic_batch as a
from zkv.core.shard.block_puts import rows_of
from zkv.core.shard.commands import Delete, Put, PutIf
from zkv.core.shard.key_layout import SPACE_BYTES, WriteBatch, unpack_row
from zkv.core.shard.large_values.rows import is_piece
from zkv.core.shard.range_deletion import onward_range
from zkv.core.shard.salvage.key_ranges import KeyRanges, only
from zkv.core.shard.salvage.records import KeyRange, Unknown
from zkv.core.shard.state_machine import ShardStateMachine


class KnownRows:
    """Invariant, unless `lacks_state`: outside `lost`, each row has the value that a sound replica has.

    It also has the same version, unless both versions are above `exact_to`. `unused` is above every version that a
    sound replica can have given.
    """

    def __init__(self, machine: ShardStateMachine, turn: WriteBatch, unknown: Unknown, unused: int) -> None:
        self.lost = KeyRanges(unknown.rows)
        self.lacks_state = unknown.lacks_state
        self.exact_to = unknown.exact_to
        self._machine = machine
        self._turn = turn
        self._unused = unused
        self._emptied: set[KeyRange] = set()  # all appends to a prefix lose the same range, which is read only once
        has_lost_ttls = any(self.lost.has(key) for key in machine.expirations.old.by_key)  # no entry names these
        if self.lacks_state or self.exact_to is not None or has_lost_ttls:
            self.use_new_versions()

    def use_new_versions(self) -> None:
        """Continue with versions that were never used, because the next step takes an unknown number of them."""
        if self.exact_to is None:
            self.exact_to = self._machine.counter
        self._machine.counter = max(self._machine.counter, self._unused)

    def lose(self, keys: KeyRange) -> None:
        """Delete the rows of a range, and count it as lost. Pieces are deleted later, with their uploads."""
        machine, (start, end) = self._machine, keys
        self.note_writes()
        if keys in self._emptied and self.lost.covers(keys):
            return
        self._emptied.add(keys)
        named = [start] if keys == only(start) else [key for key, _ in stored_rows(machine, self._turn, start, end)]
        for key in named:
            if not is_piece(key):
                machine.rows.change(self._turn, key, machine.counter, None)
        machine.rows.report_changes(self._turn)
        self.lost.add(keys)

    def note_writes(self) -> None:
        """Count the rows that the machine has written since the last call as known."""
        for engine_key in self._machine.rows.changed:
            if self.lost.has(key := engine_key[SPACE_BYTES:]):
                self.lost.remove(only(key))
        self._machine.rows.report_changes(self._turn)

    def may_lack(self, keys: KeyRange) -> bool:
        """Whether a row of this range may be missing. One that a lost range has is current, unless `lacks_state`."""
        if not self.lost.overlaps(keys):
            return False
        return keys != only(keys[0]) or self._machine.rows.stored(self._turn, keys[0]) is None

    def is_exact(self, version: int) -> bool:
        """Whether a known row has this version here exactly if it has it in a sound replica."""
        return self.exact_to is None or version <= self.exact_to

    def keys_of(self, operation: a.AtomicOperation) -> KeyRange:
        """Return the keys that the operation can read or write."""
        if isinstance(operation, a.CheckRange):
            return operation.start, operation.end
        key = self._machine.partition(operation.key)
        if isinstance(operation, a.Append):
            last = self._machine.counter if self.exact_to is None else self.exact_to
            return a.appended_key(key, last + 1), a.appended_key(key, self._unused)
        if isinstance(operation, a.PutBlock):
            return key, rows_of(operation).keys[-1] + b"\0"
        if isinstance(operation, a.DeleteOnward):
            return onward_range(operation, self._machine.descriptor, self._machine.partition) or only(key)
        return only(key)

    def decides(self, operation: a.AtomicOperation, *, is_part: bool) -> bool:
        """Whether the operation has the same effect here as in a sound replica. `is_part`: see AtomicBatch."""
        if self.lacks_state and is_part:
            return False
        if isinstance(operation, a.Append):  # its key is its version
            return self.exact_to is None
        if isinstance(operation, a.PutLarge) and self._has_lost_upload(operation):
            return False
        if self._ignores_row(operation, is_part=is_part):
            return True
        version = operation.newest if isinstance(operation, a.CheckRange) else _required_version(operation)
        return not self.lacks_state and self.is_exact(version) and not self.may_lack(self.keys_of(operation))

    def refutes(self, operations: Iterable[a.AtomicOperation]) -> bool:
        """Whether a known row fails a condition of this batch, whatever the lost rows were."""
        earlier = KeyRanges()
        for operation in () if self.lacks_state else operations:
            keys, required = self.keys_of(operation), _required_version(operation)
            is_binding = required != a.ANY_VERSION and not isinstance(operation, a.CheckFirstByte | a.CheckNoHistory)
            if is_binding and not self.may_lack(keys) and not earlier.overlaps(keys):
                stored = self._machine.rows.get(self._turn, keys[0])
                found = unpack_row(stored).version if stored else 0
                if found != required and self.is_exact(min(found, required)):
                    return True
            earlier.add(keys)
        return False

    def _ignores_row(self, operation: a.AtomicOperation, *, is_part: bool) -> bool:
        if isinstance(operation, a.CheckNoHistory):
            return not (is_part or self.lacks_state or self._machine.rows.keeps_changes)
        if isinstance(operation, a.PutWithTtl | a.PutLarge) or (type(operation) is Delete and not is_part):
            return operation.version == a.ANY_VERSION
        if type(operation) is a.PutNewBlock:
            return False
        raises = isinstance(operation, a.RaiseVersion | a.RaiseClock)
        return raises or isinstance(operation, Put | a.PutBlock | a.PutPiece | a.EndUpload | a.ReleaseLocks)

    def _has_lost_upload(self, operation: a.PutLarge) -> bool:
        """Whether the upload is incomplete here, perhaps only because a piece was skipped."""
        key = self._machine.partition(operation.key)
        return self.exact_to is not None and self._machine.uploads.named_by(key, operation.value) is None


def stored_rows(
    machine: ShardStateMachine, turn: WriteBatch, start: bytes, end: bytes
) -> Iterator[tuple[bytes, bytes]]:
    """Yield the partition key and the row for all keys [start, end), also pieces, in no particular order."""
    for first, after in machine.spaces.ranges(start, end):
        yield from [(key[SPACE_BYTES:], row) for key, row in turn.items() if row and first <= key < after]
        for key, stored in machine.rows.engine.scan(first, after):
            if key not in turn:
                yield key[SPACE_BYTES:], stored


def _required_version(operation: a.AtomicOperation) -> int:
    if isinstance(operation, PutIf | Delete | a.CheckVersion | a.PutWithTtl | a.ExtendTtl | a.PutLarge):
        return operation.version
    return a.ANY_VERSION
