"""Which replicas can never return by the shard map, and which shards have lost their majority that way."""

from zkv.core.raft.messages import Member
from zkv.core.raft.quorum import majority
from zkv.core.shard.descriptor import ShardDescriptor, ShardState
from zkv.core.shardmap.messages import NodeAdminState
from zkv.core.shardmap.shard_map import ShardMap


def is_lost(shard_map: ShardMap, member: Member) -> bool:
    """Whether the replica can never return: its node was removed or has a new data directory (rule 1)."""
    node = shard_map.nodes.get(member.node)
    return node is None or node.incarnation != member.incarnation or node.admin_state == NodeAdminState.REMOVED


def lost_voters(shard_map: ShardMap, info: ShardDescriptor) -> list[Member]:
    """Return the voters that can never return."""
    return [voter for voter in info.membership.voters if is_lost(shard_map, voter)]


def needs_recovery(shard_map: ShardMap, info: ShardDescriptor) -> bool:
    """Whether the shard is ACTIVE, and the remaining disks of its voters can never form a majority again."""
    voters = info.membership.voters
    remaining = len(voters) - len(lost_voters(shard_map, info))
    return info.state == ShardState.ACTIVE and remaining < majority(len(voters))
