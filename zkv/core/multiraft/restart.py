"""Loads the replicas of a process from its disk after a restart (rules 1, 3, 20 and 21).

The log can contain a new shard before its split is in the engine: the new replica is logged together with the commit
index of the split. The split is then applied again before the process handles any message. After that, the new replica
continues with its log, which may contain another split.
"""

from collections.abc import Callable, Container, Iterable, Mapping

from zkv.core.multiraft.interfaces import RecoveredReplica, StateMachine, holds, uncovered_ranges
from zkv.core.multiraft.replica_lifecycle import FIRST, ReplicaLifecycle
from zkv.core.raft.messages import Entry, EntryKind, LogItem
from zkv.core.raft.ready import EntryId
from zkv.core.shard import records
from zkv.core.shard.derived.layout import FORMAT_6_INDEX, with_derived
from zkv.core.shard.key_layout import numbered_range, prefixed_key
from zkv.core.shard.split import decode_split
from zkv.ids import ReplicaId, ShardId


class LostStateError(Exception):
    """The data directory lacks state that its replicas acknowledged: they must not vote or acknowledge (rule 1)."""


def load_replicas[M: StateMachine](
    lifecycle: ReplicaLifecycle[M], recovered: Mapping[ReplicaId, RecoveredReplica]
) -> None:
    """Load all replicas from the engine and the `recovered` log, and complete what a crash has interrupted.

    That includes deleting the logs and rows that no replica owns. Raises LostStateError if acknowledged state is lost.
    """
    rows, effects = lifecycle.rows, lifecycle.turn.effects
    stored = rows.get(b"n")
    lifecycle.next_space = int.from_bytes(stored, "big") if stored else 1
    for key, _ in rows.scan(b"t", b"u"):
        shard, replica = int.from_bytes(key[1:9], "big"), int.from_bytes(key[9:], "big")
        lifecycle.tombstones.setdefault(ShardId(shard), set()).add(ReplicaId(replica))
    # Spaces above `next_space` are empty. They count as used, because ranges are deleted after the changes of the turn,
    # and the first turn may fill one: a merge entry that is applied again does.
    unused = lifecycle.next_space
    used = [(prefixed_key(b"r", unused), b"s"), (prefixed_key(b"s", unused), b"t")]
    for key, value in list(rows.scan(b"d", b"e")):
        replica = ReplicaId(int.from_bytes(key[1:], "big"))
        descriptor = records.decode_replica_record(value)
        used += records.owned_ranges(descriptor)
        _resume(lifecycle, replica, descriptor, recovered.get(replica))
    _find_pending_splits(lifecycle, recovered)
    for replica, log in recovered.items():
        if replica not in lifecycle.by_replica and replica not in lifecycle.creating:
            _delete_log(lifecycle, replica, log)
    lifecycle.partial_snapshots.load(lifecycle.turn.now_ms)
    for replica, partial in list(lifecycle.partial_snapshots.items()):
        if lifecycle.is_tombstoned(partial.shard, replica):
            lifecycle.partial_snapshots.end(replica, effects.changes)
        else:
            used.append(numbered_range(b"r", partial.space))
    unowned = with_derived(uncovered_ranges(used, b"r", b"t"))  # left by a crash in a deletion or a snapshot
    for start, end in [*unowned, FORMAT_6_INDEX]:
        if next(iter(rows.scan(start, end)), None) is not None:
            effects.delete_later.append((start, end))


def resume_split_child[M: StateMachine](lifecycle: ReplicaLifecycle[M], shard: ShardId) -> None:
    """Start the new shard's replica from its recovered log after the next log flush.

    The caller has just applied the split again, after a restart.
    """

    def resume() -> None:
        replica, log = lifecycle.pending_split_children.pop(shard)
        _resume(lifecycle, replica, lifecycle.record_of(replica), log)

    lifecycle.pipeline.then(resume)


def find_split_children(
    suffixes: Iterable[tuple[Iterable[Entry], int]],
    recovered: Mapping[ReplicaId, RecoveredReplica],
    hosted: Container[ShardId],
    is_tombstoned: Callable[[ShardId, ReplicaId], bool],
) -> dict[ShardId, tuple[ReplicaId, RecoveredReplica]]:
    """Return, by shard, each recovered replica that a committed split creates again, with its log.

    `suffixes` has the unapplied entries and the commit index of each loaded replica. The logs of the found replicas are
    searched too. Shards in `hosted` are left out. So is a tombstoned replica: its shard was dropped before the split
    was applied here.
    """
    found: dict[ShardId, tuple[ReplicaId, RecoveredReplica]] = {}
    remaining = list(suffixes)
    while remaining:
        entries, commit = remaining.pop()
        for entry in entries:
            if entry.kind != EntryKind.SPLIT or entry.index > commit:
                continue
            split = decode_split(entry.payload)
            own = next((voter.replica for voter in split.members.voters if voter.replica in recovered), None)
            if own is not None and split.shard not in hosted and not is_tombstoned(split.shard, own):
                found[split.shard] = (own, recovered[own])
                remaining.append((recovered[own].entries, recovered[own].commit))
    return found


def _find_pending_splits[M: StateMachine](
    lifecycle: ReplicaLifecycle[M], recovered: Mapping[ReplicaId, RecoveredReplica]
) -> None:
    replicas = [hosted.replica for hosted in lifecycle.hosted.values() if hosted.damaged is None]
    logs = [(replica.suffix(replica.applied), replica.committed) for replica in replicas]
    children = find_split_children(logs, recovered, lifecycle.hosted, lifecycle.is_tombstoned)
    lifecycle.pending_split_children.update(children)
    lifecycle.creating.update(replica for replica, _ in children.values())


def _resume[M: StateMachine](
    lifecycle: ReplicaLifecycle[M],
    replica: ReplicaId,
    descriptor: records.ReplicaRecord,
    log: RecoveredReplica | None,
) -> None:
    stored = lifecycle.rows.get(prefixed_key(b"a", replica))
    if stored is None:
        raise LostStateError(f"the state engine has replica {replica}, but not its applied index")
    applied = records.decode_applied(stored)
    point = EntryId(applied.index, applied.term)
    if log is None:
        if point != FIRST:
            raise LostStateError(f"the log has lost replica {replica}, which has applied entry {point.index}")
        lifecycle.creating.add(replica)
        lifecycle.log_creation(replica)
        return
    lifecycle.creating.discard(replica)
    start = EntryId(*log.start)
    if point.index < start.index:
        raise LostStateError(
            f"replica {replica} has applied entry {point.index} but its log begins after {start.index}"
        )
    entries = log.entries
    if not holds(start, entries, point):
        start, entries = point, []
        lifecycle.pipeline.add(LogItem(replica, start=start, hard_state=log.hard_state, commit=start.index))
    if not log.descriptor:
        lifecycle.pipeline.add(LogItem(replica, descriptor=records.encode(descriptor.descriptor)))
    lifecycle.add_replica(replica, descriptor, log.hard_state, start, entries, max(log.commit, point.index))


def _delete_log[M: StateMachine](lifecycle: ReplicaLifecycle[M], replica: ReplicaId, log: RecoveredReplica) -> None:
    """Delete the log of a replica without rows: it is tombstoned, or a learner that never got its snapshot.

    Raise LostStateError for any other replica, because the engine has lost its rows.
    """
    is_tombstoned = any(replica in replicas for replicas in lifecycle.tombstones.values())
    if log.start[0] > 0 and not is_tombstoned:
        raise LostStateError(f"the state engine has lost replica {replica}, but the log has its entries")
    lifecycle.pipeline.add(LogItem(replica, deleted=True))
