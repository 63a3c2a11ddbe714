"""Which log entries the replicas of one process keep in memory, and which of them a checkpoint rewrites (rule 5)."""

from collections.abc import Mapping

from zkv import limits
from zkv.core.multiraft.interfaces import StateMachine
from zkv.core.multiraft.kept_log import KeptLog
from zkv.core.multiraft.replica_lifecycle import ReplicaLifecycle
from zkv.core.raft.messages import LogBatch, LogItem
from zkv.core.raft.ready import EntryId
from zkv.core.raft.replica import Replica
from zkv.core.shard import records
from zkv.ids import ReplicaId

# This is how long a split entry is kept for voters that may lack it. A voter that lags for longer gets a snapshot
# instead of the split (rule 22).
_SPLIT_KEPT_MS = 600_000


class LogCache[M: StateMachine]:
    """Bounds the entries in memory for all replicas together, and builds the checkpoints from them.

    `kept` gets the entries that leave the memory or the log. `added_bytes` counts all entries that `trim` has seen.
    """

    def __init__(self, lifecycle: ReplicaLifecycle[M]) -> None:
        self.lifecycle = lifecycle
        self.hosted = lifecycle.hosted
        self.kept = KeptLog()
        self.added_bytes = 0
        self._bytes = 0  # in memory after the last `trim`
        self._flush_points: dict[ReplicaId, EntryId] = {}  # the applied indexes of the checkpoint in progress
        self._split_at: dict[ReplicaId, tuple[int, int]] = {}  # index of the last split entry, and how long it is kept

    def keep_split(self, replica: ReplicaId, index: int) -> None:
        """Keep the replica's split entry at `index` for the voters that may lack it."""
        self._split_at[replica] = (index, self.lifecycle.turn.now_ms + _SPLIT_KEPT_MS)

    def trim(self, floors: Mapping[ReplicaId, int]) -> bool:
        """Drop applied entries from memory above the limit, and return whether the limit was exceeded.

        `floors` has the index after which a leader's entries are kept for its learners.
        """
        total = sum(hosted.replica.tail_bytes for hosted in self.hosted.values())
        self.added_bytes += max(total - self._bytes, 0)
        self._bytes = total
        if total <= limits.LOG_CACHE_BYTES_PER_NODE_MAX:
            return False
        for hosted in self.hosted.values():
            replica = hosted.replica
            free = self._flush_points.get(replica.id, replica.start).index if self._flush_points else replica.applied
            if total <= limits.CATCH_UP_LOG_BYTES_MAX:
                free = min(free, floors.get(replica.id, free), self._last_droppable(replica, free))
            # Proportional to its size: a follower of a busy shard lags by more bytes.
            share = replica.tail_bytes * (limits.LOG_CACHE_BYTES_PER_NODE_MAX // 2) // total
            while replica.tail_bytes > share and replica.start.index < free:
                until = (3 * replica.start.index + free + 3) // 4
                self.kept.keep(replica, until)
                replica.compact(until)
        self._bytes = sum(hosted.replica.tail_bytes for hosted in self.hosted.values())
        return True

    def _last_droppable(self, replica: Replica, index: int) -> int:
        """Return the last index up to `index` that may be dropped: a split entry is kept while a voter may lack it.

        It is kept for at most _SPLIT_KEPT_MS. With a snapshot instead of the split, the voter would not create its
        replica of the new shard. The new shard could then lose its majority with the next failure.
        """
        split, until_ms = self._split_at.get(replica.id, (0, 0))
        matches = [match for _, match in replica.progress()]
        is_everywhere = bool(matches) and min(matches) >= split
        if is_everywhere or split <= replica.start.index or self.lifecycle.turn.now_ms >= until_ms:
            self._split_at.pop(replica.id, None)
            return index
        return min(index, split - 1)

    def checkpoint_points(self) -> dict[ReplicaId, EntryId]:
        """Return the last applied entry of each replica, before the engine is flushed for a checkpoint (rule 5).

        Later entries stay in memory until `checkpoint`.
        """
        self._flush_points = {
            hosted.replica.id: hosted.machine.applied for hosted in self.hosted.values() if hosted.machine is not None
        }
        return self._flush_points

    def checkpoint(self, points: Mapping[ReplicaId, EntryId]) -> LogBatch | None:
        """Return the first record of a new log file: each replica's term, vote and entries after its point.

        The engine must have flushed all entries up to `points`. An earlier split entry is kept too while a voter may
        lack it, within a limit of bytes.

        Nothing that is older than the record may follow it in the log. So it includes the batch that the last turn has
        returned, and the store writes it in place of that batch. While further items wait, the result is None, and the
        store asks again after a later turn.
        """
        pipeline = self.lifecycle.pipeline
        if pipeline.has_next:
            return None
        items = []
        self._flush_points = {}
        # A replica that is being deleted keeps its log until its tombstone is on disk.
        for hosted in (*self.hosted.values(), *self.lifecycle.deleting.values()):
            replica = hosted.replica
            # A replica that was created or got a snapshot since then flushed the engine itself, up to its log's start.
            start = max(points.get(replica.id, replica.start), replica.start)
            kept = self._last_droppable(replica, start.index)
            term, size = replica.term_at(kept), replica.log_bytes_between(kept, start.index)
            if term is not None and size is not None and size <= limits.SPLIT_LOG_BYTES_MAX:
                start = EntryId(kept, term)
            self.kept.keep(replica, start.index)  # a restart would not find these entries in the log
            items.append(
                LogItem(
                    replica.id,
                    start=start,
                    hard_state=replica.hard_state,
                    entries=replica.suffix(start.index),
                    commit=replica.committed,
                    descriptor=b"" if hosted.descriptor is None else records.encode(hosted.descriptor),
                )
            )
        for own, log in self.lifecycle.pending_split_children.values():
            start = EntryId(*log.start)
            items.append(LogItem(own, start, log.hard_state, tuple(log.entries), log.commit, descriptor=log.descriptor))
        # A creation, a snapshot or a deletion changes the replicas in memory only after its flush.
        items += pipeline.running_resets()
        return LogBatch(tuple(items))
