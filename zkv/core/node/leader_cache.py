"""Cache of shard leaders for shards without a local replica, from the shard map and from redirects.

The map shows a new leader only while a coordinator is up. Without one, redirects are the only source. A client that can
reach only this node depends on them.
"""

from collections.abc import Iterable
from typing import Final

from zkv.core.multiraft.link_monitor import LinkMonitor
from zkv.core.multiraft.multiraft import LocalReplica, MultiRaft
from zkv.core.shard.commands import Rejected
from zkv.core.shard.descriptor import ShardDescriptor, leader_of
from zkv.core.shard.request_groups import GroupReply
from zkv.core.shard.state_machine import ShardStateMachine
from zkv.core.shardmap.map_follower import MapFollower
from zkv.core.shardmap.messages import NodeState
from zkv.core.shardmap.shard_map import is_newer
from zkv.ids import NodeId, ReplicaId, ShardId

SILENT_MS: Final = 2_000  # a healthy node acknowledges a forwarded request sooner
_REDIRECTS_MAX: Final = 1_000  # shards


def is_removed(replica: ReplicaId, own: ShardDescriptor, shown: ShardDescriptor | None) -> bool:
    """Whether the map's descriptor `shown` lacks this replica, with members at least as new as its `own`.

    The replica was then removed from its shard, and no leader sends to it.
    """
    if shown is None or shown.membership.version < own.membership.version:
        return False
    return all(member.replica != replica for member in (*shown.membership.voters, *shown.membership.learners))


class LeaderCache:
    """Knows to which node a request must be forwarded. `update` learns from the replies to forwarded requests."""

    def __init__(self, host: MultiRaft[ShardStateMachine], links: LinkMonitor, follower: MapFollower) -> None:
        self._host = host
        self._links = links
        self._follower = follower
        self._redirects: dict[ShardId, ShardDescriptor] = {}  # newer than the map when they arrived
        self._requested_ms: dict[NodeId, int] = {}  # first unacknowledged request to the node
        self._next_voter = 0

    def find_leader(self, info: ShardDescriptor | None) -> NodeId:
        """Return the node to forward a request to: the shard's leader by `info` or by a newer redirect.

        If the leader is unknown, down or silent, each call returns the next of the other voters: their reply names the
        leader. `info` is the shard by the map; without it the result is "". The call starts the time in which the
        leader must answer.
        """
        if info is None:
            return NodeId("")
        info = self._newest(info)
        leader = leader_of(info)
        if leader and not self._is_down(leader) and self._is_responsive(leader):
            return leader
        others = [voter.node for voter in info.membership.voters if voter.node != leader]
        others = [node for node in others if not self._is_down(node)] or others
        self._next_voter += 1
        return others[self._next_voter % len(others)] if others else leader

    def shown_leader(self, info: ShardDescriptor | None) -> NodeId:
        """Return the node of the leader in the map's descriptor `info`, or "" if it is unknown or down."""
        leader = leader_of(info)
        return NodeId("") if self._is_down(leader) else leader

    def leader_by_replica(
        self, hosted: LocalReplica[ShardStateMachine], own: ShardDescriptor, shown: ShardDescriptor | None
    ) -> NodeId:
        """Return the node that leads a shard with a local replica, or "" if none is known.

        `own` is the shard by that replica, and `shown` by the map. The map counts only if the replica knows no leader
        and may be outdated: the map has a later term, or the same term and the replica has just started. A leader from
        the map must not be silent.
        """
        leader, is_new = leader_of(own), hosted.replica.has_leader_contact
        if leader or shown is None or shown.term < own.term or (shown.term == own.term and not is_new):
            return leader
        leader = leader_of(shown)
        return NodeId("") if leader in self.silent_voters(hosted, shown) else leader

    def silent_voters(self, hosted: LocalReplica[ShardStateMachine], info: ShardDescriptor) -> list[NodeId]:
        """Return the nodes of the shard's other voters that have sent nothing for SILENT_MS.

        The time before the local replica started does not count.
        """
        others = [voter.node for voter in info.membership.voters if voter.replica != hosted.replica.id]
        return [node for node in others if self._is_silent(node, hosted.since_ms)]

    def _is_silent(self, node: NodeId, since_ms: int = 0) -> bool:
        return self._host.now_ms - max(self._links.last_received_ms(node), since_ms) >= SILENT_MS

    def _is_down(self, node: NodeId) -> bool:
        """Whether the map marks the node as down, and the node has sent nothing here either."""
        info = self._follower.map.nodes.get(node) if self._follower.map is not None else None
        return info is not None and info.state == NodeState.DOWN and self._is_silent(node)

    def update(self, replies: Iterable[GroupReply]) -> None:
        """Remember the shard descriptors in the rejections of forwarded requests, because they name the leader."""
        for reply in replies:
            if isinstance(reply, Rejected) and reply.descriptor is not None:
                if len(self._redirects) >= _REDIRECTS_MAX:
                    self._redirects.clear()
                self._redirects[reply.descriptor.shard] = self._newest(reply.descriptor)
                self._requested_ms.pop(leader_of(reply.descriptor), None)

    def _newest(self, info: ShardDescriptor) -> ShardDescriptor:
        known = self._redirects.get(info.shard)
        if known is None or is_newer(known, info):
            return known or info
        del self._redirects[info.shard]
        return info

    def _is_responsive(self, node: NodeId) -> bool:
        """Record a request to this node. Returns False if the node has been silent for SILENT_MS since an earlier one.

        The other voters are then asked, until a redirect names this node again.
        """
        now_ms, requested_ms = self._host.now_ms, self._requested_ms.get(node)
        if requested_ms is None or self._links.last_received_ms(node) >= requested_ms:
            self._requested_ms[node] = now_ms
            return True
        return now_ms - requested_ms < SILENT_MS
