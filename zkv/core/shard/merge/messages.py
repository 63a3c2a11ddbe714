"""Messages between the replicas of two shards during a merge (rule 23).

They decide nothing. Each reply follows from the applied entries of the shard that replies. All of them may be lost,
delayed or duplicated.
"""

from zkv.core.message import Message
from zkv.core.shard.merge.entries import CopiedRow, Merge, MergeCursor
from zkv.ids import ShardId


class FetchMergeChunk(Message, tag=75, frozen=True, gc=False):
    """Target's leader to the source: freeze for this merge, and send the rows after `after`."""

    merge: Merge
    after: MergeCursor


class MergeChunkReply(Message, tag=76, frozen=True, gc=False):
    """Leader of the frozen source to the requesting node: its rows, and then its sessions, after `after`.

    No rows and `last` False: the source is not frozen yet, because it is still measuring its size.
    """

    target: ShardId
    number: int
    after: MergeCursor
    rows: tuple[CopiedRow, ...]
    last: bool
    counter: int
    floor: bytes


class MergeRejected(Message, tag=77, frozen=True, gc=False):
    """Source's leader to the requesting node: the source rejects the merge."""

    target: ShardId
    number: int
    reason: str


class MergeOutcomeRequest(Message, tag=78, frozen=True, gc=False):
    """Frozen replica of `source` to the target's replicas: how did the merge end? `target_version`: see Merge."""

    target: ShardId
    source: ShardId
    number: int
    target_version: int


class MergeOutcome(Message, tag=79, frozen=True, gc=False):
    """Replica of the target to the requesting node: the outcome, as in the target's log."""

    source: ShardId
    number: int
    committed: bool


MergeMessage = FetchMergeChunk | MergeChunkReply | MergeRejected | MergeOutcomeRequest | MergeOutcome
