"""The steps of a damaged replica beside its snapshot: a split that it skips, and the acceptance of a loss (rule 77)."""

from msgspec.structs import replace

from zkv.core.multiraft.replica_lifecycle import ReplicaLifecycle
from zkv.core.multiraft.turn_state import LocalReplica, M
from zkv.core.raft.messages import Entry, EntryKind
from zkv.core.raft.ready import EntryId
from zkv.core.shard import records
from zkv.core.shard.derived.layout import record_key
from zkv.core.shard.descriptor import members_of
from zkv.core.shard.key_layout import prefixed_key
from zkv.core.shard.lost_rows import may_shift_versions
from zkv.core.shard.recovery import RECOVERY_STEP
from zkv.core.shard.split import decode_split, local_child_replica, right_of
from zkv.core.shard.state_machine import ShardStateMachine
from zkv.core.snapshot.messages import SnapshotOffer


def create_skipped_child(lifecycle: ReplicaLifecycle[M], hosted: LocalReplica[M], offer: SnapshotOffer) -> None:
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


def accept_loss(lifecycle: ReplicaLifecycle[ShardStateMachine], hosted: LocalReplica[ShardStateMachine]) -> bool:
    """Let a shard's only replica continue without its lost rows.

    The log gets the recovery entry before the engine loses the mark, so no crash can omit its skip of versions.
    Return False if it has lost other state too, or has not applied a change of its range or members, or an entry whose
    number of versions may depend on the lost rows.
    """
    damaged, replica = hosted.damaged, hosted.replica
    if damaged is None or not damaged.lost_only_rows or len(members_of(damaged.descriptor)) > 1:
        return False
    log, members = replica.log, replace(replica.membership, version=replica.membership.version + RECOVERY_STEP)
    recovery = Entry(replica.term, log.last_index + 1, EntryKind.MEMBERSHIP, records.encode(members))
    last = replica.suffix(log.last_index - 1)
    is_logged = log.pending_memberships == [log.last_index] and last[0].payload == recovery.payload
    if replica.has_pending_range_change or (log.pending_memberships and not is_logged):
        return False
    record = replace(damaged, damage=None, lost_only_rows=False)
    assert damaged.damage is not None
    if may_shift_versions(lifecycle.make_machine(replica.id, record), replica.suffix(log.applied), damaged.damage):
        return False

    def clear_mark() -> None:
        changes = lifecycle.turn.effects.changes
        changes[prefixed_key(b"d", replica.id)] = records.encode(record)
        changes[record_key(record.sessions or record.space, b"counts")] = None
        lifecycle.after_engine_flush(resume)

    def resume() -> None:
        lifecycle.turn.activate(hosted)  # while it is damaged, so that no ordinary campaign comes first
        hosted.machine, hosted.damaged = lifecycle.make_machine(replica.id, record), None
        hosted.installing = replica.is_damaged = False
        replica.recover_alone(members.version)

    hosted.installing = True
    if not is_logged:
        log.append([recovery])  # the only member needs no election for that
    lifecycle.pipeline.add(replica.log_item(tuple(log.take_unstable())), (replica.term, log.last))
    lifecycle.pipeline.then(clear_mark)
    return True
