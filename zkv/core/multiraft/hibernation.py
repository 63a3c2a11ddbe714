"""Heartbeats between nodes for hibernating Raft groups. Wakes a replica if the node of its leader is silent.

See also `core.raft.hibernation`.
"""

from collections.abc import Container, Iterable, Mapping

from zkv import limits
from zkv.core.multiraft.link_monitor import LinkMonitor
from zkv.core.multiraft.multiraft import MultiRaft, PeerAddress
from zkv.core.raft.ready import Timing
from zkv.core.raft.replica import Role
from zkv.core.shard.state_machine import ShardStateMachine
from zkv.ids import NodeId


class HibernationMonitor:
    """Watches the leaders of one node's hibernating replicas.

    A node that is silent for an election timeout and its extension counts as down.
    """

    def __init__(self, links: LinkMonitor, timing: Timing) -> None:
        self._links = links
        self._interval_ms = timing.keepalive_ms
        self._silence_counts_from_ms = 0  # silence before this time does not count
        self._last_run_ms = 0

    def run(self, host: MultiRaft[ShardStateMachine], known: Mapping[NodeId, tuple[str, int]]) -> Iterable[PeerAddress]:
        """Wake the hibernating followers of silent nodes, and return the nodes that need a keepalive.

        Those are the nodes with a voter of a shard whose leader hibernates here. `known` has the address and
        incarnation of each peer. Call it once in each interval of keepalives, at the end of a turn.
        """
        now_ms, silent_ms = host.now_ms, host.timing.election_ms
        if now_ms - self._last_run_ms > 2 * self._interval_ms:
            self._silence_counts_from_ms = now_ms  # after a pause or a start, messages may still be queued
        self._last_run_ms = now_ms
        healthy = {
            (node, incarnation)
            for node, (_, incarnation) in known.items()
            if now_ms - self._silence_counts_from_ms < silent_ms
            or now_ms - self._links.last_received_ms(node) < silent_ms + host.lifecycle.gate.grace_ms(node)
        }
        return [address for address in _wake_orphans(host, healthy) if address[0] in known]


def _wake_orphans(host: MultiRaft[ShardStateMachine], healthy: Container[PeerAddress]) -> Iterable[PeerAddress]:
    """Wake the hibernating followers whose leader is unknown, or is not on a node in `healthy`.

    Only as many wake as can campaign soon, so a node that was only late keeps most of its leaders.

    Return the nodes of all voters of the shards whose leader hibernates here, this node included. Their order is
    independent of string hashes, so that a simulated run can be replayed in any process.
    """
    listeners: dict[PeerAddress, None] = {}
    orphans = []
    for hosted in host.hosted.values():
        replica = hosted.replica
        if not replica.is_hibernating:
            continue
        if replica.role is Role.LEADER:
            for voter in replica.membership.voters:
                listeners[voter.node, voter.incarnation] = None
            continue
        leader = replica.leader_member
        if leader is None or (leader.node, leader.incarnation) not in healthy:
            orphans.append(hosted)
    room = max(2 * limits.CAMPAIGNS_PER_NODE_MAX - len(host.lifecycle.gate.waiting), 1)
    first = host.rng.randrange(0, len(orphans)) if len(orphans) > room else 0  # other nodes begin elsewhere
    for hosted in (orphans[first:] + orphans[:first])[:room]:
        host.activate(hosted).wake(is_leader_silent=True)
    return listeners
