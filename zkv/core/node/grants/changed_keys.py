"""The keys whose rows a write or a log entry can change (rule 58)."""

from collections.abc import Callable, Iterable
from typing import Final

from zkv.core.raft.messages import EntryKind
from zkv.core.shard.atomic_batch import (
    CHANGING_ROWS,
    Append,
    CheckRange,
    DeleteOnward,
    PutBlock,
)
from zkv.core.shard.block_puts import puts_of
from zkv.core.shard.eviction import named_keys
from zkv.core.shard.key_layout import VERSION_BYTES
from zkv.core.shard.records import decode_batch
from zkv.core.shard.request_groups import WritingGroup

NAMING_KEYS: Final = frozenset({EntryKind.BATCH, EntryKind.EVICT_ROWS})
# A kind in neither set ends all leases of its shard first.
KEEPING_GRANTS: Final = frozenset(
    {
        EntryKind.NOOP,
        EntryKind.EVICT,
        EntryKind.CLOSE,
        EntryKind.CHANGE_RETENTION,
        EntryKind.DROP_UPLOADS,
        EntryKind.ABSORB,  # adds only keys of another range
        EntryKind.MERGE,
        EntryKind.ADVANCE_CLOCK,  # a holder drops a row before its expiry time
        EntryKind.EXPIRE,
        EntryKind.RESOLVE,  # changes only locked rows, which have no grants
    }
)


def prefix_of(key: bytes) -> bytes:
    """The prefix of the append that could give this key."""
    return key[:-VERSION_BYTES]


class ChangedKeys:
    """The rows that some writes can change: user keys, and the prefixes of appends.

    An append is known only by its prefix, because it gets its key when it is applied. Any key that begins with one of
    `cleared` can be deleted.
    """

    __slots__ = ("cleared", "keys", "prefixes")

    def __init__(self) -> None:
        self.keys: set[bytes] = set()
        self.prefixes: set[bytes] = set()
        self.cleared: tuple[bytes, ...] = ()

    def covers(self, key: bytes) -> bool:
        """Whether the writes can create, change or delete the row with this key."""
        return key in self.keys or prefix_of(key) in self.prefixes or key.startswith(self.cleared)

    def overlaps(self, other: "ChangedKeys") -> bool:
        """Whether both name the same key or prefix."""
        return not (self.keys.isdisjoint(other.keys) and self.prefixes.isdisjoint(other.prefixes))

    def add(self, other: "ChangedKeys") -> None:
        """Add the keys and prefixes of another change."""
        self.keys |= other.keys
        self.prefixes |= other.prefixes
        self.cleared += other.cleared


def changed_by_groups(groups: Iterable[WritingGroup]) -> ChangedKeys:
    """Return the keys that these request groups can change.

    A prepare counts like the writes that it holds: after it, the transaction can commit without asking this shard.
    """
    changed = ChangedKeys()
    for group in groups:
        for operation in group.operations:
            if isinstance(operation, Append):
                changed.prefixes.add(operation.key)
            elif isinstance(operation, PutBlock):
                changed.keys.update([put.key for put in puts_of(operation)])
            elif type(operation) in CHANGING_ROWS:
                assert not isinstance(operation, CheckRange)
                changed.keys.add(operation.key)
            if type(operation) is DeleteOnward:
                changed.cleared += (operation.prefix,)
    return changed


def changed_by_entry(kind: int, payload: bytes, user_key: Callable[[bytes], bytes]) -> ChangedKeys:
    """The keys that an entry names. `user_key` converts a partition key."""
    if kind == EntryKind.BATCH:
        return changed_by_groups(decode_batch(payload))
    changed = ChangedKeys()
    if kind == EntryKind.EVICT_ROWS:
        changed.keys.update(map(user_key, named_keys(payload)))
    return changed
