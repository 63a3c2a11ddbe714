"""Replaces `AppendUnique` by operations that a log can hold (rule 52).

The leader makes it a put whose key has the shard's next version. That put has a condition, so it takes a version even
when it is only prepared. Thus each append after the transaction's commit gets a higher key.

Where that is not possible, as at a new leader, the append is *declined*: it becomes a condition that never
holds. The batch keeps its sequence numbers. So if an earlier attempt has taken effect, the client gets its results.
Otherwise the batch fails for good, and the client makes the puts itself.
"""

from collections.abc import Callable
from typing import Final

from msgspec.structs import replace

from zkv import limits
from zkv.core.shard.atomic_batch import AppendUnique, AtomicGroup, AtomicOperation, CheckVersion, appended_key
from zkv.core.shard.commands import PutIf

NO_VERSION: Final = 2**63 - 1


def as_put(append: AppendUnique, counter: int) -> PutIf:
    """Return the put for a shard whose version counter has this value."""
    return PutIf(appended_key(append.key, counter + 1) + append.suffix, append.value, 0)


def with_keys(group: AtomicGroup, counter: int, partition: Callable[[bytes], bytes]) -> AtomicGroup:
    """Turn the unique appends into puts. Those in a hash table or with too long a key are declined."""

    def replaced(append: AppendUnique) -> AtomicOperation:
        put = as_put(append, counter)
        return put if len(put.key) <= limits.KEY_BYTES_MAX and partition(put.key) == put.key else _failing(append)

    return _replace_appends(group, replaced)


def declined(group: AtomicGroup) -> AtomicGroup:
    """Turn the unique appends into conditions that fail."""
    return _replace_appends(group, _failing) if AppendUnique in map(type, group.operations) else group


def _failing(append: AppendUnique) -> AtomicOperation:
    return CheckVersion(append.key, NO_VERSION)


def _replace_appends(group: AtomicGroup, replaced: Callable[[AppendUnique], AtomicOperation]) -> AtomicGroup:
    batches = []
    for batch in group.batches:
        operations = [replaced(one) if isinstance(one, AppendUnique) else one for one in batch.operations]
        batches.append(replace(batch, operations=tuple(operations)))
    return replace(group, batches=tuple(batches))
