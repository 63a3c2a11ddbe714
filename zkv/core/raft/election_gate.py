"""Decides for all replicas of a node when an expired election timer may start a campaign.

Elections cost CPU time, which makes further timers expire on a busy node. So a node runs few campaigns at a time, and
waits longer for a leader while either node is overloaded. The gate only delays campaigns, so no lease depends on it.
"""

from zkv import limits
from zkv.core.raft.election import ElectionTimer
from zkv.core.raft.messages import Member
from zkv.core.raft.ready import Timing
from zkv.ids import NodeId, ReplicaId


class ElectionGate:
    """The running and waiting campaigns of one node, and its election extension, which it adds to election timeouts.

    `NodeHeartbeats` sets the extension (`grace_ms`), and `start_waiting_campaigns` serves the queue.
    """

    def __init__(self, timing: Timing) -> None:
        self._timing = timing
        self.own_grace_ms = 0
        self.peer_grace_ms: dict[NodeId, int] = {}  # as requested by overloaded peers
        self.running: dict[ReplicaId, int] = {}  # with the time at which a campaign without a result loses its place
        self.waiting: dict[ReplicaId, int] = {}  # in order of arrival, with the timer's `silent_since_ms`
        self.elections = 0  # terms begun after a timeout, except for the first leader of a new shard

    @property
    def has_room(self) -> bool:
        """Whether a further campaign may run."""
        return len(self.running) < limits.CAMPAIGNS_PER_NODE_MAX

    def grace_ms(self, node: NodeId) -> int:
        """Return how much longer than an election timeout that node may be silent."""
        return max(self.own_grace_ms, self.peer_grace_ms.get(node, 0))

    def admits(self, replica: ReplicaId, timer: ElectionTimer, leader: Member | None) -> bool:
        """Whether the replica may campaign now that its timer has expired. If not, the timer is set again."""
        if timer.follows_split:
            return True
        grace_ms = self.own_grace_ms if leader is None else self.grace_ms(leader.node)
        if grace_ms and timer.extend(grace_ms):
            self.waiting.pop(replica, None)
            return False
        self.running.pop(replica, None)
        if self.has_room and next(iter(self.waiting), replica) == replica:
            self.waiting.pop(replica, None)
            self.running[replica] = timer.now_ms + timer.campaign_ms + grace_ms // 4
            return True
        self.waiting[replica] = timer.silent_since_ms
        timer.deadline_ms = timer.now_ms + self._timing.election_ms
        return False
