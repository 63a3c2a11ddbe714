"""Decides whether entries take the same versions when they are applied again without some lost rows (rule 77)."""

from collections.abc import Iterable, Iterator, Sequence

from zkv.core.raft.messages import Entry, EntryKind
from zkv.core.shard.atomic_batch import Append, AtomicBatch, AtomicGroup, CheckRange, PutLarge, appended_range
from zkv.core.shard.commands import Put
from zkv.core.shard.eviction import named_keys
from zkv.core.shard.records import decode_batch, expire_of
from zkv.core.shard.state_machine import Partition, ShardStateMachine

KeyRange = tuple[bytes, bytes]  # [start, end) of partition keys; an `end` of b"" means no end


def may_shift_versions(machine: ShardStateMachine, entries: Sequence[Entry], lost: KeyRange) -> bool:
    """Whether the machine's next `entries` could take another number of versions without the rows in `lost`."""
    ranges = [one for entry in entries for one in _deciding_ranges(entry, machine.partition)]
    if any(entry.kind == EntryKind.ADVANCE_CLOCK or expire_of(entry) is not None for entry in entries):
        ranges += _single_keys(_keys_of_old_records(machine))
    first, after = lost
    return any((not after or start < after) and (not end or first < end) for start, end in ranges)


def _deciding_ranges(entry: Entry, partition: Partition) -> Iterator[KeyRange]:
    """Yield the keys that the entry names, if their rows can decide how many versions it takes.

    Each operation of a WriteGroup takes one version, also if it fails. The other kinds of entries count by their
    payload and the shard's metadata.
    """
    if (expire := expire_of(entry)) is not None:
        yield from _single_keys(expire.keys)
    if entry.kind == EntryKind.EVICT_ROWS:
        yield from _single_keys(named_keys(entry.payload))
    elif entry.kind == EntryKind.BATCH:
        groups = [group for group in decode_batch(entry.payload) if isinstance(group, AtomicGroup)]
        yield from [one for group in groups for batch in group.batches for one in _batch_ranges(batch, partition)]


def _batch_ranges(batch: AtomicBatch, partition: Partition) -> Iterator[KeyRange]:
    """Yield the keys of all operations but plain puts. A prepared put counts, because it may delete an expired row."""
    for operation in batch.operations:
        if isinstance(operation, CheckRange):
            yield operation.start, operation.end
            continue
        if isinstance(operation, Append | PutLarge):  # an appended row can hold the upload that a PutLarge names
            first, last = appended_range(operation.key)
            yield first, last + b"\0"
        if not isinstance(operation, Append) and (type(operation) is not Put or batch.commit_shard is not None):
            yield from _single_keys([partition(operation.key)])


def _keys_of_old_records(machine: ShardStateMachine) -> list[bytes]:
    """Return the keys that have an old expiry record or get one by a commit. They expire without being named."""
    keys, transactions = list(machine.expirations.old.by_key), machine.transactions
    if not machine.expirations.in_rows:
        keys += [
            key for one in transactions.prepared for part in transactions.parts_of(one) for key, _ in part.held.ttls
        ]
    return keys


def _single_keys(keys: Iterable[bytes]) -> list[KeyRange]:
    return [(key, key + b"\0") for key in keys]
