"""The descriptor of a shard: a range of one table's partition keys, an epoch, and replicas."""

from enum import IntEnum

from zkv.core.message import Message
from zkv.core.raft.messages import Member, Membership
from zkv.ids import NodeId, ReplicaId, ShardId, TableId


class ShardState(IntEnum):
    """Lifecycle of a shard. The number is the wire format."""

    CREATING = 0  # create commands are sent, each valid once (rule 1); the shard serves once it has a leader
    ACTIVE = 1
    DROPPING = 2  # its table was dropped; replicas delete themselves and report it


class ShardDescriptor(Message, frozen=True, gc=False):
    """One shard as the shard map shows it.

    The range is start <= partition key < end. An `end` of b"" means no end. `range_version` and `membership.version`
    are the shard's epoch, and never fall. `leader` is 0 if unknown. Reports are ordered by (`range_version`,
    `membership.version`, `term`) (rule 24). The shards of a new table begin to count versions at their range version
    (rule 37).
    """

    shard: ShardId
    table: TableId
    start: bytes
    end: bytes
    range_version: int
    membership: Membership
    leader: ReplicaId = ReplicaId(0)
    term: int = 0
    state: ShardState = ShardState.ACTIVE
    partitioner: int = 0  # the table's `core.shardmap.messages.Partitioner`, so that the map can be rebuilt from shards

    def owns(self, partition_key: bytes) -> bool:
        """Whether the partition key is in this shard's range."""
        return self.start <= partition_key and (not self.end or partition_key < self.end)

    def leader_member(self) -> Member | None:
        """The member record of the leader, or None if it is unknown."""
        for member in self.membership.voters:
            if member.replica == self.leader:
                return member
        return None


def have_common_keys(one: ShardDescriptor, other: ShardDescriptor) -> bool:
    """Whether the ranges of two shards of a table overlap."""
    return (not one.end or other.start < one.end) and (not other.end or one.start < other.end)


def members_of(info: ShardDescriptor) -> tuple[Member, ...]:
    """The voters and learners of the shard."""
    return (*info.membership.voters, *info.membership.learners)


def leader_of(info: ShardDescriptor | None) -> NodeId:
    """The node of the shard's leader, or "" if it is unknown."""
    leader = info.leader_member() if info is not None else None
    return leader.node if leader is not None else NodeId("")
