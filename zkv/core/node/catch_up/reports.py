"""The reports between followers and leaders: which entries must be kept, and which node has a backlog.

Followers keep entries too, because each of them may lead when an absent member returns. Only the leader knows what the
members have, so the followers ask it. Without an answer they keep all entries, as far as the disk allows.
"""

from typing import Final

from zkv import limits
from zkv.core.multiraft.multiraft import LocalReplica, MultiRaft
from zkv.core.node.turn_contract import NodeConditions
from zkv.core.protocol.catch_up import Backlog, CatchUpMessage, LogFloor, LogFloorRequest
from zkv.core.raft.membership import find
from zkv.core.raft.replica import Replica
from zkv.core.shard.state_machine import ShardStateMachine
from zkv.ids import NodeId

NO_BACKLOG: Final = Backlog(False, False, False)
_BACKLOG_MS: Final = 100  # between two reports of a backlog
_BACKLOG_VALID_MS: Final = 600
_RELEASE_MS: Final = 2_000  # between two checks whether the kept entries are still needed
_REQUESTS_PER_CACHE: Final = 8  # followers ask this often while new entries fill the log cache once


class LagReports:
    """Sends and receives the reports of one node. Nothing is sent without writes, kept entries or a backlog."""

    def __init__(self, host: MultiRaft[ShardStateMachine]) -> None:
        self.own = NO_BACKLOG
        self._host = host
        self._kept = host.log_cache.kept
        self._backlogs: dict[NodeId, tuple[Backlog, int]] = {}  # with the time at which each expires
        self._due_ms = 0
        self._release_at_ms = 0
        self._asked_at_bytes = 0

    def backlog_of(self, node: NodeId) -> Backlog:
        """Return what another node has recently reported."""
        backlog, until_ms = self._backlogs.get(node, (NO_BACKLOG, 0))
        return backlog if self._host.now_ms < until_ms else NO_BACKLOG

    def lacks_space(self, hosted: LocalReplica[ShardStateMachine]) -> bool:
        """Whether this node has reported `Backlog.lacks_space`, or a full follower that gets the shard's writes.

        The last report counts, because hibernating followers send none.
        """
        leader = hosted.replica.leader_state
        peers = list(leader.peers.values()) if leader is not None and hosted.replica.lacks_disk_quorum() else []
        return self.own.lacks_space or any(
            self._backlogs.get(peer.member.node, (NO_BACKLOG, 0))[0].lacks_space for peer in peers if peer.disk_full
        )

    def run(self, conditions: NodeConditions) -> None:
        """Send the reports and requests that are due, and release the kept entries that no member needs."""
        now_ms, added = self._host.now_ms, self._host.log_cache.added_bytes
        if now_ms < self._due_ms:
            return
        self._due_ms = now_ms + _BACKLOG_MS
        has_grown = (added - self._asked_at_bytes) * _REQUESTS_PER_CACHE >= limits.LOG_CACHE_BYTES_PER_NODE_MAX
        has_backlog = conditions.engine_backlogged or conditions.compactions_lag or conditions.refuses_snapshots
        if has_grown or has_backlog or self.own != NO_BACKLOG:
            self._report_backlog(conditions)
        kept, replicas = self._kept, self._host.lifecycle.by_replica
        if has_grown:
            self._asked_at_bytes = added
            kept.floors = {own: floor for own, floor in kept.floors.items() if own in replicas}
            for hosted in replicas.values():
                self._update_floor(hosted.replica)
        if kept.blocks and now_ms >= self._release_at_ms and not self._host.lifecycle.pending_split_children:
            self._release_at_ms = now_ms + _RELEASE_MS
            for own, blocks in list(kept.blocks.items()):
                if own in replicas and replicas[own].replica.log.start_index <= blocks[-1].last:
                    self._update_floor(replicas[own].replica)
                else:
                    kept.release(own, blocks[-1].last)

    def receive(self, message: CatchUpMessage, sender: NodeId) -> None:
        """Note a backlog or a floor, or answer the request for a floor."""
        if isinstance(message, Backlog):
            self._backlogs[sender] = (message, self._host.now_ms + _BACKLOG_VALID_MS)
            return
        hosted = self._host.lifecycle.replica(message.target)
        if hosted is None:
            return
        if isinstance(message, LogFloor):
            self._raise_floor(hosted.replica, message.index)
        elif (member := find(hosted.replica.membership, message.sender)) is not None:
            self._host.send(member, LogFloor(message.sender, self._kept.floor(hosted.replica)))

    def _raise_floor(self, replica: Replica, index: int) -> None:
        floor = self._kept.floors[replica.id] = max(index, self._kept.floor(replica))
        self._kept.release(replica.id, floor)

    def _update_floor(self, replica: Replica) -> None:
        """Ask the leader for its floor."""
        leader = replica.leader_member
        if leader is None or leader.replica == replica.id or self._kept.floor(replica) >= replica.applied:
            self._raise_floor(replica, 0)
        else:
            self._host.send(leader, LogFloorRequest(replica.id, leader.replica))

    def _report_backlog(self, conditions: NodeConditions) -> None:
        awake = [hosted.replica for hosted in self._host.hosted.values() if not hosted.replica.is_hibernating]
        logs = [replica.log for replica in awake if not replica.is_damaged]
        unapplied = sum([log.bytes_between(log.applied, min(log.committed, log.persisted)) for log in logs])
        in_memory = conditions.engine_backlogged or unapplied > limits.LAG_BYTES_MAX
        before, self.own = self.own, Backlog(in_memory, conditions.compactions_lag, conditions.refuses_snapshots)
        if before == self.own == NO_BACKLOG:
            return
        leaders = [replica.leader_member for replica in awake if replica.leader_state is None]
        for member in {leader.node: leader for leader in leaders if leader is not None}.values():
            self._host.send(member, self.own)
