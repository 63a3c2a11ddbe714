"""Shards that have lost the disks of a majority of their replicas, and their recovery from one copy by hand."""

from collections.abc import Collection, Mapping

from zkv.core.coordinator.nodes.liveness import NodeConnection
from zkv.core.message import Message
from zkv.core.protocol.messages import AdminError, AdminOk, PromoteReplica, RecoverShard
from zkv.core.raft.quorum import majority
from zkv.core.shard.commands import EFFECT_NONE
from zkv.core.shard.descriptor import ShardDescriptor, members_of
from zkv.core.shard.recovery import RECOVERY_STEP
from zkv.core.shardmap.lost_disks import is_lost, lost_voters, needs_recovery
from zkv.core.shardmap.shard_map import ShardMap, is_live
from zkv.ids import NodeId


def recovery_advice(shard_map: ShardMap, info: ShardDescriptor) -> str:
    """Return the sentence that names the lost disks and the command that recovers the shard."""
    lost = lost_voters(shard_map, info)
    names = " and ".join(sorted(voter.node for voter in lost))
    remaining = sorted(voter.node for voter in info.membership.voters if voter not in lost)
    if not remaining:
        return f"shard {info.shard} has lost all its disks ({names}): its data is gone"
    return f"shard {info.shard} has no majority, because {names} lost their disks: run `zkv recover cluster`"


def recovery_reject_reason(shard_map: ShardMap, info: ShardDescriptor | None, node: NodeId) -> str:
    """Return why the shard cannot be recovered from the copy on the node, or ""."""
    if info is None:
        return "there is no such shard"
    source = next((voter for voter in info.membership.voters if voter.node == node), None)
    lost = lost_voters(shard_map, info)
    if not needs_recovery(shard_map, info):
        down = [voter.node for voter in info.membership.voters if voter not in lost and not is_live(shard_map, voter)]
        if not down:
            return f"a majority of the replicas of shard {info.shard} is alive"
        return (
            f"the disks of {' and '.join(sorted(down))} may still hold shard {info.shard}: start these nodes; "
            "if a disk is lost, start its node with an empty data directory"
        )
    if source is None or source in lost:
        return f"{node} has no copy of shard {info.shard}"
    return "" if is_live(shard_map, source) else f"{node} is down: start it first"


def damage_reject_reason(shard_map: ShardMap, info: ShardDescriptor, damaged: Collection[NodeId]) -> str:
    """Return why the shard must not continue from a damaged copy yet, or "". `damaged`: the nodes with such a copy.

    A voter that is down may be sound, and could get a majority without the chosen copy.
    """
    voters = [voter for voter in info.membership.voters if not is_lost(shard_map, voter)]
    if needs_recovery(shard_map, info):
        return ""
    if not all(voter.node in damaged or is_live(shard_map, voter) for voter in voters):  # the map lags behind a restart
        return recovery_reject_reason(shard_map, info, voters[0].node)
    sound = sorted(voter.node for voter in voters if voter.node not in damaged)
    if len(sound) >= majority(len(info.membership.voters)):
        return f"shard {info.shard} needs no recovery: {' and '.join(sound)} will repair the damaged copy"
    return ""


def is_only_copy(info: ShardDescriptor, node: NodeId) -> bool:
    """Whether the shard has one member, on this node."""
    return [member.node for member in members_of(info)] == [node]


def order_for_recovery(shard_map: ShardMap, request: RecoverShard) -> PromoteReplica | str:
    """Return the command for the node with the surviving copy, or why the request is refused."""
    info = shard_map.shards.get(request.shard)
    reason = recovery_reject_reason(shard_map, info, request.node)
    if info is not None and is_only_copy(info, request.node) and is_live(shard_map, info.membership.voters[0]):
        reason = ""  # only its node knows whether it is damaged
    if reason or info is None:
        return reason
    source = next(voter for voter in info.membership.voters if voter.node == request.node)
    version = info.membership.version + RECOVERY_STEP
    return PromoteReplica(source.incarnation, request.shard, source.replica, version)


def recovery_messages(
    source: bytes, request: RecoverShard, shard_map: ShardMap, connections: Mapping[NodeId, NodeConnection]
) -> list[tuple[bytes, Message]]:
    """Return the command for the node with the surviving copy, if the request is possible, and the reply."""
    order = order_for_recovery(shard_map, request)
    connection = connections.get(request.node)
    if isinstance(order, str) or connection is None:
        reason = order if isinstance(order, str) else f"{request.node} is not connected to this coordinator: try again"
        return [(source, AdminError(request.id, "NotPossible", reason, EFFECT_NONE))]
    return [(connection.source, order), (source, AdminOk(request.id, shard_map.version))]
