"""Chooses the times in a leader's entries, and says up to which time its shard is closed (rules 95 and 96).

Keys are closed up to a time if no further entry can give them a commit or a prepare with that time or an earlier one.
"""

from bisect import bisect_left
from collections.abc import Container
from typing import Final, NamedTuple, cast

from zkv.core.commit_times import later_by, time_at
from zkv.core.formats.documents import DOCUMENTS
from zkv.core.multiraft.multiraft import LocalReplica, MultiRaft
from zkv.core.node.pending_requests import PendingWrite, ReplyRoute
from zkv.core.node.times.node_clock import NodeClock
from zkv.core.raft.messages import Entry, EntryKind
from zkv.core.shard.atomic_batch import BLOCKS, CHANGING_ROWS, Append, AppendLarge, AtomicGroup, DeleteOnward
from zkv.core.shard.commands import Put, ReadGroup, ScanGroup, WriteGroup
from zkv.core.shard.expiry.records import Expire
from zkv.core.shard.read_views.messages import PauseWrites
from zkv.core.shard.records import TIMED, ClockedBatch, TimedBatch, decode_timed_batch, encode
from zkv.core.shard.request_groups import Group, WritingGroup
from zkv.core.shard.state_machine import ShardStateMachine
from zkv.core.shard.transactions.records import TransactionId
from zkv.core.shardmap.map_follower import MapFollower
from zkv.core.staged_names import final_name
from zkv.ids import ShardId, TableId

HORIZON_MS: Final = 500  # a longer time needs fewer ticks, but a new leader's times are ahead by as much
_HORIZON_MS_MIN: Final = 10  # above a time that is ahead of the time of day already
_REMEMBERED_MAX: Final = 256
_ON_ROWS: Final = (WriteGroup, AtomicGroup, ReadGroup, ScanGroup, PauseWrites)
_WITH_FURTHER_KEYS: Final = frozenset({Append, AppendLarge, DeleteOnward, *BLOCKS})

Hosted = LocalReplica[ShardStateMachine]
Subject = list[tuple[bytes, bytes]] | TransactionId  # ranges [start, end) of user keys, or the commit of a transaction


class _Tick(NamedTuple):
    log_index: int
    term: int
    horizon: int


class _Proposed(NamedTuple):
    """An entry that is not applied yet. `keys` has the keys that it can change, in order. None: any key."""

    time: int
    keys: list[bytes] | None
    commits: set[TransactionId]

    def touches(self, subject: Subject) -> bool:
        if isinstance(subject, TransactionId):
            return subject in self.commits
        if self.keys is None:
            return True
        for start, end in subject:
            place = bisect_left(self.keys, start)
            if place < len(self.keys) and (not end or self.keys[place] < end):
                return True
        return False


class LeaderTimes:
    """The commit times of the shards that one node leads. A tick is an entry with a time and without writes."""

    def __init__(
        self, host: MultiRaft[ShardStateMachine], clock: NodeClock, follower: MapFollower, paused: Container[ShardId]
    ) -> None:
        self.clock = clock
        self._host = host
        self._follower = follower
        self._paused = paused
        self._ticks: dict[ShardId, _Tick] = {}
        # By shard and term: the index of a proposed check, or 0 and the last heartbeat that is too early for the next.
        self._checks: dict[tuple[ShardId, int], tuple[int, int]] = {}
        self._proposed: dict[tuple[ShardId, int, int], _Proposed] = {}

    def is_timed(self, machine: ShardStateMachine) -> bool:
        """Whether each commit of the shard gets a time."""
        has_documents = self._has_documents(machine.descriptor.table)
        if has_documents is None:
            return machine.times.last > 0
        return has_documents and self._may_log(machine)

    def needs_client_time(self, group: Group) -> bool:
        """Whether the request reads, writes or commits documents, so that it must follow what its client has seen."""
        if isinstance(group, AtomicGroup) and self._commits_documents([group]):
            return True
        info = None if self._follower.map is None else self._follower.map.shards.get(group.shard)
        return isinstance(group, _ON_ROWS) and (info is None or bool(self._has_documents(info.table)))

    def payload(self, machine: ShardStateMachine, writes: list[PendingWrite], clock: Expire | None = None) -> bytes:
        """Encode a BATCH entry. It has a time if the shard has documents, or decides a transaction on documents."""
        groups = [write.group for write in writes]
        if self.is_timed(machine) or (self._commits_documents(groups) and self._may_log(machine)):
            time = self._time(machine)
            horizon = self._horizon() if machine.history.keep_ms else 0
            old_clients = [write.group.client for write in writes if write.route not in self.clock.read_times]
            return encode(TimedBatch(clock, time, horizon, tuple(old_clients), False, tuple(groups)))
        return encode(groups if clock is None else ClockedBatch(clock, tuple(groups)))

    def closed(self, hosted: Hosted, machine: ShardStateMachine, subject: Subject) -> int:
        """Return up to which time the subject is closed. That also holds if another replica leads by now."""
        if not hosted.replica.is_current:
            return machine.times.last
        closed, log = min(self.clock.highest, machine.times.horizon), hosted.replica.log
        for entry in log.slice(log.applied, log.last_index):
            if entry.kind == EntryKind.BATCH and entry.payload[0] == TIMED:
                proposed = self._summary(hosted.shard, entry)
                if proposed.time < closed and proposed.touches(subject):
                    closed = proposed.time
        return max(closed, machine.times.last)

    def extend_horizon(self, hosted: Hosted, machine: ShardStateMachine, time: int) -> None:
        """Propose a tick if the shard needs one to close this time, or will soon for the following times."""
        horizon = machine.times.horizon
        if machine.times.last < time <= self.clock.highest:
            half_ms = HORIZON_MS // 2
            if horizon < max(time, min(later_by(time, half_ms), time_at(self.clock.wall_ms + half_ms))):
                self._tick(hosted, machine)

    def tick_ahead(self, hosted: Hosted, machine: ShardStateMachine) -> None:
        """Propose a tick that no request needs yet, unless it would use the reserve of a full disk."""
        if not _is_full(hosted):
            self._tick(hosted, machine)

    def delays_read(self, hosted: Hosted, machine: ShardStateMachine, time: int, subject: Subject) -> bool:
        """Whether a read must wait until its subject is closed up to `time`. A full disk must not stop reads."""
        if time <= machine.times.last:
            return False
        if _is_full(hosted) or not self._may_log(machine):
            if self.closed(hosted, machine, subject) < time:
                self.clock.note_unpromised(time)
            return False
        self.extend_horizon(hosted, machine, time)
        return self.closed(hosted, machine, subject) < time

    def close_for_pause(self, hosted: Hosted, machine: ShardStateMachine, route: ReplyRoute) -> bool:
        """Propose a tick if needed. Return whether the log, once applied, closes the shard up to the read time.

        A shard that keeps no changes must be closed too, because it can commit the prepared writes of one that does.
        """
        time = self.clock.read_time(route)
        if time <= machine.times.last or not self._may_log(machine):
            return True
        self.extend_horizon(hosted, machine, time)
        return time <= max(machine.times.horizon, self._proposed_horizon(hosted))

    def demand_marks(self, hosted: Hosted, machine: ShardStateMachine) -> bool:
        """Return whether a shard that keeps changes has its first mark. If not, propose the tick that adds it."""
        if machine.times.has_marks(machine.descriptor):
            return True
        self._tick(hosted, machine)
        return False

    def check_commits(self) -> None:
        """Propose a check in each shard that needs one, once a heartbeat after its last check has got a reply."""
        clock, earlier, self._checks = self.clock, self._checks, {}
        for hosted in self._host.hosted.values():
            machine, replica = hosted.machine, hosted.replica
            if machine is None or not machine.times.late.needs_check or not replica.is_current:
                continue
            index, asked = earlier.get((hosted.shard, replica.term), (0, clock.asked))
            if 0 < index <= replica.applied:
                index, asked = 0, clock.asked
            elif not index and asked < clock.answered <= clock.asked:
                self._tick(hosted, machine, is_check=True)
                index = replica.log.last_index
            self._checks[hosted.shard, replica.term] = (index, asked)

    def _proposed_horizon(self, hosted: Hosted) -> int:
        """Return the horizon of the leader's tick that is not applied yet, or 0."""
        replica, tick = hosted.replica, self._ticks.get(hosted.shard)
        if tick is not None and tick.term == replica.term and tick.log_index > replica.applied:
            return tick.horizon
        return 0

    def _tick(self, hosted: Hosted, machine: ShardStateMachine, *, is_check: bool = False) -> None:
        if (self._proposed_horizon(hosted) and not is_check) or not hosted.replica.is_current:
            return
        if machine.merging.state.frozen is not None or hosted.shard in self._paused:
            return
        batch = TimedBatch(None, self._time(machine), self._horizon(), (), is_check, ())
        entry = self._host.activate(hosted).propose(EntryKind.BATCH, encode(batch))
        if entry is not None:
            if len(self._ticks) > len(self._host.hosted):
                self._ticks.clear()
            self._ticks[hosted.shard] = _Tick(entry.index, entry.term, batch.horizon)

    def _time(self, machine: ShardStateMachine) -> int:
        self.clock.follow(machine.times.last)
        return self.clock.advance(self._host.now_ms)

    def _horizon(self) -> int:
        return max(time_at(self.clock.wall_ms + HORIZON_MS), later_by(self.clock.highest, _HORIZON_MS_MIN))

    def _may_log(self, machine: ShardStateMachine) -> bool:
        """Whether an entry may have a time. The shard's first time waits until the coordinator has given one."""
        return machine.times.last > 0 or self.clock.is_agreed

    def _has_documents(self, table: TableId) -> bool | None:
        """Whether this is the table `documents`, or a restore's replacement for it. None: the node's map lacks it."""
        shard_map = self._follower.map
        info = None if shard_map is None else shard_map.tables.get(table)
        return None if info is None else DOCUMENTS in info.name and final_name(info.name) == DOCUMENTS

    def _commits_documents(self, groups: list[WritingGroup]) -> bool:
        for group in groups:
            for batch in group.batches if isinstance(group, AtomicGroup) else ():
                if batch.participants and any(self._has_documents(one.table) for one in batch.participants):
                    return True
        return False

    def _summary(self, shard: ShardId, entry: Entry) -> _Proposed:
        name = (shard, entry.term, entry.index)
        if name not in self._proposed:
            if len(self._proposed) >= _REMEMBERED_MAX:
                self._proposed.clear()
            batch = decode_timed_batch(entry.payload)
            writes = [one for group in batch.groups for one in group.operations if type(one) in CHANGING_ROWS]
            keys = sorted([one.key for one in cast(list[Put], writes)])
            is_exact = _WITH_FURTHER_KEYS.isdisjoint(map(type, writes))
            atomic = [group for group in batch.groups if isinstance(group, AtomicGroup)]
            commits = {one.transaction(group.client) for group in atomic for one in group.batches if one.is_part}
            self._proposed[name] = _Proposed(batch.time, keys if is_exact else None, commits)
        return self._proposed[name]


def _is_full(hosted: Hosted) -> bool:
    return hosted.replica.disk_full or hosted.replica.lacks_disk_quorum()
