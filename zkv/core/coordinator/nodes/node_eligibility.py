"""Decides which nodes may keep replicas, which must lose them, and which may receive new ones."""

from collections.abc import Collection
from typing import NamedTuple

from zkv.core.coordinator.state.changeset import Changeset
from zkv.core.coordinator.state.replace_plan import Cause
from zkv.core.placement.hash_ring import RingNode, zone_of
from zkv.core.placement.machines import on_machine_of
from zkv.core.raft.messages import Member
from zkv.core.shard.descriptor import ShardDescriptor, members_of
from zkv.core.shardmap.messages import NodeAdminState, NodeInfo, NodeState
from zkv.ids import NodeId, ReplicaId, ShardId


class RemovalCause(NamedTuple):
    """Why a replica must leave its node."""

    cause: Cause
    why: str


class NodeEligibility:
    """Tells a scheduler which nodes may keep or receive replicas, by the nodes of one changeset.

    `lost_replicas`: missing after their node came back. `dead`: nodes silent for longer than the grace period.
    """

    def __init__(self, changeset: Changeset, lost_replicas: Collection[ReplicaId], dead: Collection[NodeId]) -> None:
        self.changeset = changeset
        self.lost_replicas = lost_replicas
        self._dead = dead

    def is_lost(self, member: Member) -> bool:
        """Whether the replica is lost: its node has a new data directory, or came back without it."""
        node = self.changeset.node(member.node)
        return member.replica in self.lost_replicas or (node is not None and node.incarnation != member.incarnation)

    def shards_with_lost_members(self) -> set[ShardId]:
        """Return the committed shards with a member that `is_lost`, and perhaps others."""
        committed = self.changeset.committed
        found = committed.on_lost_disks()
        for node in self.changeset.changed_nodes():
            found.update(
                info.shard for info in committed.shards_on(node.node) if any(map(self.is_lost, members_of(info)))
            )
        return found.union([committed.members[lost] for lost in self.lost_replicas if lost in committed.members])

    def is_permanently_lost(self, member: Member) -> bool:
        """Whether the member can never return: its node has a new data directory or was removed.

        Unlike `is_lost`, this ignores reports: a late Register may lack replicas that exist.
        """
        node = self.changeset.node(member.node)
        return node is None or node.admin_state == NodeAdminState.REMOVED or node.incarnation != member.incarnation

    def is_dead(self, node: NodeId) -> bool:
        """Whether the node is unknown, was removed, or is down and was declared dead."""
        info = self.changeset.node(node)
        return info is None or info.admin_state == NodeAdminState.REMOVED or self._is_declared_dead(info)

    def is_up(self, node: NodeId) -> bool:
        """Whether the node is up, in any administrative state."""
        info = self.changeset.node(node)
        return info is not None and info.state == NodeState.UP

    def keeps_replicas(self, info: NodeInfo) -> bool:
        """Whether the node keeps its replicas: it is serving and not declared dead."""
        return info.admin_state == NodeAdminState.SERVING and not self._is_declared_dead(info)

    def _is_declared_dead(self, info: NodeInfo) -> bool:
        """Whether the node is down, and the last check found it down for longer than the grace period."""
        return info.node in self._dead and info.state == NodeState.DOWN

    def receives(self, node: NodeId) -> bool:
        """Whether the node can get a new replica now: it is up and serving."""
        info = self.changeset.node(node)
        return info is not None and info.accepts_replicas

    def removal_cause(self, member: Member) -> RemovalCause | None:
        """Return why the member must leave its node. None: it stays."""
        node = self.changeset.node(member.node)
        if self.is_lost(member):
            return RemovalCause(Cause.LOST, "its disk is lost")
        if node is None or node.admin_state == NodeAdminState.REMOVED:
            return RemovalCause(Cause.DEAD, f"{member.node} was removed")
        if self._is_declared_dead(node):
            return RemovalCause(
                Cause.DEAD, f"{member.node} has been down for more than {self.changeset.tuning.grace_ms / 1000:g} s"
            )
        if node.admin_state == NodeAdminState.DRAINING:
            return RemovalCause(
                Cause.DRAIN,
                f"{node.node} is being replaced by {node.replacement}"
                if node.replacement
                else f"{node.node} is being drained",
            )
        return None

    def pick_target(self, info: ShardDescriptor, taken: Collection[NodeId]) -> NodeInfo | None:
        """Return a node for one more replica of the shard, outside its members and `taken`. None: there is none.

        Nodes on unused machines come first, then those in unused zones, then those with the fewest replicas for
        their weight.
        """
        members = (*info.membership.voters, *info.membership.learners)
        used = {member.node for member in members} | set(taken)
        zones = {zone_of_node(node) for name in used if (node := self.changeset.node(name)) is not None}
        staying = {voter.node for voter in info.membership.voters if not self.removal_cause(voter)} | set(taken)
        loads = replicas_by_node(self.changeset)
        free = [node for node in self.changeset.nodes() if self.receives(node.node) and node.node not in used]
        return min(
            free,
            key=lambda node: (
                on_machine_of(node.node, staying),
                zone_of_node(node) in zones,
                loads.get(node.node, 0) / node.weight,
                node.node,
            ),
            default=None,
        )


def zone_of_node(node: NodeInfo) -> str:
    """Return the failure domain of the node. Without a zone, that is its machine."""
    return zone_of(RingNode(node.node, node.weight, node.zone))


def replicas_by_node(changeset: Changeset) -> dict[NodeId, int]:
    """Return how many replicas each node has, planned ones included."""
    loads = changeset.voter_counts()
    loads.update(plan.new_replica.node for plan in changeset.operators() if not plan.was_added)
    return loads
