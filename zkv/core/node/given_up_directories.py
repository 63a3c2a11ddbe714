"""Ends a node for good once it learns that its cluster was recovered without its data directory (rule 84)."""

from zkv.core.multiraft.multiraft import LostStateError, MultiRaft
from zkv.core.protocol.cluster_recovery import RecoveryNotice
from zkv.core.raft.eras import era_of
from zkv.core.shard.state_machine import ShardStateMachine
from zkv.core.shardmap.recoveries import is_from_before_recovery
from zkv.core.shardmap.shard_map import ShardMap


class GivenUpError(LostStateError):
    """All that this data directory would still acknowledge is lost."""


def check_given_up(
    notice: RecoveryNotice, incarnation: int, held: ShardMap | None, host: MultiRaft[ShardStateMachine]
) -> None:
    """Raise GivenUpError if the sender's map lacks the directory `incarnation`, which has missed a recovery.

    A map that is older than `held` decides nothing, because this node may have joined since.
    """
    if held is None or notice.cluster != held.cluster or notice.version < held.version:
        return
    if notice.incarnation == incarnation:
        return
    is_removed = not notice.incarnation and is_from_before_recovery(held.version, notice.version)
    if is_removed or any(era_of(one.replica.term) < notice.eras.get(one.shard, 0) for one in host.hosted.values()):
        raise GivenUpError("the cluster was recovered without this data directory")
