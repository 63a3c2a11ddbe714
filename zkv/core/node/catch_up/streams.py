"""Sends the entries of the kept log to members that lack entries which their leader no longer has in memory.

The messages are ordinary appends, so the member checks them as usual, and may be of an earlier release. To its leader,
the member is in the phase SNAPSHOT, which ends when it has acknowledged all entries before those in memory.

A thread reads the files, which have checksums and are never flushed. The member gets a snapshot instead if an entry is
missing or damaged, if its disk is full, or if the entries exceed both CATCH_UP_LOG_BYTES_MAX and twice the size of
the shard.
"""

from collections.abc import Callable
from typing import Final

from zkv import limits
from zkv.core.multiraft.kept_log import Block
from zkv.core.multiraft.multiraft import FIRST, LocalReplica, MultiRaft
from zkv.core.node.catch_up.reports import LagReports
from zkv.core.raft.leader import LeaderState
from zkv.core.raft.messages import AppendRequest, Entry, Member
from zkv.core.raft.progress import Phase, Progress
from zkv.core.raft.ready import EntryId
from zkv.core.shard.state_machine import ShardStateMachine
from zkv.ids import NodeId, ReplicaId, ShardId

Hosted = LocalReplica[ShardStateMachine]

_PROBE_MS: Final = 100  # between two empty appends, whose rejection shows that an append was lost
_SILENT_MS: Final = 3_000  # the stream to a member that does not answer ends after this time
_SPLIT_MS: Final = 2_000  # how long a voter may take to get and apply the split that creates its replica


class _Stream:
    """The stream to one member. `blocks` are not acknowledged: those up to `sent` are sent, the others being read."""

    def __init__(self, hosted: Hosted, leader: LeaderState, peer: Progress, now_ms: int) -> None:
        self.hosted = hosted
        self.leader = leader
        self.peer = peer
        self.began_ms = now_ms
        self.probe_at_ms = 0
        self.blocks: list[Block] = []
        self.sent = EntryId(0, 0)
        self.restart_round = 0  # rejections up to this round are about appends before the last restart

    @property
    def has_ended(self) -> bool:
        """Whether the member has caught up or was removed, or the replica no longer leads in the stream's term."""
        if self.hosted.destroyed or self.hosted.replica.leader_state is not self.leader:
            return True
        return self.peer.phase is not Phase.SNAPSHOT or self.peer.member.replica not in self.leader.peers


class LogStreams:
    """The streams of all shards that one node leads. All streams to a node share one window of bytes in flight.

    `send_snapshot` takes over a member that the kept log cannot serve. `size_of` gives the bytes of a shard, or -1.
    """

    def __init__(
        self,
        host: MultiRaft[ShardStateMachine],
        reports: LagReports,
        send_snapshot: Callable[[Hosted, Member], None],
        size_of: Callable[[ShardId], int],
    ) -> None:
        self.active: dict[ReplicaId, _Stream] = {}  # by receiving replica
        self.sent_bytes = 0
        self._host = host
        self._kept = host.log_cache.kept
        self._reports = reports
        self._send_snapshot = send_snapshot
        self._size_of = size_of

    def request(self, hosted: Hosted, member: Member) -> None:
        """Let a member catch up that needs entries before those in memory: by the kept log, or else by a snapshot."""
        self.active.pop(member.replica, None)
        leader = hosted.replica.leader_state
        peer = None if leader is None else leader.peers.get(member.replica)
        if leader is None or peer is None or not self._is_worthwhile(hosted, peer):
            self._send_snapshot(hosted, member)
        else:
            peer.missing = 0
            self.active[member.replica] = _Stream(hosted, leader, peer, self._host.now_ms)

    def run(self) -> None:
        """Send the blocks that were read, have the next ones read, and end the streams that cannot continue."""
        self.active = {target: stream for target, stream in self.active.items() if self._advance(stream)}
        self._kept.loaded.clear()
        in_flight: dict[NodeId, int] = {}
        for stream in self.active.values():
            node = stream.peer.member.node
            in_flight[node] = in_flight.get(node, 0) + sum([block.size for block in stream.blocks])
        for target, stream in list(self.active.items()):
            node = stream.peer.member.node
            if size := self._read_ahead(stream, limits.INFLIGHT_BYTES_PER_PEER_MAX - in_flight[node]):
                in_flight[node] += size
                self.active[target] = self.active.pop(target)  # the other streams are next

    def _is_worthwhile(self, hosted: Hosted, peer: Progress) -> bool:
        """Whether entries are kept, and those that the member lacks are not far larger than a snapshot."""
        if self._kept.start(hosted.replica) is None:
            return False
        missed = sum([block.size for block in self._kept.blocks[hosted.replica.id] if block.last >= peer.next])
        size = self._size_of(hosted.shard)
        return size < 0 or missed <= max(2 * size, limits.CATCH_UP_LOG_BYTES_MAX)

    def _advance(self, stream: _Stream) -> bool:
        """Act on the member's replies and on the blocks that were read. Return whether the stream continues."""
        if stream.has_ended:
            return False
        peer, now_ms = stream.peer, self._host.now_ms
        if not peer.is_active(now_ms - _SILENT_MS):
            self._host.activate(stream.hosted).snapshot_failed(peer.member.replica)
            return False
        start = self._kept.start(stream.hosted.replica)
        # A full disk has no space for rows that later entries delete, so it gets a snapshot (rule 6).
        if start is None or peer.disk_full or self._lacks_start(stream, start):
            self._send_snapshot(stream.hosted, peer.member)
            return False
        if peer.missing > peer.match and peer.missing_round > stream.restart_round:
            stream.blocks, stream.sent, stream.restart_round = [], EntryId(0, 0), stream.leader.rounds.current
        stream.blocks = [block for block in stream.blocks if block.last > peer.match]
        self._send_loaded(stream)
        awaited = max(start, stream.sent)
        if peer.match < awaited.index and now_ms >= stream.probe_at_ms:
            self._send(stream, awaited, ())
        return True

    def _lacks_start(self, stream: _Stream, start: EntryId) -> bool:
        """Whether the member has rejected the start of the kept log, and no split is about to create its replica."""
        peer = stream.peer
        is_young = self._host.now_ms < stream.began_ms + _SPLIT_MS
        awaits_split = is_young and start == FIRST and peer.member.replica in stream.leader.voters
        return peer.match < peer.missing <= start.index and not awaits_split

    def _send_loaded(self, stream: _Stream) -> None:
        """Send the blocks that were read, in their order. A damaged block is given up, with all before it."""
        for block in [block for block in stream.blocks if block.last > stream.sent.index]:
            entries = self._kept.loaded.get(block)
            if entries is None:
                return
            if not entries:
                self._kept.release(block.replica, block.last)
                stream.blocks = []
                return
            self._send(stream, EntryId(block.after, block.after_term), entries)
            stream.sent = EntryId(block.last, entries[-1].term)
            self.sent_bytes += block.size

    def _read_ahead(self, stream: _Stream, room: int) -> int:
        """Have about `room` bytes of the member's next blocks read, and return their size."""
        replica, size = stream.hosted.replica, 0
        after = stream.blocks[-1].last if stream.blocks else stream.peer.match
        start = self._kept.start(replica)
        if start is None or after < start.index or self._reports.backlog_of(stream.peer.member.node).in_memory:
            return 0
        while size < room and after < replica.log.start_index:
            block = self._kept.block_after(replica.id, after)
            stream.blocks.append(block)
            self._kept.wanted.append(block)
            after, size = block.last, size + block.size
        return size

    def _send(self, stream: _Stream, previous: EntryId, entries: tuple[Entry, ...]) -> None:
        """Send an append over the bulk link, where it delays no heartbeat.

        It has the number of the last round. That round began earlier, so its reply extends no lease too far.
        """
        replica, member = stream.hosted.replica, stream.peer.member
        request = AppendRequest(
            shard=replica.shard,
            sender=replica.id,
            target=member.replica,
            term=replica.term,
            previous_index=previous.index,
            previous_term=previous.term,
            commit=replica.committed,
            round=stream.leader.rounds.current,
            echo_ms=-1,
            entries=entries,
        )
        self._host.effects.bulk.setdefault((member.node, member.incarnation), []).append(request)
        stream.probe_at_ms = self._host.now_ms + _PROBE_MS
