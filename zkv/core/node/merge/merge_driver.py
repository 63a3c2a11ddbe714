"""Drives the merges of a node's replicas, as target and as source (rule 23).

The leader of the target asks the leader of the source to freeze it, then requests one chunk after the other. It puts
each chunk into its log before it requests the next, and ends with the outcome. It aborts a merge that makes no progress
or is too large. A frozen replica asks the target for the outcome. All steps follow from the applied entries, so any
later leader continues them without a coordinator.
"""

from collections.abc import Callable
from typing import Final

from zkv.core.multiraft.multiraft import LocalReplica, MultiRaft
from zkv.core.node.merge.merge_peers import MergePeers
from zkv.core.node.merge.merge_source import MergeSource
from zkv.core.node.merge.merge_target import MergeTarget
from zkv.core.node.shard_clocks import ShardClocks
from zkv.core.protocol.messages import MergeShard
from zkv.core.raft.replica import Role
from zkv.core.shard.merge.messages import (
    FetchMergeChunk,
    MergeChunkReply,
    MergeMessage,
    MergeOutcome,
    MergeOutcomeRequest,
    MergeRejected,
)
from zkv.core.shard.state_machine import ShardStateMachine
from zkv.core.shardmap.shard_map import ShardMap
from zkv.core.snapshot.rate_limit import RateLimiter
from zkv.ids import NodeId, ReplicaId, ShardId

SCAN_MS: Final = 100  # how often all replicas are checked for merges
_TURN_MS: Final = 5


class MergeDriver:
    """Advances all merges of one node, and routes their messages."""

    def __init__(
        self,
        host: MultiRaft[ShardStateMachine],
        me: NodeId,
        shard_map: Callable[[], ShardMap | None],
        pace: RateLimiter,
        clocks: ShardClocks,
    ) -> None:
        self._host = host
        self._peers = MergePeers(host, me, shard_map, self.receive)
        self._target = MergeTarget(host, self._peers, clocks)
        self._source = MergeSource(host, self._peers, pace, self._target.outcome)
        self._active: set[ShardId] = set()
        self._scan_at_ms = 0

    @property
    def is_busy(self) -> bool:
        """Whether `tick` is needed in each turn."""
        return bool(self._active or self._peers.events)

    def next_ms(self) -> int:
        """When `tick` must run at the latest."""
        return self._host.now_ms + _TURN_MS if self._active else self._host.now_ms + SCAN_MS * 10

    def tick(self) -> list[str]:
        """Advance every merge that can advance. Returns log lines."""
        now_ms = self._host.now_ms
        if now_ms >= self._scan_at_ms:
            self._scan_at_ms = now_ms + SCAN_MS
            merging = {shard for shard, hosted in self._host.hosted.items() if _is_merging(hosted)}
            self._active = merging | self._source.requested_shards()
        for shard in list(self._active) if self._active else ():
            active = self._host.hosted.get(shard)
            machine = active.machine if active is not None and not active.installing else None
            if active is None or machine is None:
                continue
            state = machine.merging.state
            self._source.advance(active, state.frozen)
            if state.copying is not None and active.replica.role is Role.LEADER:
                self._target.advance(active, state.copying)
        return self._peers.take_events()

    def ordered(self, command: MergeShard) -> None:
        """The coordinator's command to merge another shard into this one, or to abort that."""
        if self._target.ordered(command):
            self._active.add(command.merge.target)

    def awaits_outcome(self, replica: ReplicaId) -> bool:
        """Whether only the target of a merge may decide about this replica, and not a command to delete it."""
        return self._source.awaits_outcome(replica)

    def receive(self, message: MergeMessage, sender: NodeId) -> None:
        """Handle one message of a replica on `sender`."""
        match message:
            case FetchMergeChunk():
                if self._source.on_fetch(message, sender):
                    self._active.add(message.merge.source)
            case MergeChunkReply():
                self._target.on_chunk(message)
            case MergeRejected():
                self._target.on_rejected(message)
            case MergeOutcomeRequest():
                committed = self._target.outcome(message)
                if committed is not None:
                    self._peers.send(sender, MergeOutcome(message.source, message.number, committed))
            case MergeOutcome():
                self._source.on_outcome(message)


def _is_merging(hosted: LocalReplica[ShardStateMachine]) -> bool:
    if hosted.machine is None:
        return False
    state = hosted.machine.merging.state  # `is_busy` is slower, and this runs for every replica, ten times a second
    return state.frozen is not None or state.copying is not None
