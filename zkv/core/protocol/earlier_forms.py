"""The form in which a client or a forwarding node sends a request group to a node of the previous protocol."""

from typing import Final, cast

from msgspec.structs import astuple

from zkv.core.message import Message
from zkv.core.protocol.features import READ_STAMPS
from zkv.core.shard.grants.reservations import Reserve
from zkv.core.shard.large_values.read_groups import ReadHeaders, ScanHeaders
from zkv.core.shard.request_groups import Group
from zkv.core.shard.stamped_reads import StampedRead, StampedReserve, StampedScan

# Each earlier form lacks only the last fields.
_UNSTAMPED: Final[dict[type[Message], type[Message]]] = {
    StampedRead: ReadHeaders,
    StampedScan: ScanHeaders,
    StampedReserve: Reserve,
}


def in_form_for(protocol: int, group: Group) -> Group:
    """Return the request group in a form that a node of this protocol can decode. 0: it has stated no protocol."""
    if protocol >= READ_STAMPS.since or type(group) not in _UNSTAMPED:
        return group
    earlier = _UNSTAMPED[type(group)]
    return cast(Group, earlier(*astuple(group)[: len(earlier.__struct_fields__)]))
