"""The target of a merge: its leader copies the source's rows through its own log and decides the outcome (rule 23)."""

from dataclasses import dataclass
from typing import Final

from zkv.core.multiraft.multiraft import LocalReplica, MultiRaft
from zkv.core.node.merge.merge_peers import MergePeers
from zkv.core.node.shard_clocks import ShardClocks
from zkv.core.protocol.messages import MergeShard
from zkv.core.raft.messages import Entry, EntryKind
from zkv.core.raft.replica import Role
from zkv.core.shard.expiry.merged_rows import has_expiry_times
from zkv.core.shard.merge.entries import (
    BeginMerge,
    FinishMerge,
    Merge,
    MergeChunk,
    MergeCursor,
    MergeProgress,
    encode,
    merge_outcome,
    target_reject_reason,
)
from zkv.core.shard.merge.messages import FetchMergeChunk, MergeChunkReply, MergeOutcomeRequest, MergeRejected
from zkv.core.shard.roles import ROLE_RECORD, decode_role
from zkv.core.shard.state_machine import ShardStateMachine
from zkv.ids import ShardId

RETRY_MS: Final = 200  # an unanswered request is sent again
# A merge without progress for so long is aborted. The abort is an entry of the target's log, and a slow source stays
# frozen until it learns the outcome (rule 23).
MERGE_STALL_MS: Final = 10_000
_NEVER_MS: Final = -(10**15)

Shard = LocalReplica[ShardStateMachine]


@dataclass(slots=True)
class _Progress:
    """The state of a merge that only the leader of the target has, beside the applied entries."""

    number: int
    term: int
    reached: MergeCursor
    progress_ms: int
    requested_ms: int = _NEVER_MS
    proposed: int = 0  # index of the last entry of this merge; it may not be applied yet
    reject_reason: str = ""  # from the source


class MergeTarget:
    """The merges into shards that this node leads."""

    def __init__(self, host: MultiRaft[ShardStateMachine], peers: MergePeers, clocks: ShardClocks) -> None:
        self._clocks = clocks
        self._host = host
        self._peers = peers
        self._merges: dict[ShardId, _Progress] = {}
        self._logged: dict[ShardId, str] = {}  # the last line, so that it is logged once

    def ordered(self, command: MergeShard) -> bool:
        """Begin the merge that the coordinator wants, or abort it. Returns whether a merge begins."""
        hosted = self._host.hosted.get(command.merge.target)
        if hosted is None or hosted.machine is None or hosted.replica.role is not Role.LEADER:
            return False
        machine, merge = hosted.machine, command.merge
        copying = machine.merging.state.copying
        is_other_merge = copying is not None and copying.merge.number != merge.number
        replica = self._host.activate(hosted)
        replica.wake()
        if command.abort:
            is_current = machine.descriptor.range_version == merge.target_version and not is_other_merge
            if is_current and not replica.has_pending_range_change:
                self._finish(hosted, merge, committed=False, reason="the coordinator has canceled it")
        elif copying is None or is_other_merge:
            reason = target_reject_reason(machine.descriptor, machine.merging.state, merge) or _disk_full(hosted)
            if reason:
                self._log(merge, reason)
            elif not replica.has_pending_range_change and not self._is_proposed(hosted):
                self._propose(hosted, merge, EntryKind.ABSORB, encode(BeginMerge(merge)))
                return True
        return False

    def advance(self, hosted: Shard, copying: MergeProgress) -> None:
        """As the leader: request the next chunk, or propose the outcome."""
        now_ms, merge = self._host.now_ms, copying.merge
        progress = self._merges.get(hosted.shard)
        if progress is None or (progress.number, progress.term) != (merge.number, hosted.replica.term):
            progress = self._merges[hosted.shard] = _Progress(
                merge.number, hosted.replica.term, copying.reached, now_ms
            )
        if progress.reached != copying.reached:
            progress.reached, progress.progress_ms, progress.requested_ms = copying.reached, now_ms, _NEVER_MS
        if self._is_proposed(hosted):
            return
        reason = progress.reject_reason or self._abort_reason(progress, copying)
        if copying.complete:
            reason = _other_role(hosted)
            self._finish(hosted, merge, committed=not reason, reason=reason)
        elif reason:
            self._finish(hosted, merge, committed=False, reason=reason)
        elif now_ms - progress.requested_ms >= RETRY_MS and not _disk_full(hosted):
            progress.requested_ms = now_ms
            for node in self._peers.voters_of(merge.source, [voter.node for voter in merge.members.voters]):
                self._peers.send(node, FetchMergeChunk(merge, copying.reached))

    def on_chunk(self, chunk: MergeChunkReply) -> None:
        """Propose the rows that the source has sent, if they are the next ones."""
        hosted = self._host.hosted.get(chunk.target)
        progress = self._merges.get(chunk.target)
        if hosted is None or hosted.machine is None or progress is None or hosted.replica.role is not Role.LEADER:
            return
        copying = hosted.machine.merging.state.copying
        is_next = copying is not None and copying.merge.number == chunk.number and copying.reached == chunk.after
        if copying is None or not is_next or copying.complete or self._is_proposed(hosted):
            return
        if not chunk.rows and not chunk.last:
            progress.progress_ms = self._host.now_ms
            return
        if has_expiry_times(chunk.rows) and not self._clocks.before_merged_rows(hosted, hosted.machine):
            return
        entry = MergeChunk(chunk.number, chunk.after, chunk.rows, chunk.last, chunk.counter, chunk.floor)
        self._propose(hosted, copying.merge, EntryKind.ABSORB, encode(entry))

    def on_rejected(self, message: MergeRejected) -> None:
        """The source refuses the merge: `advance` aborts it."""
        progress = self._merges.get(message.target)
        if progress is not None and progress.number == message.number:
            progress.reject_reason = message.reason

    def outcome(self, request: MergeOutcomeRequest) -> bool | None:
        """Whether a merge was committed; None if this node does not know.

        A recovered target can lack a merge for which its source is frozen. Its leader then aborts that merge.
        """
        hosted = self._host.hosted.get(request.target)
        machine = hosted.machine if hosted is not None and not hosted.installing else None
        if hosted is None or machine is None:
            return None
        version = machine.descriptor.range_version
        if hosted.replica.is_current and version <= request.target_version and not machine.merging.state.is_busy:
            self._host.activate(hosted).propose(EntryKind.MERGE, encode(FinishMerge(request.number, version, False)))
        return merge_outcome(machine.descriptor, machine.merging.state, request.number, request.target_version)

    def _abort_reason(self, progress: _Progress, copying: MergeProgress) -> str:
        if copying.size > copying.merge.bytes_max:
            return f"the source has more than {copying.merge.bytes_max} bytes"
        if self._host.now_ms - progress.progress_ms >= MERGE_STALL_MS:
            return f"no progress for {MERGE_STALL_MS // 1_000} s"
        return ""

    def _finish(self, hosted: Shard, merge: Merge, *, committed: bool, reason: str) -> None:
        entry = FinishMerge(merge.number, merge.target_version, committed)
        if self._propose(hosted, merge, EntryKind.MERGE, encode(entry)):
            self._log(merge, reason or "all rows copied, committing")

    def _propose(self, hosted: Shard, merge: Merge, kind: EntryKind, payload: bytes) -> Entry | None:
        replica = self._host.activate(hosted)
        entry = replica.propose(kind, payload)
        if entry is None:
            return None
        state = hosted.machine.merging.state if hosted.machine is not None else None
        reached = state.copying.reached if state is not None and state.copying is not None else (b"", b"")
        progress = self._merges.get(hosted.shard)
        if progress is None or (progress.number, progress.term) != (merge.number, replica.term):
            progress = self._merges[hosted.shard] = _Progress(merge.number, replica.term, reached, self._host.now_ms)
        progress.proposed = entry.index
        return entry

    def _is_proposed(self, hosted: Shard) -> bool:
        """Whether a merge entry that this leader has proposed is not applied yet."""
        progress = self._merges.get(hosted.shard)
        return (
            progress is not None and progress.term == hosted.replica.term and progress.proposed > hosted.replica.applied
        )

    def _log(self, merge: Merge, what: str) -> None:
        line = f"shard {merge.target}: merge of shard {merge.source}: {what}"
        if self._logged.get(merge.target) != line:
            self._logged[merge.target] = line
            self._peers.events.append(line)


def _other_role(hosted: Shard) -> str:
    """Why the copied source cannot join the target, or "". The merged shard has one role and one clock (rule 120)."""
    assert hosted.machine is not None
    if hosted.machine.role.is_standby:
        return "the cluster is a standby"
    is_same = decode_role(hosted.machine.merging.copied_record(ROLE_RECORD)) == hosted.machine.role
    return "" if is_same else "the role of the cluster has reached only one of the shards"


def _disk_full(hosted: Shard) -> str:
    """Why the target's log must not take the source's rows now, or "" (rule 6)."""
    is_full = hosted.replica.disk_full or hosted.replica.lacks_disk_quorum()
    return "the disks of the target are full" if is_full else ""
