"""A split: one log entry divides a shard at a key, in the same way on every replica (rules 14, 15, 20, 22).

The shard keeps its id, its log, and the keys below the split key. The new shard has ids from the coordinator. It begins
with the remaining rows, which stay in place, copies of the sessions and their floor, and the version counter.

Both ranges get the next range version. Requests for the old range are therefore rejected, even if they follow the split
in the log. A split that does not match the shard's state when it is applied has no effect.
"""

from typing import NamedTuple

import msgspec

from zkv.core.message import Message
from zkv.core.raft.membership import find
from zkv.core.raft.messages import Member, Membership
from zkv.core.shard.descriptor import ShardDescriptor, ShardState
from zkv.core.shard.records import SessionRecord
from zkv.core.shard.space_map import SpaceMap
from zkv.ids import ClientId, ReplicaId, ShardId


class Split(Message, frozen=True, gc=False):
    """The log entry. `at` is a partition key, the first one of the new shard.

    `range_version` and `member_version` must match the shard when the entry is applied. `members`: the new shard's
    membership, one voter for each voter of the old shard, on the same nodes.
    """

    at: bytes
    range_version: int
    member_version: int
    shard: ShardId
    members: Membership


class SplitResult(NamedTuple):
    """The new shard on this node. `replica`: its local replica, or None if it has none here.

    `spaces`: those of its rows. The sessions and the metadata are copies, to be stored separately.
    """

    descriptor: ShardDescriptor
    replica: ReplicaId | None
    spaces: SpaceMap
    counter: int
    floor: bytes
    sessions: dict[ClientId, SessionRecord]
    metadata: dict[bytes, bytes]
    older: tuple[tuple[int, int], ...] = ()  # see ReplicaRecord


encode = msgspec.msgpack.Encoder().encode
_decoder = msgspec.msgpack.Decoder(Split)


def decode_split(payload: bytes) -> Split:
    """Decode the payload of a SPLIT entry. Raises ValueError for anything else."""
    return _decoder.decode(payload)


def split_reject_reason(info: ShardDescriptor, split: Split) -> str:
    """Why the shard cannot be split like this now, or ""."""
    if info.range_version != split.range_version:
        return f"its range has version {info.range_version}, not {split.range_version}"
    if info.membership.version != split.member_version:
        return f"its membership has version {info.membership.version}, not {split.member_version}"
    if info.membership.learners:
        return "the shard has a learner"
    if not info.owns(split.at) or split.at == info.start:
        return "the split key is not inside its range"
    nodes = [(voter.node, voter.incarnation) for voter in info.membership.voters]
    if [(voter.node, voter.incarnation) for voter in split.members.voters] != nodes or split.members.learners:
        return "the new shard's replicas are not on the nodes of its voters"
    return ""


def left_of(info: ShardDescriptor, split: Split) -> ShardDescriptor:
    """The descriptor of the old shard after the split."""
    return msgspec.structs.replace(info, end=split.at, range_version=info.range_version + 1)


def right_of(info: ShardDescriptor, split: Split) -> ShardDescriptor:
    """Return the descriptor of the new shard of a split, which has the keys from `split.at` on."""
    return ShardDescriptor(
        split.shard,
        info.table,
        split.at,
        info.end,
        info.range_version + 1,
        split.members,
        state=ShardState.ACTIVE,
        partitioner=info.partitioner,
    )


def local_child_replica(info: ShardDescriptor, split: Split, replica: ReplicaId) -> ReplicaId | None:
    """Return the id of the new shard's replica on the same node as the old shard's `replica`, or None."""
    local = find(info.membership, replica)
    return next(
        (voter.replica for voter in split.members.voters if local is not None and _on_same_node(voter, local)), None
    )


def _on_same_node(one: Member, other: Member) -> bool:
    return (one.node, one.incarnation) == (other.node, other.incarnation)
