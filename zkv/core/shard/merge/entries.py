"""Merge of a small shard, the source, into its left neighbour, the target (rule 23).

1. BeginMerge, in the target's log, starts the merge.
2. PrepareMerge, in the source's log, freezes the source. It serves no requests, and its state no longer changes.
3. MergeChunk entries, in the target's log, copy the source's rows and sessions. They are invisible until the commit.
4. FinishMerge, in the target's log, commits or aborts. A commit extends the target's range by the source's; an abort
   deletes the copied rows.
5. The source acts only on that outcome. After a commit its replicas delete themselves. After an abort, RollbackMerge in
   its log makes it serve again.

An entry that does not match the shard's state when it is applied has no effect. Every outcome raises the target's range
version, so late commands and entries are recognized.
"""

from typing import Annotated

import msgspec
from msgspec import Meta

from zkv.core.message import Message
from zkv.core.raft.messages import Membership
from zkv.core.shard.descriptor import ShardDescriptor
from zkv.ids import ShardId

MergeCursor = tuple[bytes, bytes]  # kind and key of the last copied row, in copy order
CopiedRow = tuple[bytes, bytes, bytes]  # kind (DATA, SESSION or CHANGE), key within the kind, value

NOTHING: MergeCursor = (b"", b"")
MERGED_KEPT = 64  # number of committed merges that a target remembers


class Merge(Message, frozen=True, gc=False):
    """The merge, identical in the logs of both shards.

    - `number`: given by the coordinator; unique and rising.
    - `at`: where the target ends and the source begins. `end`: where the source ends.
    - `target_version`, `source_version`: the range versions. `member_version`: the version of the source's membership.
      All three must match when the entries are applied.
    - `members`: the source's membership.
    - `bytes_max`: a larger source is not merged.
    - `map_version`: the version of the shard map on which the decision was based. It contains both shards.
    """

    number: int
    target: ShardId
    source: ShardId
    at: bytes
    end: bytes
    target_version: int
    source_version: int
    member_version: int
    members: Membership
    bytes_max: Annotated[int, Meta(ge=0)]
    map_version: int


class PrepareMerge(Message, tag=1, frozen=True, gc=False):
    """Entry of the source: stop serving."""

    merge: Merge


class RollbackMerge(Message, tag=2, frozen=True, gc=False):
    """Entry of the source: the target aborted the merge, serve again."""

    number: int


class BeginMerge(Message, tag=1, frozen=True, gc=False):
    """Entry of the target: start copying from the source."""

    merge: Merge


class MergeChunk(Message, tag=2, frozen=True, gc=False):
    """Entry of the target: the source's rows, sessions and kept changes after `after`. `last`: the copy is complete.

    `counter` and `floor` are the source's (rules 13, 15).
    """

    number: int
    after: MergeCursor
    rows: tuple[CopiedRow, ...]
    last: bool
    counter: int
    floor: bytes


class FinishMerge(Message, frozen=True, gc=False):
    """Entry of the target: the outcome of the merge. `target_version`: the target's range version until now."""

    number: int
    target_version: int
    committed: bool


class MergeProgress(Message, frozen=True, gc=False):
    """What the target has copied so far. `space`: the node-local space of the copied rows; 0: not assigned yet."""

    merge: Merge
    space: int = 0
    reached: MergeCursor = NOTHING
    size: int = 0
    complete: bool = False
    counter: int = 0
    floor: bytes = b""


class MergeState(Message, frozen=True, gc=False):
    """The merges of one shard.

    `frozen`: the merge of which it is the source. `copying`: the merge of which it is the target. `merged`: the numbers
    of the last MERGED_KEPT merges that it committed as target.
    """

    frozen: Merge | None = None
    copying: MergeProgress | None = None
    merged: tuple[int, ...] = ()

    @property
    def is_busy(self) -> bool:
        """Whether the shard takes part in an unfinished merge."""
        return self.frozen is not None or self.copying is not None


encode = msgspec.msgpack.Encoder().encode
_source_entry_decoder: msgspec.msgpack.Decoder[PrepareMerge | RollbackMerge] = msgspec.msgpack.Decoder(
    PrepareMerge | RollbackMerge
)
_copy_entry_decoder: msgspec.msgpack.Decoder[BeginMerge | MergeChunk] = msgspec.msgpack.Decoder(BeginMerge | MergeChunk)
_finish_merge_decoder = msgspec.msgpack.Decoder(FinishMerge)


def decode_source_entry(payload: bytes) -> PrepareMerge | RollbackMerge:
    """Decode the payload of a FREEZE entry. Raises ValueError for anything else."""
    return _source_entry_decoder.decode(payload)


def decode_copy_entry(payload: bytes) -> BeginMerge | MergeChunk:
    """Decode the payload of an ABSORB entry. Raises ValueError for anything else."""
    return _copy_entry_decoder.decode(payload)


def decode_finish_merge(payload: bytes) -> FinishMerge:
    """Decode the payload of a MERGE entry. Raises ValueError for anything else."""
    return _finish_merge_decoder.decode(payload)


def target_reject_reason(info: ShardDescriptor, state: MergeState, merge: Merge) -> str:
    """Why the shard cannot be the target of this merge now, or ""."""
    if state.is_busy:
        return "the shard already takes part in a merge"
    if info.range_version != merge.target_version:
        return f"its range has version {info.range_version}, not {merge.target_version}"
    if info.end != merge.at or not merge.at:
        return "the source does not begin at the end of the target"
    return ""


def source_reject_reason(info: ShardDescriptor, state: MergeState, merge: Merge) -> str:
    """Why the shard cannot be the source of this merge now, or ""."""
    if state.is_busy:
        return "the shard already takes part in a merge"
    if info.range_version != merge.source_version:
        return f"its range has version {info.range_version}, not {merge.source_version}"
    if info.membership.version != merge.member_version:
        return f"its membership has version {info.membership.version}, not {merge.member_version}"
    if (info.start, info.end) != (merge.at, merge.end):
        return "its range does not match the merge"
    return ""


def merged_descriptor(info: ShardDescriptor, merge: Merge) -> ShardDescriptor:
    """The target's descriptor after the commit."""
    version = max(merge.target_version, merge.source_version) + 1
    return msgspec.structs.replace(info, end=merge.end, range_version=version)


def merge_outcome(info: ShardDescriptor, state: MergeState, number: int, target_version: int) -> bool | None:
    """Whether the merge into this shard was committed, or None if the outcome is open or no longer known.

    If the range version is above the expected one, the merge was aborted, or can never be committed.
    """
    if number in state.merged:
        return True
    is_in_progress = state.copying is not None and state.copying.merge.number == number
    may_be_evicted = len(state.merged) >= MERGED_KEPT and number < state.merged[0]
    if is_in_progress or may_be_evicted or info.range_version <= target_version:
        return None
    return False


def outcome_may_be_unknown(target: ShardDescriptor, merge: Merge) -> bool:
    """Whether the target has changed so much that it may no longer know the outcome (`merge_outcome`)."""
    return target.range_version > merge.target_version + MERGED_KEPT
