"""The operations of protocol 6 that only save work, and their plain forms.

Their callers accept the effect of the plain form too. So a client, a forwarding node or a leader can replace them for a
process of protocol 5, and no caller needs to know the protocols in the cluster.
"""

from typing import Final

from msgspec.structs import replace

from zkv.core.shard.atomic_batch import AtomicGroup, AtomicOperation, CheckNoHistory, CheckVersion, DeleteOnward
from zkv.core.shard.commands import Delete

OPTIONAL: Final[frozenset[type]] = frozenset({CheckNoHistory, DeleteOnward})


def in_plain_form(group: AtomicGroup, kinds: frozenset[type] = OPTIONAL) -> AtomicGroup:
    """Return the request group with the plain form of each operation of these kinds."""
    if kinds.isdisjoint(map(type, group.operations)):
        return group
    batches = [
        replace(batch, operations=tuple([_plain(one) if type(one) in kinds else one for one in batch.operations]))
        for batch in group.batches
    ]
    return replace(group, batches=tuple(batches))


def _plain(operation: AtomicOperation) -> AtomicOperation:
    if isinstance(operation, DeleteOnward):
        return Delete(operation.key, operation.version)
    assert isinstance(operation, CheckNoHistory)
    return CheckVersion(operation.key, operation.version)
