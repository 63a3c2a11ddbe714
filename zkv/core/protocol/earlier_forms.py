"""The form in which a client or a forwarding node sends a request group to a node of the previous protocol."""

from typing import Final, cast

from msgspec.structs import astuple

from zkv.core.message import Message
from zkv.core.protocol.features import READ_STAMPS, RESTORED_BLOCKS
from zkv.core.shard.atomic_batch import AtomicGroup, PutBlock
from zkv.core.shard.block_puts import without_blocks
from zkv.core.shard.changefeed.messages import BeginChanges, ReadChanges
from zkv.core.shard.changefeed.timed_messages import ReadTimedChanges
from zkv.core.shard.grants.reservations import Reserve
from zkv.core.shard.job_scan import ScanJobs
from zkv.core.shard.large_values.read_groups import ReadHeaderChanges, ReadHeaders, ScanHeaders
from zkv.core.shard.request_groups import Group
from zkv.core.shard.stamped_reads import StampedRead, StampedReserve, StampedScan

# These requests have the same protocol as READ_STAMPS. Each earlier form lacks only the last fields.
_EARLIER: Final[dict[type[Message], type[Message]]] = {
    StampedRead: ReadHeaders,
    BeginChanges: ReadChanges,
    ScanJobs: ScanHeaders,
    StampedScan: ScanHeaders,
    StampedReserve: Reserve,
    ReadTimedChanges: ReadHeaderChanges,
}


def in_form_for(protocol: int, group: Group) -> Group:
    """Return the request group in a form that a node of this protocol can decode. 0: it has stated no protocol."""
    if protocol < RESTORED_BLOCKS.since and isinstance(group, AtomicGroup) and PutBlock in map(type, group.operations):
        return without_blocks(group)
    if protocol >= READ_STAMPS.since or type(group) not in _EARLIER:
        return group
    earlier = _EARLIER[type(group)]
    return cast(Group, earlier(*astuple(group)[: len(earlier.__struct_fields__)]))
