"""Advances the clocks of the led shards that have rows with a TTL, and deletes their expired rows (rule 34).

A shard clock moves on by the time that passes on its leader. No time of day counts, so a wrong date lets no row
expire early. A new leader counts from the last clock that its replica has applied. So a row can stay longer after a
change of leader, and never shorter.
"""

from collections.abc import Callable, Container
from typing import NamedTuple

from zkv.core.multiraft.multiraft import LocalReplica, MultiRaft
from zkv.core.node.expiry.expiry_search import ExpirySearch
from zkv.core.node.pending_requests import PendingWrite, ReplyRoute
from zkv.core.node.refusals import reject_reason
from zkv.core.node.times.leader_times import LeaderTimes
from zkv.core.raft.messages import Entry, EntryKind
from zkv.core.raft.ready import EntryId
from zkv.core.raft.replica import Role
from zkv.core.shard.atomic_batch import AtomicGroup, sets_ttls
from zkv.core.shard.commands import EFFECT_NONE, Reason, Rejected
from zkv.core.shard.expiry.records import Expire, encode
from zkv.core.shard.expiry.visibility import NEVER_MS
from zkv.core.shard.request_groups import GroupReply, ReadingGroup, WritingGroup
from zkv.core.shard.state_machine import ShardStateMachine
from zkv.ids import ShardId

_OBSERVE_MS = 1_000  # between two checks of all replicas
_ADVANCE_MS = 10_000  # a clock moves at least this often, so that a restart loses little time
_RETRY_MS = 5  # until a proposed entry is looked at again
_STANDING = -1

Hosted = LocalReplica[ShardStateMachine]


class ClockReading(NamedTuple):
    """The shard clock was `clock_ms` at the time `at_ms` of this node.

    `term`: this node proposed it as the leader of that term. 0: its replica had applied it.
    `range_version`: that of the shard. After a split or a merge, the clock continues from the applied one, because a
    merge has set the expiry times of the new rows by it.
    `epoch`: that of the shard's role. No time of an earlier role counts. It is _STANDING in a standby (rule 120).
    """

    clock_ms: int
    at_ms: int
    range_version: int
    term: int
    epoch: int


class DelayedRead(NamedTuple):
    """A read that waits until the shard clock has reached `clock_ms`."""

    route: ReplyRoute
    group: ReadingGroup
    deadline_ms: int
    clock_ms: int


class ShardClocks:
    """Proposes the entries that advance the shard clocks of one node. Shards without TTLs cost nothing here.

    A shard's clock is replicated, and changes only by its log. Between two entries, the leader estimates it
    (`clock_ms`). A read whose row has expired only by that estimate waits in `delayed` until an entry has advanced the
    clock. `search` finds the rows to delete.
    """

    def __init__(
        self,
        host: MultiRaft[ShardStateMachine],
        reply: Callable[[ReplyRoute, GroupReply], None],
        paused: Container[ShardId],
        times: LeaderTimes,
    ) -> None:
        """The clocks of `paused` shards do not move."""
        self.search = ExpirySearch(host)
        self._setting_ttls: set[ShardId] = set()  # shards with a write of this turn that gives a row a TTL
        self._host = host
        self._reply = reply
        self.paused = paused
        self.times = times
        self._readings: dict[ShardId, ClockReading] = {}
        self._proposed: dict[ShardId, EntryId] = {}
        self.delayed: list[DelayedRead] = []
        self._observe_at_ms = 0
        self._advance_at_ms = NEVER_MS

    def next_ms(self) -> int:
        """When `run` must be called next."""
        if any(self._has_reached(read) for read in self.delayed):
            return self._host.now_ms
        return min(self._advance_at_ms, self._observe_at_ms if self._readings or self.search.shards else NEVER_MS)

    def run(self) -> None:
        """Propose an entry for each led shard that has expired rows to delete, or whose clock must advance."""
        now_ms = self._host.now_ms
        if now_ms >= self._observe_at_ms:
            self._observe_at_ms = now_ms - now_ms % _OBSERVE_MS + _OBSERVE_MS
            self._observe()
        if now_ms < self._advance_at_ms:
            return
        self._advance_at_ms = NEVER_MS
        for shard in dict.fromkeys([*self._readings, *self.search.shards]):
            hosted = self._host.hosted.get(shard)
            if hosted is not None and hosted.machine is not None and hosted.replica.role is Role.LEADER:
                self._advance_if_due(hosted, hosted.machine)

    def skip(self, shard: ShardId, elapsed_ms: int) -> None:
        """Do not count `elapsed_ms` of this node's time for the shard's clock."""
        reading = self._readings.get(shard)
        if reading is not None:
            self._readings[shard] = reading._replace(at_ms=reading.at_ms + elapsed_ms)

    def accepted(self, group: WritingGroup) -> None:
        """Note a request group that will be proposed in this turn.

        If it sets a TTL, the clock is advanced before it.
        """
        if isinstance(group, AtomicGroup) and sets_ttls(group):
            self._setting_ttls.add(group.shard)

    def advance(self, hosted: Hosted, machine: ShardStateMachine) -> None:
        """Propose an entry with the present clock, if a row may still expire and this node can propose.

        Nothing is proposed if this leader has logged that time already.
        """
        if machine.expirations.is_running:
            self._advance(hosted, machine)

    def propose_writes(self, hosted: Hosted, machine: ShardStateMachine, writes: list[PendingWrite]) -> Entry | None:
        """Propose a batch of writes, with the present clock if a row may still expire or the writes set a TTL.

        Return None if the replica refuses the writes, or if they set a TTL and the clock cannot advance now.
        """
        replica = self._host.activate(hosted)
        if not machine.expirations.is_running and hosted.shard not in self._setting_ttls:
            return replica.propose(EntryKind.BATCH, self.times.payload(machine, writes))
        if not self._can_advance(hosted, machine):
            if hosted.shard in self._setting_ttls:
                return None
            return replica.propose(EntryKind.BATCH, self.times.payload(machine, writes))
        clock_ms = self._next_clock_ms(hosted, machine)
        if clock_ms is None:
            entry = replica.propose(EntryKind.BATCH, self.times.payload(machine, writes))
        else:
            entry = self._log_clock(hosted, machine, clock_ms, writes)
        if entry is not None:
            self._setting_ttls.discard(hosted.shard)
            self._check_after(hosted, entry.index, entry.term)
        return entry

    def before_ttls(self, hosted: Hosted, machine: ShardStateMachine) -> bool:
        """Propose the present clock ahead of an entry that gives rows a TTL. False: that entry must wait."""
        if not self._advance(hosted, machine):
            return False
        self._check_after(hosted, hosted.replica.log.last_index + 1, hosted.replica.term)
        return True

    def _check_after(self, hosted: Hosted, index: int, term: int) -> None:
        """Look for the shard's next expiry time soon after this entry is applied, because it may set TTLs."""
        self._advance_at_ms = min(self._advance_at_ms, self._host.now_ms + _RETRY_MS)
        self._proposed[hosted.shard] = EntryId(index, term)

    def before_merged_rows(self, hosted: Hosted, machine: ShardStateMachine) -> bool:
        """Propose the present clock before the target of a merge absorbs expiry times. False: it cannot now."""
        return self._advance(hosted, machine, must_log=True)

    def awaited(self, hosted: Hosted, machine: ShardStateMachine, key: bytes, expires_at: int, until_ms: int) -> None:
        """Schedule the prompt deletion of a row that a request waits for, if it expires before the wait ends.

        `expires_at` is a time of the shard clock, and `until_ms` one of this node. Nothing happens in a shard that does
        not store expiry times in its rows.
        """
        left_ms = expires_at - self.clock_ms(hosted, machine)
        if machine.expirations.in_rows and self._host.now_ms + left_ms <= until_ms:
            self.search.of(hosted, machine).awaited(key, expires_at)
            self._advance_at_ms = min(self._advance_at_ms, self._host.now_ms + max(left_ms, 0))

    def delay(
        self, hosted: Hosted, machine: ShardStateMachine, group: ReadingGroup, route: ReplyRoute, expires_at: int
    ) -> bool:
        """Queue the read in `delayed` and return True if the leader's clock has reached `expires_at`.

        The read waits until an entry has advanced the shard clock, and this method proposes that entry if it can.
        Return False if `expires_at` is still ahead: the caller then serves the read.
        """
        if expires_at == NEVER_MS or expires_at > (clock_ms := self.clock_ms(hosted, machine)):
            return False
        if self._advance(hosted, machine):
            clock_ms = self._readings[hosted.shard].clock_ms
        else:
            self._advance_at_ms = min(self._advance_at_ms, self._host.now_ms + _RETRY_MS)
        self.delayed.append(DelayedRead(route, group, self._host.now_ms + group.budget_ms, clock_ms))
        return True

    def take_ready(self) -> list[tuple[Hosted, DelayedRead]]:
        """Remove and return the delayed reads whose shard clock has advanced far enough.

        Reject those that have timed out, or whose shard is frozen, has another range or is not led here any more.
        """
        if not self.delayed:
            return []
        delayed, self.delayed = self.delayed, []
        ready: list[tuple[Hosted, DelayedRead]] = []
        for read in delayed:
            if not self._has_reached(read):
                self.delayed.append(read)
            elif rejection := self._rejection(read):
                self._reply(read.route, rejection)
            else:
                ready.append((self._host.hosted[read.group.shard], read))
        return ready

    def _rejection(self, read: DelayedRead) -> Rejected | None:
        group, hosted = read.group, self._host.hosted.get(read.group.shard)
        if hosted is None or hosted.machine is None or hosted.replica.role is not Role.LEADER:
            detail = "leadership was lost before the read was served"
            return Rejected(group.id, Reason.UNAVAILABLE, EFFECT_NONE, detail)
        if read.deadline_ms <= self._host.now_ms:
            detail = "the shard clock could not be advanced in time"
            return Rejected(group.id, Reason.TIMEOUT, EFFECT_NONE, detail)
        return reject_reason(group, hosted, hosted.machine)

    def _has_reached(self, read: DelayedRead) -> bool:
        hosted = self._host.hosted.get(read.group.shard)
        if hosted is None or hosted.machine is None or hosted.replica.role is not Role.LEADER:
            return True
        machine = hosted.machine
        return (
            machine.expirations.clock_ms >= read.clock_ms
            or read.deadline_ms <= self._host.now_ms
            or machine.merging.state.frozen is not None
            or machine.descriptor.range_version != read.group.range_version
        )

    def _observe(self) -> None:
        """Read the clocks of the replicas whose rows may expire, so that a follower can continue them as leader.

        Also forget the shards that have no such rows and none to delete, and make the others due for a check.
        """
        with_ttls = {
            shard: (hosted, hosted.machine)
            for shard, hosted in self._host.hosted.items()
            if hosted.machine is not None and hosted.machine.expirations.is_running
        }
        self.search.observe()
        kept = {*with_ttls, *self.search.shards}
        self._readings = {shard: one for shard, one in self._readings.items() if shard in kept}
        self._proposed = {shard: one for shard, one in self._proposed.items() if shard in kept}
        for hosted, machine in with_ttls.values():
            self.clock_ms(hosted, machine)
        if kept:
            self._advance_at_ms = min(self._advance_at_ms, self._host.now_ms)

    def clock_ms(self, hosted: Hosted, machine: ShardStateMachine) -> int:
        """Return an estimate of the shard clock: its last logged value plus the time that has passed here since.

        It continues from the last entry that moved the clock. Anything else could expire a row early that another
        leader has written since.
        """
        now_ms, applied_ms = self._host.now_ms, machine.expirations.clock_ms
        reading = self._readings.get(hosted.shard)
        role, range_version = machine.role, machine.descriptor.range_version
        if reading is not None and reading.range_version == range_version and reading.epoch == role.epoch:
            clock_ms = reading.clock_ms + now_ms - reading.at_ms
            is_last = reading.term == hosted.replica.term if reading.term else reading.clock_ms == applied_ms
            if is_last and clock_ms >= applied_ms:
                return clock_ms
        self._readings[hosted.shard] = ClockReading(
            applied_ms, now_ms, range_version, 0, _STANDING if role.is_standby else role.epoch
        )
        return applied_ms

    def _advance(self, hosted: Hosted, machine: ShardStateMachine, *, must_log: bool = False) -> bool:
        """Propose the present clock, unless it is in the log already. False: this node cannot propose it now.

        `must_log`: propose an entry anyway.
        """
        if not self._can_advance(hosted, machine):
            return False
        clock_ms = self._next_clock_ms(hosted, machine, must_log=must_log)
        return clock_ms is None or self._log_clock(hosted, machine, clock_ms) is not None

    def _can_advance(self, hosted: Hosted, machine: ShardStateMachine) -> bool:
        return hosted.replica.is_current and machine.merging.state.frozen is None and hosted.shard not in self.paused

    def _next_clock_ms(self, hosted: Hosted, machine: ShardStateMachine, *, must_log: bool = False) -> int | None:
        """Return the clock for the next entry. Without `must_log`, return None if it is in the log already.

        Each new leader moves the clock, so that the others notice a clock that continues from another time.
        """
        clock_ms, term = self.clock_ms(hosted, machine), hosted.replica.term
        reading = self._readings[hosted.shard]
        if reading.epoch == _STANDING:
            return clock_ms
        if reading.term != term:
            clock_ms = max(clock_ms, machine.expirations.clock_ms + 1)
        elif reading.clock_ms >= clock_ms and not must_log:
            return None
        # If too many old records have expired, the clock lags: rows stay longer, and the turn stays short.
        step_ms = machine.expirations.old.next_step(clock_ms)
        if step_ms < clock_ms:
            clock_ms = max(
                step_ms, machine.expirations.clock_ms + 1, reading.clock_ms + 1 if reading.term == term else 0
            )
        return clock_ms

    def _log_clock(
        self, hosted: Hosted, machine: ShardStateMachine, clock_ms: int, writes: list[PendingWrite] | None = None
    ) -> Entry | None:
        """Call `_propose`. If that succeeds, the estimate of the clock continues from `clock_ms`."""
        entry = self._propose(hosted, machine, clock_ms, writes)
        if entry is not None:
            range_version, epoch = machine.descriptor.range_version, self._readings[hosted.shard].epoch
            self._readings[hosted.shard] = ClockReading(clock_ms, self._host.now_ms, range_version, entry.term, epoch)
            self._proposed[hosted.shard] = EntryId(entry.index, entry.term)
        return entry

    def _propose(
        self, hosted: Hosted, machine: ShardStateMachine, clock_ms: int, writes: list[PendingWrite] | None
    ) -> Entry | None:
        """Propose an entry that advances the clock, and then applies the `writes`, if any.

        It also names the rows that are due, so that constant writes do not delay their deletion.
        """
        replica = self._host.activate(hosted)
        due = self.search.of(hosted, machine)
        keys = due.take(clock_ms)
        clock = Expire(clock_ms, clock_ms, keys)
        if writes is None:
            entry = replica.propose(EntryKind.EXPIRE, encode(clock))
        else:
            entry = replica.propose(EntryKind.BATCH, self.times.payload(machine, writes, clock))
        if entry is None:
            for key in keys:
                due.awaited(key, clock_ms)  # not `add`: the index has no entry with this time
        return entry

    def _advance_if_due(self, hosted: Hosted, machine: ShardStateMachine) -> None:
        read_ms = NEVER_MS
        if machine.expirations.in_rows:
            read_ms = self.search.read(self.search.of(hosted, machine), self.clock_ms(hosted, machine))
        proposed = self._proposed.get(hosted.shard, EntryId(0, 0))
        is_pending = proposed.term == hosted.replica.term and proposed.index > hosted.replica.applied
        left_ms = 0 if is_pending else self._left_ms(hosted, machine)
        if left_ms <= 0 and not is_pending:
            self._advance(hosted, machine, must_log=True)
        self._advance_at_ms = min(self._advance_at_ms, self._host.now_ms + max(min(left_ms, read_ms), _RETRY_MS))

    def _left_ms(self, hosted: Hosted, machine: ShardStateMachine) -> int:
        """Return the ms until the shard needs an entry that advances its clock; 0 or less: it needs one now."""
        expirations, clock_ms = machine.expirations, self.clock_ms(hosted, machine)
        idle_ms, left_ms = self._host.now_ms - self._readings[hosted.shard].at_ms, NEVER_MS
        if expirations.old.earliest() is not None:
            return 0  # each entry converts some old records
        if expirations.is_running:
            early_ms = self._readings[hosted.shard].at_ms % _OBSERVE_MS  # so that idle shards share turns and flushes
            left_ms = min(expirations.highest_ms - clock_ms, _ADVANCE_MS - early_ms - idle_ms)
        if expirations.in_rows:
            left_ms = min(left_ms, self.search.of(hosted, machine).next_ms() - clock_ms)
        return NEVER_MS if left_ms > 0 and machine.role.is_standby else left_ms
