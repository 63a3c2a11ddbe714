"""The part of a node's status that describes its replicas."""

from zkv.core.multiraft.multiraft import MultiRaft
from zkv.core.multiraft.snapshots import SnapshotStreams
from zkv.core.node.catch_up.service import CatchUp
from zkv.core.node.repair.service import Repairs
from zkv.core.node.request_service import RequestService
from zkv.core.node.stats.shard_stats import shard_figures
from zkv.core.raft.replica import Role
from zkv.core.shard.state_machine import ShardStateMachine


def replica_statistics(
    host: MultiRaft[ShardStateMachine],
    service: RequestService,
    catch_up: CatchUp,
    snapshot_streams: SnapshotStreams[ShardStateMachine],
    repairs: Repairs,
) -> dict[str, object]:
    """Return the roles of the replicas, the requests that they serve, and their transfers and repairs."""
    return {
        "leading": sum(hosted.replica.role is Role.LEADER for hosted in host.hosted.values()),
        "elections": host.lifecycle.gate.elections,
        "election_ms": host.timing.election_ms,
        "reads": service.reads.served,
        "catch_up_bytes": catch_up.streams.sent_bytes,
        "delayed_writes": service.bulk.delayed,
        "transfers": snapshot_streams.progress(),
        "shards": shard_figures(host),
        "background_work": dict(host.budget.used),
        **service.grants.figures(),
        **repairs.figures(),
    }
