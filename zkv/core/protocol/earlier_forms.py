"""The form in which a client or a forwarding node sends atomic batches to a node of an earlier protocol."""

from zkv.core.protocol import features
from zkv.core.shard.atomic_batch import AtomicGroup
from zkv.core.shard.optional_operations import in_plain_form
from zkv.core.shard.unique_appends import declined


def in_form_for(protocol: int, group: AtomicGroup) -> AtomicGroup:
    """Return the request group without the operations that the node cannot decode. 0: it has stated no protocol."""
    if protocol >= features.UNIQUE_APPENDS.since:
        return group
    return declined(group if protocol >= features.OPTIONAL_OPERATIONS.since else in_plain_form(group))
