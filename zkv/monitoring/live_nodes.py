"""Which nodes are up, and which shards have a leader and all copies.

The shard map is current only while a coordinator leads. Without one, it can name failed nodes as up and as leaders, so
only the nodes that have answered count as up.
"""

from collections.abc import Iterator, Mapping
from dataclasses import dataclass, field

from zkv.core.raft.messages import Member
from zkv.core.raft.quorum import majority
from zkv.core.shard.descriptor import ShardDescriptor, ShardState
from zkv.core.shardmap.copies import Copies, copies_of
from zkv.core.shardmap.messages import NodeState
from zkv.core.shardmap.shard_map import ShardMap
from zkv.ids import NodeId, ShardId
from zkv.monitoring.durations import human_duration
from zkv.monitoring.process_status import NodeStatus, ReplicaStatus


@dataclass(frozen=True)
class LiveNodes:
    """Decides from the shard map and the nodes' answers which nodes are up, and which node leads each shard.

    `is_map_current` says that a coordinator leads, so that the node states in the map can be trusted.
    """

    map: ShardMap
    statuses: Mapping[str, NodeStatus]
    is_map_current: bool
    _leaders: dict[ShardId, NodeId | None] = field(default_factory=dict, init=False, compare=False)  # that are known

    def state(self, node: NodeId) -> str:
        """Return the node's state: `up`, `down` or `silent`.

        While a coordinator leads, the shard map says `up` or `down`. Otherwise a node is `up` if it has answered, and
        `silent` if not. A node that is not in the map is always `down`.
        """
        info = self.map.nodes.get(node)
        if info is None:  # removed from the cluster
            return "down"
        if self.is_map_current:
            return info.state.name.lower()
        return "up" if node in self.statuses else "silent"

    def leader(self, shard: ShardDescriptor) -> NodeId | None:
        """Return the node that leads the shard, or None if none does or if no majority of the voters is up."""
        if shard.shard not in self._leaders:
            self._leaders[shard.shard] = self._find_leader(shard)
        return self._leaders[shard.shard]

    def leader_text(self, shard: ShardDescriptor) -> str:
        """Return a sentence about the shard's leader, or about what is known if there is none."""
        voters, leader = shard.membership.voters, self.leader(shard)
        statuses = {voter.node: status for voter in voters if (status := self._replica(shard, voter)) is not None}
        if leader is not None:
            term = max(shard.term, statuses[leader].term if leader in statuses else 0)
            return f"{leader} is the leader, elected in term {term}"
        absent = sorted(voter.node for voter in voters if not self.is_up(voter))
        reason = f"no answer from {' and '.join(absent)}" if absent else "an election is running"
        if (copies := self.count(shard)).damaged:
            reason = f"it is {copies.damage_text}" + (f"; {reason}" if absent else "")
        ages_ms = [status.leader_seen_ms_ago for status in statuses.values() if status.leader_seen_ms_ago >= 0]
        last = f"; the last message of a leader came {human_duration(min(ages_ms) / 1_000)} ago" if ages_ms else ""
        return f"the shard has no leader: {reason}{last}"

    def copies(self, shard: ShardDescriptor) -> int:
        """Return the number of voters that are up and not damaged."""
        return self.count(shard).sound

    def count(self, shard: ShardDescriptor) -> Copies:
        """Return the sound and the damaged voters that are up."""

        def is_damaged(voter: Member) -> bool:
            return voter.node in self.statuses and shard.shard in self.statuses[voter.node].damaged_shards

        return copies_of(shard, self.is_up, is_damaged)

    def takes_writes(self, shard: ShardDescriptor) -> bool:
        """Return whether the shard can accept writes: its leader and a majority of its voters are up and have space."""
        voters = shard.membership.voters
        with_space = {
            voter.node
            for voter in voters
            if self.is_up(voter) and not (voter.node in self.statuses and self.statuses[voter.node].disk_full)
        }
        return self.leader(shard) in with_space and len(with_space) >= majority(len(voters))

    def wanted(self, shard: ShardDescriptor) -> int:
        """Return the replica count of the shard's table; 0 for a shard that is being dropped."""
        return 0 if shard.state == ShardState.DROPPING else self.map.tables[shard.table].replicas

    def lags(self, shard: ShardDescriptor) -> Iterator[tuple[NodeId, int]]:
        """Yield the node of each voter that has answered, and its lag in applied entries behind the furthest."""
        applied = {
            voter.node: status.applied
            for voter in shard.membership.voters
            if (status := self._replica(shard, voter)) is not None
        }
        latest = max(applied.values(), default=0)
        yield from ((node, latest - index) for node, index in applied.items())

    def _find_leader(self, shard: ShardDescriptor) -> NodeId | None:
        voters = shard.membership.voters
        if sum(self.is_up(voter) for voter in voters) < majority(len(voters)):
            return None
        leaders = [
            (status.term, voter.node)
            for voter in voters
            if (status := self._replica(shard, voter)) is not None and status.role == "leader"
        ]
        if leaders and max(leaders)[0] >= shard.term:
            return max(leaders)[1]
        leader = shard.leader_member()
        return leader.node if leader is not None and self.is_up(leader) and self._may_lead(shard, leader) else None

    def is_up(self, member: Member) -> bool:
        """Return whether the member's node is up and still has the data directory in which this replica was created."""
        info = self.map.nodes.get(member.node)
        if info is None or info.incarnation != member.incarnation:
            return False
        return info.state == NodeState.UP if self.is_map_current else member.node in self.statuses

    def _may_lead(self, shard: ShardDescriptor, member: Member) -> bool:
        """Return whether `member`, the shard's leader in the map, may still lead.

        It is False only if the replica reports another role, in the map's term or a later one.
        """
        status = self._replica(shard, member)
        return status is None or status.role == "leader" or status.term < shard.term

    def _replica(self, shard: ShardDescriptor, member: Member) -> ReplicaStatus | None:
        status = self.statuses.get(member.node)
        return status.shards.get(str(shard.shard)) if status is not None else None
