"""Connects the parts of this package to their node, and decides which shards have a lagging member."""

from collections.abc import Callable
from typing import Final

from zkv import limits
from zkv.core.multiraft.multiraft import MultiRaft
from zkv.core.multiraft.snapshots import SnapshotStreams
from zkv.core.node.catch_up.reports import LagReports
from zkv.core.node.catch_up.streams import Hosted, LogStreams
from zkv.core.node.repair.copied_rows import delete_copied_rows
from zkv.core.node.repair.log_copies import LogCopies
from zkv.core.node.turn_contract import NodeConditions
from zkv.core.raft.progress import Phase, Progress
from zkv.core.shard.state_machine import ShardStateMachine
from zkv.ids import NodeId, ReplicaId, ShardId

_MEASURE_MS: Final = 20  # between two measurements of the lag, while bulk writes arrive or wait
_ROOM_MS: Final = 250  # between two deletions of rows that the snapshot of a repair replaces
_STUCK_MS: Final = 3_000  # no write waits for a member that has acknowledged none of its missing entries for this long


class CatchUp:
    """The `reports`, `streams` and `copies` of one node. `size_of` gives the bytes of a shard, or -1."""

    def __init__(
        self,
        host: MultiRaft[ShardStateMachine],
        snapshots: SnapshotStreams[ShardStateMachine],
        size_of: Callable[[ShardId], int],
    ) -> None:
        self.reports = LagReports(host)
        self.streams = LogStreams(host, self.reports, snapshots.request, size_of)
        self.copies = LogCopies(host)
        self._host = host
        self._kept = host.log_cache.kept
        self._lag_bytes: dict[NodeId, int] = {}
        self._matches: dict[ReplicaId, tuple[int, int]] = {}  # by lagging member: its match index, and since when
        self._measure_at_ms = 0
        self._room_at_ms = 0

    def run(self, conditions: NodeConditions) -> None:
        """Continue the reports and the streams, in each turn with timers. On a low disk, make room for repairs."""
        self.reports.run(conditions)
        if self.streams.active or self._kept.loaded:
            self.copies.send_loaded()  # first, because the streams discard the loaded blocks
            self.streams.run()
        if conditions.is_disk_low and self._host.now_ms >= self._room_at_ms:
            self._room_at_ms = self._host.now_ms + _ROOM_MS
            for hosted in self._host.lifecycle.damaged:
                delete_copied_rows(self._host.lifecycle, hosted)

    def is_lagging(self, hosted: Hosted) -> bool:
        """Whether this node leads the shard, and it or the node of a live member has a backlog or lacks entries."""
        leader = hosted.replica.leader_state
        if leader is None:
            return False
        if self._host.now_ms >= self._measure_at_ms:
            self._measure()
        nodes = [peer.member.node for peer in leader.peers.values() if self._is_live(peer)]
        return self.reports.own.lags or any(
            self._lag_bytes.get(node, 0) >= limits.LAG_BYTES_MAX or self.reports.backlog_of(node).lags for node in nodes
        )

    def _is_live(self, peer: Progress) -> bool:
        """Whether the member answers and gets entries, so that fewer writes would help it."""
        gets_entries = peer.phase is Phase.REPLICATE or peer.member.replica in self.streams.active
        since_ms = self._host.now_ms - self._host.timing.election_ms
        return gets_entries and not peer.disk_full and peer.is_active(since_ms)

    def _measure(self) -> None:
        """Add up the committed bytes that each node lacks. A member that needs the kept log counts as the maximum."""
        now_ms, before = self._host.now_ms, self._matches
        self._measure_at_ms, self._matches, self._lag_bytes = now_ms + _MEASURE_MS, {}, {}
        for hosted in self._host.hosted.values():
            leader, log = hosted.replica.leader_state, hosted.replica.log
            if leader is None:
                continue
            for member, peer in leader.peers.items():
                if peer.match >= log.committed or not self._is_live(peer):
                    continue
                match, since_ms = before.get(member, (-1, 0))
                since_ms = since_ms if match == peer.match else now_ms
                self._matches[member] = (peer.match, since_ms)
                if now_ms - since_ms < _STUCK_MS:
                    is_far = peer.match < log.start_index
                    lag = limits.LAG_BYTES_MAX if is_far else log.bytes_between(peer.match, log.committed)
                    self._lag_bytes[peer.member.node] = self._lag_bytes.get(peer.member.node, 0) + lag
