"""Message names of release 0.1.0. `zkv status --json` counts messages under these and under the current names."""

from collections.abc import Mapping
from typing import Final

RELEASED_NAMES: Final = {
    "AdminError": "AdminRefused",
    "AdminOk": "AdminDone",
    "BootstrapGroup": "Found",
    "CoordinatorAddresses": "Whereabouts",
    "CoordinatorHello": "Meet",
    "FetchMergeChunk": "MergeAsk",
    "ForwardReply": "Forwarded",
    "HeartbeatAck": "Heard",
    "MapVersion": "Beacon",
    "MergeChunkReply": "MergeRows",
    "MergeOutcome": "Fate",
    "MergeOutcomeRequest": "FateAsk",
    "MergeRejected": "MergeUnfit",
    "MergeSnapshotOffer": "MergedOffer",
    "NodeHeartbeat": "Alive",
    "NotLeader": "NotLeading",
    "NotifyRemovedReplica": "DismissReplica",
    "PeerFrame": "Peers",
    "RemovedFromGroup": "Leave",
    "ReplicaDeleted": "Dropped",
    "ReplicaRemoved": "Dismissed",
    "ReplyFrame": "Answers",
    "RequestFrame": "Requests",
    "ResumeCredit": "DraftCredit",
    "ShardStatsReport": "ShardSizes",
    "StatsRequest": "StatusRequest",
}


def with_released_names(counts: Mapping[str, int]) -> dict[str, int]:
    """Return the counts by message name. Renamed messages appear under both names."""
    released = {RELEASED_NAMES[name]: count for name, count in counts.items() if name in RELEASED_NAMES}
    return {**counts, **released}
