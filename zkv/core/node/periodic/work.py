"""The work of a node that depends on the time, and not on the messages of a turn. It runs in a few turns only."""

from collections.abc import Callable, Mapping
from typing import Final

from zkv.core.message import Message
from zkv.core.multiraft.link_monitor import LinkMonitor
from zkv.core.multiraft.multiraft import MultiRaft
from zkv.core.multiraft.orphan_learners import OrphanLearners
from zkv.core.multiraft.snapshots import SnapshotStreams
from zkv.core.node.changefeeds.change_reads import ChangeReads
from zkv.core.node.periodic.leaderless_shards import LeaderlessShards
from zkv.core.node.periodic.peer_reachability import PeerReachability
from zkv.core.node.registration import CoordinatorSession
from zkv.core.node.times.peer_clocks import PeerClocks
from zkv.core.protocol import messages as m
from zkv.core.raft.replica import Role
from zkv.core.shard.state_machine import ShardStateMachine
from zkv.core.shardmap.map_follower import MapFollower
from zkv.ids import NodeId

_PERIOD_MS: Final = 5
_CHECK_MS: Final = 100  # how often led shards and orphan learners are checked
_MAP_REQUEST_MS: Final = 500  # between two requests for a map snapshot


class PeriodicWork:
    """Runs a node's periodic work: every 5 ms while messages arrive, and when a deadline of the node has come."""

    def __init__(
        self,
        host: MultiRaft[ShardStateMachine],
        registration: CoordinatorSession,
        follower: MapFollower,
        links: LinkMonitor,
        addresses: Callable[[], Mapping[NodeId, tuple[str, int]]],
    ) -> None:
        """`addresses` returns the address and incarnation of each other node."""
        self.orphan_learners = OrphanLearners(host)
        self.peer_clocks = PeerClocks(host, registration.clock, follower, registration.identity.node)
        self._host = host
        self._registration = registration
        self._follower = follower
        self._addresses = addresses
        self._peer_reachability = PeerReachability(registration.identity.node, host, links)
        self._due_ms = 0
        self._check_at_ms = 0
        self._map_request_at_ms = 0
        self._leader_count = -1
        self._leaderless = LeaderlessShards()

    def is_due(self, now_ms: int) -> bool:
        """Whether `run` must be called in this turn."""
        return now_ms >= self._due_ms

    def run_by(self, due_ms: int) -> int:
        """Make `run` due by `due_ms`, or earlier if a request for the shard map is due earlier. Return that time."""
        if self._needs_map:
            due_ms = min(due_ms, self._map_request_at_ms)
        self._due_ms = min(self._due_ms, due_ms)
        return due_ms

    def run(
        self,
        cluster: int,
        changefeeds: ChangeReads,
        streams: SnapshotStreams[ShardStateMachine],
    ) -> tuple[list[str], list[Message]]:
        """Do what is due. Returns log lines, and messages for the coordinator."""
        now_ms, events = self._host.now_ms, list[str]()
        self._due_ms = now_ms + _PERIOD_MS
        changefeeds.run_periodic_work()
        if now_ms >= self._check_at_ms:
            self._check_at_ms = now_ms + _CHECK_MS
            self.peer_clocks.run()
            events = self._leader_count_changed()
            events += self._leaderless.check(self._host.hosted.values(), self._follower.map, now_ms)
            events += self.orphan_learners.delete_expired(now_ms, streams.receiving())
        messages: list[Message] = []
        if not self._host.lifecycle.pending_split_children:  # a replica missing in the report counts as lost
            messages += self._registration.tick(now_ms, cluster, self._host.hosted.values())
        messages += self._peer_reachability.tick(self._addresses, was_registered=self._registration.was_accepted)
        if self._needs_map and now_ms >= self._map_request_at_ms:
            self._map_request_at_ms = now_ms + _MAP_REQUEST_MS
            messages.append(m.MapRequest(0))
        return events, messages

    @property
    def _needs_map(self) -> bool:
        return self._follower.wants_snapshot and self._registration.has_contact

    def _leader_count_changed(self) -> list[str]:
        leading = len([None for one in self._host.hosted.values() if one.replica.role is Role.LEADER])
        if leading == self._leader_count:
            return []
        self._leader_count = leading
        return [f"leader of {leading} of {len(self._host.hosted)} local shards"]
