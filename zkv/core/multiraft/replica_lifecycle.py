"""Creates and deletes the replicas of a process, and installs their snapshots (rules 1, 20-22).

Each of these is a chain of durable steps: rows first, then the log, or a tombstone first, then the log. After a crash
between two steps, the next start completes them (`restart`). A split needs no such chain: its log may be more up to
date than the engine, because the split entry is in the log of the replica that was split.
"""

from collections.abc import Callable, Iterable

from zkv.core.multiraft.group_commit import GroupCommit
from zkv.core.multiraft.interfaces import RecoveredReplica, StateMachine
from zkv.core.multiraft.partial_snapshots import PartialSnapshots
from zkv.core.multiraft.turn_state import LocalReplica, TurnState
from zkv.core.raft.election import ReplicaOrigin
from zkv.core.raft.election_gate import ElectionGate
from zkv.core.raft.messages import Entry, HardState, LogItem, Membership
from zkv.core.raft.ready import EntryId, Rng, Timing
from zkv.core.raft.replica import Replica
from zkv.core.shard import records
from zkv.core.shard.descriptor import ShardDescriptor
from zkv.core.shard.key_layout import KvReader, numbered_range, prefixed_key, session_key
from zkv.core.shard.merge.entries import MergeState
from zkv.core.shard.split import SplitResult
from zkv.core.snapshot.messages import SnapshotOffer
from zkv.ids import ReplicaId, ShardId, Space

FIRST = EntryId(1, 1)  # where a created replica's log starts: above 0, so that an empty learner needs a snapshot
INITIAL_HARD_STATE = HardState(FIRST.term, ReplicaId(0))


class ReplicaLifecycle[M: StateMachine]:
    """The set of replicas of one process, and the steps that add or remove one.

    Invariants:

    - the process has at most one replica of a shard
    - a replica with a tombstone is never created again (rule 22)
    - no space number is used twice (rule 20)

    `hosted` and `by_replica` have the running replicas, by shard and by id. `creating` and `deleting` have those whose
    steps are not all durable yet. `tombstones` has the ids of deleted replicas. `make_machine` builds a replica's state
    machine from its rows.
    """

    def __init__(
        self,
        *,
        rows: KvReader,
        rng: Rng,
        timing: Timing,
        make_machine: Callable[[ReplicaId, records.ReplicaRecord], M],
        turn: TurnState[M],
        pipeline: GroupCommit,
    ) -> None:
        self.rows = rows
        self.turn = turn
        self.pipeline = pipeline
        self.partial_snapshots = PartialSnapshots(rows)
        self.gate = ElectionGate(timing)
        self.hosted: dict[ShardId, LocalReplica[M]] = {}
        self.by_replica: dict[ReplicaId, LocalReplica[M]] = {}
        self.creating: set[ReplicaId] = set()
        self.deleting: dict[ReplicaId, LocalReplica[M]] = {}  # until the log contains their deletion
        self.destroyed: list[tuple[ShardId, ReplicaId]] = []  # durably deleted, until the node takes them
        self.damaged: list[LocalReplica[M]] = []  # until the node has seen their repair or deletion
        self.tombstones: dict[ShardId, set[ReplicaId]] = {}
        self.next_space = 1
        # Replicas that the log knows, until their split is applied again. Until this is empty, the process
        # handles no messages.
        self.pending_split_children: dict[ShardId, tuple[ReplicaId, RecoveredReplica]] = {}
        self._rng = rng
        self._timing = timing
        self.make_machine = make_machine
        self.restart_origin = ReplicaOrigin.RESTARTED  # of the replicas that are loaded
        self._after_engine: list[Callable[[], None]] = []
        self._after_this_flush: list[Callable[[], None]] = []  # of the engine flush that runs

    def engine_flush_begins(self) -> None:
        """Note that a flush of the engine begins, which covers all `Effects.changes` so far.

        The actions that wait by now run at its end. At most one such flush runs at a time. No checkpoint is taken until
        it has ended. If a further flush is requested meanwhile, the checkpoint waits for that flush too.
        """
        self._after_this_flush, self._after_engine = self._after_engine, []

    def engine_flushed(self) -> None:
        """Run the actions that waited for the flush of the engine that has just ended."""
        actions, self._after_this_flush = self._after_this_flush, []
        for action in actions:
            action()

    def after_engine_flush(self, action: Callable[[], None]) -> None:
        """Request an engine flush that covers the changes of this turn, and run `action` after it."""
        self.turn.effects.flush_engine = True
        self._after_engine.append(action)

    # Lookup ---------------------------------------------------------------------------------------------------------

    def replica(self, replica: ReplicaId) -> LocalReplica[M] | None:
        """The local replica with that id, if there is one."""
        return self.by_replica.get(replica)

    def settled(self, replica: ReplicaId) -> bool:
        """Whether no creation or deletion of that replica is in progress."""
        return replica not in self.creating and replica not in self.deleting

    def is_tombstoned(self, shard: ShardId, replica: ReplicaId) -> bool:
        """Whether this replica, or a later one of its shard, has a tombstone here, so that it must not be created."""
        return replica <= max(self.tombstones.get(shard, ()), default=0)

    def record_of(self, replica: ReplicaId) -> records.ReplicaRecord:
        """The stored record of a replica, which must exist. The changes of this turn count."""
        key = prefixed_key(b"d", replica)
        stored = self.turn.effects.changes.get(key) or self.rows.get(key)
        assert stored is not None, f"replica {replica} has no descriptor"
        return records.decode_replica_record(stored)

    # Creation -------------------------------------------------------------------------------------------------------

    def create(
        self,
        replica: ReplicaId,
        info: ShardDescriptor,
        damage: tuple[bytes, bytes] | None = None,
        metadata: Iterable[tuple[bytes, bytes]] = (),
    ) -> bool:
        """Begin to create a replica of a new shard. It runs once its records and then its log are on disk.

        Return False if the shard has a replica here, or if this one is being created or was deleted (rule 22).
        """
        if info.shard in self.hosted or self.is_tombstoned(info.shard, replica) or replica in self.creating:
            return False
        self.creating.add(replica)
        space = self.new_space()
        changes = self.turn.effects.changes
        records.store_record(changes, replica, records.ReplicaRecord(info, space, damage=damage))
        changes.update((session_key(space, key), value) for key, value in metadata)
        counter = max(info.range_version - 1, 0)  # rule 37
        records.store_applied(changes, replica, records.Applied(*FIRST, counter, b"\0" * 6))
        self.after_engine_flush(lambda: self.log_creation(replica))
        return True

    def begin_split_child(self, replica: ReplicaId, learner: LocalReplica[M] | None) -> HardState:
        """Begin to create the new replica of a split, in place of an empty `learner`. Return its term and vote."""
        self.creating.add(replica)
        if learner is None:
            return INITIAL_HARD_STATE
        learner.installing = True
        return max(learner.replica.hard_state, INITIAL_HARD_STATE, key=lambda state: state.term)

    def store_split_child(self, replica: ReplicaId, split: SplitResult) -> records.ReplicaRecord:
        """Store the records, sessions and metadata of the new replica of a split, and return its record."""
        changes, sessions = self.turn.effects.changes, self.new_space()
        space, more = split.spaces.space, split.spaces.more
        descriptor = records.ReplicaRecord(split.descriptor, space, sessions, more, older=split.older)
        records.store_record(changes, replica, descriptor)
        records.store_applied(changes, replica, records.Applied(*FIRST, split.counter, split.floor))
        for client, record in split.sessions.items():
            changes[session_key(sessions, client)] = records.encode(record)
        for key, value in split.metadata.items():
            changes[session_key(sessions, key)] = value
        return descriptor

    def log_creation(
        self,
        replica: ReplicaId,
        hard_state: HardState = INITIAL_HARD_STATE,
        birth: ReplicaOrigin = ReplicaOrigin.CREATED,
    ) -> None:
        """Queue the first log record of a new replica, and start the replica after that flush unless it is deleted.

        Its records must be on disk in the engine, or follow from a committed split in the log.
        """
        info = records.encode(self.record_of(replica).descriptor)
        self.pipeline.add(LogItem(replica, start=FIRST, hard_state=hard_state, commit=FIRST.index, descriptor=info))
        self.pipeline.then(lambda: self._created(replica, hard_state, birth))

    def _created(self, replica: ReplicaId, hard_state: HardState, birth: ReplicaOrigin) -> None:
        self.creating.discard(replica)
        if replica not in self.deleting:
            self.add_replica(replica, self.record_of(replica), hard_state, FIRST, [], FIRST.index, birth=birth)

    def learner_for(self, offer: SnapshotOffer) -> LocalReplica[M] | None:
        """Return the replica that a snapshot is offered to, or None if it must not exist here.

        For a new id, an empty learner is created (rule 22).
        """
        return self.by_replica.get(offer.target) or self.create_learner(offer.shard, offer.target)

    def create_learner(self, shard: ShardId, replica: ReplicaId) -> LocalReplica[M] | None:
        """Create and return a learner without state, for a leader that sends to a new id.

        It replaces an older empty learner of the shard. Return None if the shard has another replica here or waits for
        its split to be applied again, or if this replica is being created or has a tombstone.
        """
        held = self.hosted.get(shard)
        if held is not None and held.is_empty and held.replica.id < replica:
            self.destroy(held)  # replaced by a later replica
        if (
            shard in self.hosted
            or self.is_tombstoned(shard, replica)
            or replica in self.creating
            or shard in self.pending_split_children
        ):
            return None
        raft = self._replica(replica, shard, HardState(0, ReplicaId(0)), Membership(0, ()), EntryId(0, 0), [], 0, 0)
        hosted: LocalReplica[M] = LocalReplica(shard, raft, None)
        self.hosted[shard] = self.by_replica[replica] = hosted
        return hosted

    def add_replica(
        self,
        replica: ReplicaId,
        descriptor: records.ReplicaRecord,
        hard_state: HardState,
        start: EntryId,
        entries: list[Entry],
        commit: int,
        *,
        birth: ReplicaOrigin | None = None,
    ) -> LocalReplica[M]:
        """Build a replica and its state machine from their stored state, add it to `hosted`, and return it.

        Its rows and its log must be on disk. `birth` is None for a replica that is loaded after a restart.
        """
        birth = self.restart_origin if birth is None else birth
        machine = self.make_machine(replica, descriptor) if descriptor.damage is None else None
        info = descriptor.descriptor
        applied = records.stored_applied(self.rows, replica).index if machine is None else machine.applied.index
        raft = self._replica(
            replica, info.shard, hard_state, info.membership, start, entries, commit, applied, birth=birth
        )
        hosted: LocalReplica[M] = LocalReplica(info.shard, raft, machine)
        if machine is None:
            hosted.damaged, raft.is_damaged = descriptor, True
            self.damaged.append(hosted)
        hosted.since_ms = self.turn.now_ms
        self.hosted[info.shard] = self.by_replica[replica] = hosted
        self.turn.activate(hosted)
        return hosted

    def _replica(  # noqa: PLR0913  # the whole state of a replica on disk
        self,
        replica: ReplicaId,
        shard: ShardId,
        hard_state: HardState,
        membership: Membership,
        start: EntryId,
        entries: list[Entry],
        commit: int,
        applied: int,
        *,
        birth: ReplicaOrigin = ReplicaOrigin.RESTARTED,
    ) -> Replica:
        return Replica(
            id=replica,
            shard=shard,
            hard_state=hard_state,
            membership=membership,
            start=start,
            entries=entries,
            commit=commit,
            applied=applied,
            timing=self._timing,
            rng=self._rng,
            now_ms=self.turn.now_ms,
            birth=birth,
            gate=self.gate,
        )

    # Deletion -------------------------------------------------------------------------------------------------------

    def destroy(self, hosted: LocalReplica[M]) -> None:
        """Delete a replica and its rows. Do not call this while the replica installs a snapshot.

        The tombstone becomes durable first, and then the deletion of the log. After that, the replica is in
        `destroyed`.
        """
        replica = hosted.replica.id
        hosted.destroyed = True
        self.deleting[replica] = hosted
        self.hosted.pop(hosted.shard, None)
        self.by_replica.pop(replica, None)
        self.turn.unfinished.pop(replica, None)
        self.add_tombstone(hosted.shard, replica)
        for kind in (b"d", b"a"):
            records.store_twice(self.turn.effects.changes, prefixed_key(kind, replica), None)
        self._drop_state(hosted)
        self.drop_partial_snapshot(replica)
        self.after_engine_flush(lambda: self._log_deletion(hosted.shard, replica))

    def take_destroyed(self) -> list[tuple[ShardId, ReplicaId]]:
        """Return the replicas that have been durably deleted since the last call."""
        destroyed, self.destroyed = self.destroyed, []
        return destroyed

    def add_tombstone(self, shard: ShardId, replica: ReplicaId) -> None:
        """Store a tombstone, so that no late command creates this replica or an earlier one of its shard here."""
        self.turn.effects.changes[prefixed_key(b"t", shard) + replica.to_bytes(8, "big")] = b""
        self.tombstones.setdefault(shard, set()).add(replica)

    def forget_empty(self, hosted: LocalReplica[M]) -> None:
        """Delete a learner without state. It has acknowledged nothing, and is created again if a leader sends to it."""
        hosted.destroyed = True
        self.hosted.pop(hosted.shard, None)
        self.by_replica.pop(hosted.replica.id, None)
        self.pipeline.add(LogItem(hosted.replica.id, deleted=True))

    def _log_deletion(self, shard: ShardId, replica: ReplicaId) -> None:
        self.pipeline.add(LogItem(replica, deleted=True))
        self.pipeline.then(lambda: self._deleted(shard, replica))

    def _deleted(self, shard: ShardId, replica: ReplicaId) -> None:
        self.deleting.pop(replica, None)
        self.destroyed.append((shard, replica))

    # Spaces ---------------------------------------------------------------------------------------------------------

    def new_space(self) -> Space:
        """Allocate a space number that this node has never used, and store the next one (rule 20)."""
        space, self.next_space = Space(self.next_space), self.next_space + 1
        self.turn.effects.changes[b"n"] = self.next_space.to_bytes(8, "big")
        return space

    def drop_space(self, space: int) -> None:
        """Schedule the deletion of all rows and sessions of a space, which must never be written again."""
        self.turn.effects.delete_later += [numbered_range(b"r", space), numbered_range(b"s", space)]

    def drop_resent_state(self, space: int) -> None:
        """Delete the sessions, metadata and kept changes of a partial snapshot, and keep its rows.

        A resumed stream sends the deleted parts again.
        """
        changes = numbered_range(b"p", space)
        has_changes = next(iter(self.rows.scan(*changes)), None) is not None
        self.turn.effects.delete_now += [numbered_range(b"s", space), *([changes] if has_changes else ())]

    def drop_partial_snapshot(self, replica: ReplicaId) -> None:
        """Delete the partial snapshot of that replica, if there is one."""
        space = self.partial_snapshots.end(replica, self.turn.effects.changes)
        if space is not None:
            self.drop_space(space)

    def _drop_state(self, hosted: LocalReplica[M]) -> None:
        """Schedule the deletion of a replica's sessions, and of its own range of rows: spaces are shared (rule 20)."""
        if (machine := hosted.machine) is not None:
            self.turn.effects.delete_later += machine.owned_ranges()
        elif hosted.damaged is not None:
            self.turn.effects.delete_later += records.owned_ranges(hosted.damaged)

    # Installing a snapshot (rule 21) --------------------------------------------------------------------------------

    def install(
        self, hosted: LocalReplica[M], offer: SnapshotOffer, merging: MergeState, space: int, then: Callable[[], None]
    ) -> None:
        """Make the complete snapshot in `space` the replica's state, and delete the state that it had.

        The replica is `installing` until the engine and the log have that on disk. Then `then` runs.
        """
        replica = hosted.replica
        changes = self.turn.effects.changes
        descriptor = records.ReplicaRecord(offer.info, space, merging=merging)
        records.store_record(changes, replica.id, descriptor)
        records.store_applied(
            changes, replica.id, records.Applied(offer.index, offer.index_term, offer.counter, offer.floor)
        )
        self._drop_state(hosted)
        self.partial_snapshots.end(replica.id, changes)
        self.turn.unfinished.pop(replica.id, None)
        self.install_stored(hosted, then)

    def install_stored(self, hosted: LocalReplica[M], then: Callable[[], None]) -> None:
        """Continue the replica from the records that this turn has stored, as `install` describes."""
        hosted.installing = True
        descriptor = self.record_of(hosted.replica.id)
        self.after_engine_flush(lambda: self._log_install(hosted, descriptor, then))

    def _log_install(
        self, hosted: LocalReplica[M], descriptor: records.ReplicaRecord, then: Callable[[], None]
    ) -> None:
        replica = hosted.replica
        machine = self.make_machine(replica.id, descriptor)
        start, info = machine.applied, records.encode(descriptor.descriptor)
        # A damaged replica has acknowledged entries after its snapshot, which the reset record must keep (rule 77).
        kept = replica.suffix(start.index) if replica.is_damaged and replica.log.holds(start) else ()
        if not kept:
            self.pipeline.forget(replica.id)
        commit = max(replica.committed, start.index) if kept else start.index
        self.pipeline.add(LogItem(replica.id, start, replica.hard_state, kept, commit, descriptor=info))
        self.pipeline.then(lambda: self._installed(hosted, machine, then))

    def _installed(self, hosted: LocalReplica[M], machine: M, then: Callable[[], None]) -> None:
        hosted.installing = False
        hosted.machine = machine
        self.turn.activate(hosted).restore(machine.applied, machine.descriptor.membership)
        hosted.damaged, hosted.replica.is_damaged = None, False
        then()
