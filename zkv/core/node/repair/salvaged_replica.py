"""Builds the state of a damaged replica from its readable rows and its log, in the changes of one turn (rule 77)."""

from collections.abc import Iterator
from functools import partial
from typing import Final

from msgspec.structs import replace

from zkv.core.multiraft.multiraft import LocalReplica
from zkv.core.multiraft.replica_lifecycle import FIRST, ReplicaLifecycle
from zkv.core.node.deleted_versions import version_bound
from zkv.core.node.repair.copied_rows import take_copied_rows
from zkv.core.raft.messages import Entry, EntryKind, Membership
from zkv.core.raft.ready import EntryId
from zkv.core.shard import records
from zkv.core.shard.changefeed.records import SetChangeRetention
from zkv.core.shard.derived.layout import record_key
from zkv.core.shard.descriptor import ShardDescriptor
from zkv.core.shard.merge.entries import FinishMerge
from zkv.core.shard.recovery import COUNTER_STEP, RECOVERY_STEP, UNKNOWN_VERSIONS
from zkv.core.shard.salvage.key_ranges import only
from zkv.core.shard.salvage.metadata import forget_lost_rows, rebuild_metadata
from zkv.core.shard.salvage.records import Loss
from zkv.core.shard.salvage.replay import Replay
from zkv.core.shard.sessions import BIRTH_BYTES
from zkv.core.shard.split import SplitResult
from zkv.core.shard.state_machine import ShardStateMachine
from zkv.core.shard.transactions.records import Participant, united

_VERSIONS_PER_MS: Final = 1_000  # more than a shard gives, so the time of day can replace a lost counter
_CLIENT_AHEAD_MS: Final = 600_000  # by so much, the clock of a client whose session is lost may be ahead


class SalvagedReplica:
    """One pass over a damaged replica's log: `apply` its entries, and end with `store_damaged` or `store_sound`."""

    def __init__(
        self, lifecycle: ReplicaLifecycle[ShardStateMachine], hosted: LocalReplica[ShardStateMachine], wall_ms: int
    ) -> None:
        record, replica = hosted.damaged, hosted.replica
        assert record is not None
        unknown = records.unknown_of(record)
        self._lifecycle = lifecycle
        self._turn = lifecycle.turn.effects.changes
        self._wall_ms = wall_ms
        self._copied_to = unknown.copied_to
        record = replace(record, space=record.space or lifecycle.new_space())
        self._machine = machine = lifecycle.make_machine(replica.id, record)
        machine.rows.follow = None
        if unknown.lacks_state:
            rebuild_metadata(machine, self._turn, replica.suffix(0))
        if unknown.lacks_counter:
            unknown = replace(unknown, exact_to=0)
            recoveries = replica.membership.version // RECOVERY_STEP + 1
            machine.counter = max(machine.counter, wall_ms * _VERSIONS_PER_MS) + recoveries * UNKNOWN_VERSIONS
        bound = version_bound(machine.counter, record.merging, replica.membership, replica.suffix(replica.applied))
        self._replay = Replay(machine, self._turn, unknown, bound + COUNTER_STEP)
        if unknown.lacks_state:
            self._replay.find_lost_locks(replica.suffix(0), replica.applied)

    def apply(self, entry: Entry) -> None:
        """Apply the next entry. The new shard of a split gets a damaged replica."""
        machine, rows = self._machine, self._replay.rows
        self._replay.apply(entry)
        if (split := machine.take_split_result()) is not None:
            self._store_child(split)
        self._lifecycle.turn.effects.delete_later += machine.after_merge_entry(self._lifecycle.new_space)
        if entry.kind == EntryKind.MERGE and rows.lacks_state:
            rebuild_metadata(machine, self._turn, ())
        if machine.descriptor.end and machine.merging.state.copying is None:
            rows.lost.remove((machine.descriptor.end, b""))

    def store_damaged(self, applied: EntryId) -> records.ReplicaRecord:
        """Store the state as that of a replica which is still damaged, and return its record."""
        unknown = replace(self._replay.unknown(b"", b""), copied_to=self._copied_to)
        return self._store(records.marked(self._machine.replica_record(), unknown), applied)

    def store_sound(self, applied: EntryId, members: Membership, shown: ShardDescriptor | None) -> Loss:
        """Give up all that is unknown, and store the state with these members. `shown`: the shard in the map."""
        machine, rows = self._machine, self._replay.rows
        is_behind = shown is not None and shown.range_version > machine.descriptor.range_version
        rows.lacks_state = rows.lacks_state or is_behind
        machine.counter += COUNTER_STEP
        self._abort_damaged_merge()
        forget_lost_rows(machine, self._turn, rows.lost)
        if shown is not None and is_behind:
            self._adopt_range(shown)
        doubtful = self._take_copied_rows()
        self._end_sessions()
        version = max(members.version, machine.descriptor.membership.version + RECOVERY_STEP)
        machine.descriptor = info = replace(machine.descriptor, membership=replace(members, version=version))
        for keep_ms in (0, machine.history.keep_ms):  # no change shows the loss, so changefeeds must not continue
            retention = SetChangeRetention(range_version=info.range_version, keep_ms=keep_ms, drop_to=0)
            machine.history.set_retention(retention, info.range_version, machine.counter)
        machine.times.set_marks([])
        self._store(machine.replica_record(), applied)
        unknown = self._replay.unknown(info.start, info.end)
        doubtful += [one for _, participants in unknown.commits for one in participants]
        if unknown.lacks_state:
            doubtful += [Participant(info.table, info.start, info.end), *self._waiting_writes(info)]
        return Loss(info.shard, info.table, version, unknown.rows, tuple(united(doubtful)))

    def _waiting_writes(self, info: ShardDescriptor) -> Iterator[Participant]:
        """Yield the prepared writes on this node that the shard decides. Without their commit record, they abort."""
        for other in filter(None, [hosted.machine for hosted in self._lifecycle.hosted.values()]):
            parts = [part.held for one in other.transactions.prepared for part in other.transactions.parts_of(one)]
            for held in parts:
                if held.table == info.table and info.owns(held.key):
                    yield from [Participant(other.descriptor.table, *only(key)) for key, _ in held.writes]

    def _take_copied_rows(self) -> list[Participant]:
        """Take the rows that a repair has deleted from its snapshot. Return their range, which may lack writes."""
        machine = self._machine
        end = take_copied_rows(self._lifecycle, machine, self._replay.rows.lost, self._copied_to)
        if not end:
            return []
        rebuild_metadata(machine, self._turn, ())
        machine.counter += COUNTER_STEP  # the snapshot may be later than the log
        machine.rows.set_range(self._turn, machine.descriptor)
        return [Participant(machine.descriptor.table, machine.descriptor.start, end)]

    def _abort_damaged_merge(self) -> None:
        """Abort an undecided merge whose copy may be incomplete. Its source still has the rows."""
        copying, rows = self._machine.merging.state.copying, self._replay.rows
        if copying is not None and (rows.lacks_state or rows.lost.overlaps((copying.merge.at, copying.merge.end))):
            abort = FinishMerge(copying.merge.number, self._machine.descriptor.range_version, committed=False)
            self.apply(Entry(0, 0, EntryKind.MERGE, records.encode(abort)))

    def _adopt_range(self, shown: ShardDescriptor) -> None:
        """Take the range of the map, after splits or merges that the replica cannot repeat. They move only its end."""
        machine, end = self._machine, self._machine.descriptor.end
        if end and shown.owns(end):
            machine.rows.spaces = machine.spaces.extended(end, self._lifecycle.new_space())
            self._replay.rows.lost.add((end, shown.end))
        elif shown.end != end:
            self._lifecycle.turn.effects.delete_later += machine.spaces.ranges(shown.end, end)
            machine.rows.spaces = machine.spaces.split(shown.end)[0]
            machine.metadata.split(shown.end)
        machine.counter += UNKNOWN_VERSIONS
        machine.merging.state = replace(machine.merging.state, frozen=None)
        machine.descriptor = replace(machine.descriptor, end=shown.end, range_version=shown.range_version)
        machine.rows.set_range(self._turn, machine.descriptor)

    def _end_sessions(self) -> None:
        """Evict all sessions, also lost ones, so that no retry is applied again or gets a wrong result (rule 13)."""
        sessions = self._machine.sessions
        self._machine.delete_sessions(sessions.evict(tuple(sessions.records())), self._turn)
        if self._replay.rows.lacks_state:
            latest_ms = max(int.from_bytes(sessions.floor, "big"), self._wall_ms) + _CLIENT_AHEAD_MS
            sessions.floor = latest_ms.to_bytes(BIRTH_BYTES, "big")

    def _store(self, record: records.ReplicaRecord, applied: EntryId) -> records.ReplicaRecord:
        machine = self._machine
        machine.finish(self._turn)
        self._turn[record_key(machine.session_space, b"counts")] = None
        records.store_record(self._turn, machine.replica, record)
        records.store_applied(self._turn, machine.replica, records.Applied(*applied, *machine.counters()))
        return record

    def _store_child(self, split: SplitResult) -> None:
        """Give its rows to the new shard's replica, unless that has got other rows since, or was deleted."""
        lifecycle, info, child = self._lifecycle, split.descriptor, split.replica
        held = lifecycle.hosted.get(info.shard)
        is_free = held is None or (held.replica.id == child and (held.is_empty or awaits_split(held)))
        if child is None or not is_free or lifecycle.is_tombstoned(info.shard, child) or child in lifecycle.creating:
            lifecycle.turn.effects.delete_later += split.spaces.ranges(info.start, info.end)
            return
        record = records.marked(lifecycle.store_split_child(child, split), self._replay.unknown(info.start, info.end))
        records.store_record(self._turn, child, record)
        if held is not None and held.damaged is not None:
            held.damaged = record
        else:
            hard_state = lifecycle.begin_split_child(child, held)
            lifecycle.after_engine_flush(partial(lifecycle.log_creation, child, hard_state))


def awaits_split(hosted: LocalReplica[ShardStateMachine]) -> bool:
    """Whether a damaged replica has its whole log and no rows, so that the split of another one can supply them."""
    record = hosted.damaged
    return record is not None and not record.space and hosted.replica.applied == FIRST.index and not hosted.installing
