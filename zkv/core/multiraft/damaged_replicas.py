"""The split that a damaged replica skips by its snapshot (rule 77)."""

from zkv.core.multiraft.interfaces import StateMachine
from zkv.core.multiraft.replica_lifecycle import ReplicaLifecycle
from zkv.core.multiraft.turn_state import LocalReplica
from zkv.core.raft.messages import EntryKind
from zkv.core.raft.ready import EntryId
from zkv.core.shard.split import decode_split, local_child_replica, right_of
from zkv.core.snapshot.messages import SnapshotOffer


def create_skipped_child[M: StateMachine](
    lifecycle: ReplicaLifecycle[M], hosted: LocalReplica[M], offer: SnapshotOffer
) -> None:
    """Create a damaged replica of the shard that was split off before this snapshot, which may need its vote.

    The snapshot's range shows that the split took effect. The tombstones show whether that replica has existed before.
    """
    record, log = hosted.damaged, hosted.replica.log
    if record is None or not record.lost_only_rows or offer.info.range_version != record.descriptor.range_version + 1:
        return
    info, until = record.descriptor, offer.index if log.holds(EntryId(offer.index, offer.index_term)) else log.committed
    splits = [decode_split(entry.payload) for entry in log.slice(log.applied, until) if entry.kind == EntryKind.SPLIT]
    splits = [split for split in splits if (split.range_version, split.at) == (info.range_version, offer.info.end)]
    if splits and (child := local_child_replica(info, splits[-1], hosted.replica.id)) is not None:
        lifecycle.create(child, right_of(info, splits[-1]), (offer.info.end, info.end))
