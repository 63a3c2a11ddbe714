"""Rejections before a request has any effect: the node does not lead the shard, or the shard has changed."""

from collections.abc import Sequence
from typing import NamedTuple

import msgspec

from zkv.core.multiraft.multiraft import LocalReplica
from zkv.core.protocol.cluster_recovery import RECOVERY_ADVICE
from zkv.core.protocol.frames import RequestFrame
from zkv.core.shard import rejections
from zkv.core.shard.commands import EFFECT_NONE, Reason, Rejected
from zkv.core.shard.descriptor import ShardDescriptor
from zkv.core.shard.records import ReplicaRecord
from zkv.core.shard.request_groups import Group
from zkv.core.shard.roles import role_rejection
from zkv.core.shard.state_machine import ShardStateMachine
from zkv.core.shardmap.key_texts import keys_text
from zkv.core.shardmap.shard_map import ShardMap
from zkv.ids import NodeId

_SPLIT_RETRY_MS = 5
_REPAIR_RETRY_MS = 100
_BACKLOGGED_RETRY_MS = 5  # a client that gets this refusal has read the replies before it


def local_descriptor(hosted: LocalReplica[ShardStateMachine], machine: ShardStateMachine) -> ShardDescriptor:
    """The shard's descriptor by the local replica, with the leader that it knows."""
    replica = hosted.replica
    return msgspec.structs.replace(machine.descriptor, leader=replica.leader, term=replica.published_term)


def reject_reason(group: Group, hosted: LocalReplica[ShardStateMachine], machine: ShardStateMachine) -> Rejected | None:
    """Return a rejection if the shard is frozen, its role refuses the request, or the range version differs.

    A read that has waited must be checked again before it is served.
    """
    if group.id >= machine.first_checked_id and (refused := role_rejection(machine.role, group)):
        return refused
    if machine.merging.state.frozen is not None:
        return rejections.frozen(group)
    if group.range_version != machine.descriptor.range_version:
        return rejections.stale_range(group, local_descriptor(hosted, machine))
    return None


def rejected_during_split(group: Group) -> Rejected:
    """Return the rejection of a write with `w` below a majority while its shard is split or merged.

    Such a write would be acknowledged before the split rejects it (rule 18).
    """
    return Rejected(
        group.id, Reason.UNAVAILABLE, EFFECT_NONE, "the shard is being split or merged", retry_ms=_SPLIT_RETRY_MS
    )


def not_leader(
    group: Group, leader: NodeId, me: NodeId, descriptor: ShardDescriptor | None, missing: Sequence[NodeId] = ()
) -> Rejected:
    """Return the rejection of a request for a shard that this node does not lead.

    It is NOT_LEADER with a redirect to `leader`, UNAVAILABLE if no other node leads, or NO_SHARD without a
    `descriptor`. `missing` has the nodes with a replica that do not answer, for the error text.
    """
    if descriptor is None:
        return Rejected(group.id, Reason.NO_SHARD, EFFECT_NONE, "this node does not know the shard")
    if not leader or leader == me:
        detail = "the shard has no leader"
        if missing:
            detail += f": no answer from {' and '.join(sorted(missing))}"
        if 2 * len(missing) >= len(descriptor.membership.voters):
            detail += f" ({RECOVERY_ADVICE})"
        return Rejected(group.id, Reason.UNAVAILABLE, EFFECT_NONE, detail, descriptor=descriptor)
    return Rejected(group.id, Reason.NOT_LEADER, EFFECT_NONE, f"the shard's leader is {leader}", descriptor=descriptor)


def damage_text(record: ReplicaRecord, shard_map: ShardMap | None) -> str:
    """Return the sentence that names the table and the keys of a damaged replica."""
    info, (start, end) = record.descriptor, record.damage or (b"", b"")
    table = shard_map.tables.get(info.table) if shard_map is not None else None
    keys = keys_text(info.partitioner, start, end)
    return f"the replica of shard {info.shard} of table {table.name if table else info.table} is damaged in {keys}"


def damaged(group: Group, record: ReplicaRecord, me: NodeId, shard_map: ShardMap | None) -> Rejected:
    """Return the rejection of a request by a damaged replica that knows no leader."""
    detail = f"on {me}, {damage_text(record, shard_map)}, and no sound replica leads (see `zkv recover cluster`)"
    shown = shard_map.shards.get(group.shard) if shard_map is not None else None
    return Rejected(group.id, Reason.UNAVAILABLE, EFFECT_NONE, detail, descriptor=shown)


def others_full(hosted: LocalReplica[ShardStateMachine]) -> str:
    """Return the detail of a DISK_FULL rejection if full disks leave no majority of live voters, else ""."""
    if not hosted.replica.lacks_disk_quorum():
        return ""
    return "too many replicas have full disks: no majority can accept writes"


class Refusal(NamedTuple):
    """Why a request group is not served. It had no effect."""

    reason: Reason
    detail: str
    retry_ms: int = 0


def without_space(hosted: LocalReplica[ShardStateMachine], detail: str) -> Refusal:
    """Return the refusal of a write that no majority can store. It is temporary if a repair will make room."""
    leader = hosted.replica.leader_state
    peers = [] if leader is None or hosted.replica.disk_full else list(leader.peers.values())
    if any(peer.is_damaged and peer.disk_full for peer in peers):
        return Refusal(Reason.OVERLOADED, "the shard waits for the repair of a damaged replica", _REPAIR_RETRY_MS)
    return Refusal(Reason.DISK_FULL, detail)


def frame_refusal(frame: RequestFrame, cluster: int, *, backlogged: bool) -> Refusal | None:
    """Return why a client's frame is refused as a whole, or None.

    The reasons are that the node has no `cluster` yet, that the frame names another one, or that the client is
    `backlogged`: it does not read its replies.
    """
    if not cluster:
        return Refusal(Reason.UNAVAILABLE, "this node has not joined a cluster yet")
    if frame.cluster and frame.cluster != cluster:
        return Refusal(Reason.WRONG_CLUSTER, "this node belongs to another cluster")
    if backlogged:
        return Refusal(Reason.OVERLOADED, "the client does not read its replies", _BACKLOGGED_RETRY_MS)
    return None
