"""One heartbeat for each pair of nodes, in place of those of many awake shards.

A node that leads more than BEATING_SHARDS awake shards lets them send heartbeats in rotation. The others are *quiet*:
they send only what requests need. A `PeerHeartbeat` lists the terms that the node still leads, so that their followers
do not campaign. The reply lists the followers that agree, so that the leaders do not step down. The rotation repairs
lost appends, renews staleness bounds, and lets idle shards hibernate.

These messages are no round, so they give no lease and confirm no read (rule 8). They only postpone votes, campaigns and
step-downs. A leader that has restarted or stepped down is not listed, so its followers time out as usual.

A node whose timers are repeatedly late, or whose turns lack the time for its entries, is overloaded. It waits longer
for its peers, and asks them to do the same. So does a node whose data fills a far link.

A read that finds no lease waits for one round. Shards with a read cache, a learner or a transfer are never quiet.
"""

from bisect import bisect_right
from collections import deque
from collections.abc import Callable, Mapping
from typing import Final

from zkv import limits
from zkv.core.multiraft.bulk.transfers import BulkTransfers
from zkv.core.multiraft.campaigns import start_waiting_campaigns
from zkv.core.multiraft.election_time import ElectionTime
from zkv.core.multiraft.hibernation import HibernationMonitor
from zkv.core.multiraft.link_monitor import LinkMonitor
from zkv.core.multiraft.multiraft import LocalReplica, MultiRaft, PeerAddress
from zkv.core.multiraft.readiness import STALE_MS
from zkv.core.protocol.frames import Contact, PeerHeartbeat
from zkv.core.raft.election import FOREVER_MS
from zkv.core.raft.leader import LeaderState
from zkv.core.shard.state_machine import ShardStateMachine
from zkv.ids import NodeId, ReplicaId, ShardId

_OVERLOAD_KEPT_MS: Final = 10_000  # how long a late timer counts
_BULK_DELAY_MS: Final = 300  # during bulk writes, a turn can take this long before any timer was late
_GRACE_PER_DELAY: Final = 3  # a round trip waits for the running turn, one of the peer, and the next local one
_SHARDS_WITHOUT_GRACE: Final = 200  # one request can wake all shards without warning, so each further one adds 1 ms
_ROTATION_MS_MAX: Final = STALE_MS * 3 // 4  # followers of quiet leaders must not count as lagging


class _Rotation:
    """Chooses some of a changing set of shards at a time, so that each is chosen in the end."""

    def __init__(self) -> None:
        self._last = ShardId(0)

    def choose(self, shards: list[ShardId], count: int) -> set[ShardId]:
        """Return up to `count` of the shards, beginning after the last one that was chosen."""
        if len(shards) <= count:
            return set(shards)
        ordered = sorted(shards)
        first = bisect_right(ordered, self._last)
        chosen = (ordered[first:] + ordered[:first])[:count]
        self._last = chosen[-1]
        return set(chosen)


class NodeHeartbeats:
    """Sends and receives the heartbeats of one node, and keeps the election extension of its `ElectionGate` current.

    They are sent at whole multiples of their interval, so that they share a turn with other periodic work.
    """

    def __init__(
        self,
        host: MultiRaft[ShardStateMachine],
        links: LinkMonitor,
        transfers: BulkTransfers,
        addresses: Callable[[], Mapping[NodeId, tuple[str, int]]],
    ) -> None:
        self.due_ms = 0
        self.election_time = ElectionTime(host)
        self._host = host
        self._gate = host.lifecycle.gate
        self._links = links
        self._transfers = transfers
        self._addresses = addresses
        self._hibernation = HibernationMonitor(links, host.timing)
        self._all, self._unanswered = _Rotation(), _Rotation()
        self._delays: deque[tuple[int, int]] = deque()  # when the timer was late, and by how much
        self._requested_grace_ms = 0
        self._backlog_until_ms = 0
        self._grace_ends_ms: dict[NodeId, int] = {}

    def run(self) -> None:
        """Start waiting campaigns, and queue the heartbeats if they are due. Call it after the messages of a turn."""
        host = self._host
        if self._gate.waiting:
            start_waiting_campaigns(host)
        if host.now_ms < self.due_ms:
            return
        self._update_grace()
        self.election_time.run()
        self.due_ms = host.now_ms - host.now_ms % host.timing.keepalive_ms + host.timing.keepalive_ms
        known = self._addresses()
        for address in self._hibernation.run(host, known):
            host.effects.messages.setdefault(address, [])  # an empty frame, if there is no other message
        listed = self._pace_leaders()
        for node in self._links.received_since(host.now_ms - _OVERLOAD_KEPT_MS) if self._requested_grace_ms else ():
            if node in known:
                listed.setdefault((node, known[node][1]), [])
        for address, contacts in listed.items():
            self._send(address, PeerHeartbeat(tuple(contacts), (), self._requested_grace_ms))

    def receive(self, heartbeat: PeerHeartbeat, sender: NodeId) -> None:
        """Count the heartbeat as contact for each replica that it lists with the right term, and reply to leaders."""
        if heartbeat.grace_ms:
            grace_ms = self._gate.peer_grace_ms[sender] = min(heartbeat.grace_ms, limits.ELECTION_GRACE_MS_MAX)
            self._grace_ends_ms[sender] = self._host.now_ms + 2 * self._host.timing.election_ms + grace_ms
        agreed = tuple([contact for contact in heartbeat.leads if self._renew_contact(contact)])
        if agreed and (known := self._addresses().get(sender)) is not None:
            self._send((sender, known[1]), PeerHeartbeat((), agreed, self._requested_grace_ms))
        for own, follower, term in heartbeat.follows:
            hosted = self._in_term(own, term)
            leader = hosted.replica.leader_state if hosted is not None else None
            if leader is not None and follower in leader.peers:
                leader.peers[follower].last_reply_ms = self._host.now_ms

    def _renew_contact(self, contact: Contact) -> bool:
        """Restart the follower's election timer and return True, if it follows that leader in that term."""
        leader, own, term = contact
        hosted = self._in_term(own, term)
        if hosted is None or self._host.activate(hosted).leader != leader:
            return False
        hosted.replica.election_timer.heartbeat_received()
        hosted.replica.leader_seen_ms = self._host.now_ms
        return True

    def _in_term(self, replica: ReplicaId, term: int) -> LocalReplica[ShardStateMachine] | None:
        hosted = self._host.lifecycle.by_replica.get(replica)
        return hosted if hosted is not None and not hosted.installing and hosted.replica.term == term else None

    def _send(self, address: PeerAddress, heartbeat: PeerHeartbeat) -> None:
        self._host.effects.messages.setdefault(address, []).append(heartbeat)

    def _update_grace(self) -> None:
        """Derive the election extension from the third longest recent delay: one or two pauses are no overload."""
        host, delays, most_ms = self._host, self._delays, limits.ELECTION_GRACE_MS_MAX
        if self.due_ms and host.now_ms - self.due_ms > host.timing.heartbeat_ms:
            delays.append((host.now_ms, host.now_ms - self.due_ms))
        while delays and delays[0][0] < host.now_ms - _OVERLOAD_KEPT_MS:
            delays.popleft()
        delay_ms = sorted([late_ms for _, late_ms in delays])[-3] if len(delays) > 2 else 0
        if host.loads.has_backlog:
            host.loads.has_backlog, self._backlog_until_ms = False, host.now_ms + _OVERLOAD_KEPT_MS
        if host.now_ms < self._backlog_until_ms or self._transfers.has_filled_far_link(host.now_ms - _OVERLOAD_KEPT_MS):
            delay_ms = max(delay_ms, _BULK_DELAY_MS)
        self._requested_grace_ms = min(_GRACE_PER_DELAY * delay_ms, most_ms)
        self._gate.own_grace_ms = max(self._requested_grace_ms, min(len(host.hosted) - _SHARDS_WITHOUT_GRACE, most_ms))
        for node in [node for node, end_ms in self._grace_ends_ms.items() if end_ms <= host.now_ms]:
            del self._grace_ends_ms[node], self._gate.peer_grace_ms[node]

    def _pace_leaders(self) -> dict[PeerAddress, list[Contact]]:
        """Choose the leaders that are quiet until the next call. Return their followers and terms, by node."""
        host = self._host
        grace_ms = max([self._gate.own_grace_ms, *self._gate.peer_grace_ms.values()])
        awake: dict[ShardId, LeaderState] = {}
        for hosted in host.hosted.values():
            if (leader := hosted.replica.leader_state) is not None:
                leader.grace_ms = grace_ms
                if not leader.hibernation.active:
                    awake[hosted.shard] = leader
        quiet = self._choose_quiet(awake) if len(awake) > limits.BEATING_SHARDS else set()
        listed: dict[PeerAddress, list[Contact]] = {}
        for shard, leader in awake.items():
            hosted = host.hosted[shard]
            if shard in quiet:
                leader.heartbeat_timer.heartbeat_at_ms = FOREVER_MS
                for follower, peer in leader.peers.items():
                    contact = (hosted.replica.id, follower, hosted.replica.term)
                    listed.setdefault((peer.member.node, peer.member.incarnation), []).append(contact)
            elif leader.is_quiet:
                leader.heartbeat_timer.resume(host.now_ms, leader.rounds.current)
                host.activate(hosted).tick(host.now_ms)
        return listed

    def _choose_quiet(self, awake: dict[ShardId, LeaderState]) -> set[ShardId]:
        """Return the shards that need no heartbeats now. Those that may have lost a message rotate faster."""
        host = self._host
        able = [shard for shard, leader in awake.items() if self._may_be_quiet(leader)]
        unanswered = [
            shard
            for shard in able
            if awake[shard].rounds.answered < awake[shard].rounds.current
            or host.hosted[shard].replica.uncommitted_bytes
        ]
        count = max(limits.BEATING_SHARDS, len(able) * host.timing.keepalive_ms // _ROTATION_MS_MAX)
        return set(able) - self._all.choose(able, count) - self._unanswered.choose(unanswered, limits.BEATING_SHARDS)

    def _may_be_quiet(self, leader: LeaderState) -> bool:
        """Caches, transfers and learners need heartbeats. So does a leader that is about to step down."""
        if leader.guard is not None or leader.transfer.target is not None or len(leader.peers) >= len(leader.voters):
            return False
        return leader.is_followed(self._host.now_ms)
