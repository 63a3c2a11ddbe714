"""Writes that wait for their commit at the leader, and the hook that applies committed entries and answers them."""

from collections.abc import Callable, Mapping, Sequence

from zkv.core.multiraft.multiraft import LocalReplica
from zkv.core.node.clients.connection_owners import ConnectionOwners
from zkv.core.node.pending_requests import (
    NO_REPLY,
    PendingRead,
    PendingReplication,
    PendingWrite,
    ReplyRoute,
    ShardRequestQueue,
)
from zkv.core.node.stats.request_latencies import RequestLatencies
from zkv.core.node.times.node_clock import NodeClock
from zkv.core.raft.messages import Entry
from zkv.core.raft.ready import EntryId
from zkv.core.raft.replica import Role
from zkv.core.shard.commands import (
    ALL,
    EFFECT_DONE,
    EFFECT_NONE,
    EFFECT_UNKNOWN,
    MAJORITY,
    Failed,
    Reason,
    Rejected,
    Result,
    TimedWritten,
    Written,
)
from zkv.core.shard.key_layout import WriteBatch
from zkv.core.shard.records import TIMED
from zkv.core.shard.request_groups import GroupReply, WritingGroup
from zkv.core.shard.state_machine import ShardStateMachine
from zkv.core.shard.transactions.locks import LOCKED
from zkv.ids import ShardId

_NOT_PROPOSED: tuple[int, list[PendingWrite]] = (0, [])  # for an entry that this node has not proposed


class PendingWrites:
    """Keeps the waiting requests of one node, and answers each write when its entry is applied.

    `RequestService` fills the `queues`, one for each shard. `MultiRaft` calls `apply` for each committed entry. A write
    gets that entry's result only if the entry has the term in which the write was proposed; otherwise another leader
    has replaced it. `answers` collects the replies that go out at the end of the turn.
    """

    def __init__(self) -> None:
        self.answers: dict[ReplyRoute, list[GroupReply]] = {}
        self.queues: dict[ShardId, ShardRequestQueue] = {}
        self.waiting_bytes = 0  # of accepted writes that are not finished
        self.has_waiting = False  # a queue may have `reads`, `copies` or `locked`
        self.writes_applied = 0
        self.latencies = RequestLatencies()
        self.owners = ConnectionOwners()
        self.clock = NodeClock()
        self.has_tenant_rights: Callable[[ReplyRoute], bool] = lambda route: False  # the node sets it
        self.on_applied: Callable[[WritingGroup, Sequence[Result]], None] | None = None  # while the audit log waits

    def queue(self, shard: ShardId) -> ShardRequestQueue:
        """The queue of a shard; created if there is none."""
        queue = self.queues.get(shard)
        if queue is None:
            queue = self.queues[shard] = ShardRequestQueue()
        return queue

    def apply(self, hosted: LocalReplica[ShardStateMachine], entry: Entry, changes: WriteBatch) -> None:
        """Apply one committed entry, and answer the writes in it if this node proposed them.

        A write that has met a lock, or needs more copies, waits in its queue instead. If another leader has replaced
        the entry, the writes that this node proposed at its index are rejected as having had no effect.
        """
        machine, queue = hosted.machine, self.queues.get(hosted.shard)
        assert machine is not None
        term, writes = _NOT_PROPOSED if queue is None else queue.proposed.pop(entry.index, _NOT_PROPOSED)
        if not writes or term != entry.term:
            machine.apply(entry, changes, None)
            if machine.times.last:
                self.clock.follow(machine.times.last)
            for write in writes:
                self.leadership_lost(write, EFFECT_NONE)
            return
        outcomes = machine.apply(entry, changes, tuple([write.group for write in writes]))
        assert queue is not None
        self.latencies.applied(writes[0].received_s, len(writes))
        holders = hosted.replica.holders(entry.index)
        given = None
        if entry.payload[0] == TIMED:
            self.clock.follow(machine.times.last)
            given = iter(machine.times.given)
        for write, outcome in zip(writes, outcomes, strict=True):
            self._applied(queue, entry, write, outcome, holders, None if given is None else next(given, None))

    def _written(
        self, write: PendingWrite, results: tuple[Result, ...], holders: tuple[int, ...], times: dict[int, int] | None
    ) -> None:
        """Answer a committed write, with its commit times if its client knows them."""
        if times and write.route in self.clock.read_times:
            self.finish(write, TimedWritten(write.group.id, results, True, holders, times))
        else:
            self.finish(write, Written(write.group.id, results, True, holders))

    def _applied(
        self,
        queue: ShardRequestQueue,
        entry: Entry,
        write: PendingWrite,
        outcome: list[Result] | Rejected,
        holders: tuple[int, ...],
        times: dict[int, int] | None,
    ) -> None:
        copies = write.group.copies
        if outcome is LOCKED:
            queue.locked.append(write)
            self.latencies.note_wait(write, "lock")
            self.has_waiting = True
            return
        if isinstance(outcome, Rejected):
            self.finish(write, outcome)
            return
        self.writes_applied += len(outcome)
        if self.on_applied is not None:
            self.on_applied(write.group, outcome)
        is_there = copies == MAJORITY or 0 < copies <= len(holders)
        if is_there or all(type(result) is Failed for result in outcome):  # a failed condition has written no copies
            self._written(write, tuple(outcome), holders, times)
        else:
            self.waiting_bytes -= write.size
            self.has_waiting = True
            queue.copies.append(
                PendingReplication(write.done(), EntryId(entry.index, entry.term), copies, tuple(outcome), times)
            )

    def acknowledge_replicated(self, hosted: LocalReplica[ShardStateMachine] | None, queue: ShardRequestQueue) -> None:
        """Answer the writes that have as many copies by now as they have asked for."""
        if hosted is None or hosted.machine is None:
            return
        voters = len(hosted.machine.descriptor.membership.voters)
        replications, queue.copies = queue.copies, []
        for pending in replications:
            holders = hosted.replica.holders(pending.entry.index)
            needed, replica = voters if pending.copies == ALL else min(pending.copies, voters), hosted.replica
            overtaken = pending.results is None and replica.term != pending.entry.term
            if len(holders) < needed or replica.role is not Role.LEADER or overtaken:
                queue.copies.append(pending)
                continue
            if pending.results is None:
                group = pending.write.group
                self.answer(pending.write.route, Written(group.id, (0,) * group.count, False, holders))
                queue.drop_reply(pending)
            else:
                self._written(pending.write, pending.results, holders, pending.times)

    def sweep(self, hosted: Mapping[ShardId, LocalReplica[ShardStateMachine]], now_ms: int) -> None:
        """Reject the waiting requests whose deadline has passed, and remove empty queues.

        In a shard that this node no longer leads, all proposed and locked writes are rejected too.
        """
        self.queues = {shard: queue for shard, queue in self.queues.items() if queue}
        for shard, queue in self.queues.items():
            held = hosted.get(shard)
            if held is None or held.replica.role is not Role.LEADER:
                self._abandon_proposed(queue)
            self._time_out(queue, now_ms)

    def _abandon_proposed(self, queue: ShardRequestQueue) -> None:
        """Reject the proposed and the locked writes of a shard that this node no longer leads.

        A proposed entry may still commit under another leader, so its outcome is unknown. The client retries there with
        the same sequence numbers. A locked write has had no effect, but it is in the log: a last resort that has lost
        the lock can apply it (rule 77).
        """
        for writes in [*[proposed for _, proposed in queue.proposed.values()], queue.locked]:
            for write in writes:
                self.leadership_lost(write, EFFECT_UNKNOWN)
        queue.proposed.clear()
        queue.locked.clear()

    def _time_out(self, queue: ShardRequestQueue, now_ms: int) -> None:
        writes, reads, copies = queue.expired(now_ms)
        for write in writes:
            self.finish(write, Rejected(write.group.id, Reason.TIMEOUT, EFFECT_UNKNOWN, "not committed in time"))
        for read in reads:
            late = Rejected(read.group.id, Reason.TIMEOUT, EFFECT_NONE, "the read could not be confirmed in time")
            self.answer(read.route, late)
            self.read_ended(read, late)
        for wait in copies:
            if wait.results is not None:
                detail = "committed, but not every copy asked for is on disk"
                effect = EFFECT_UNKNOWN if any(type(result) is Failed for result in wait.results) else EFFECT_DONE
                self.finish(wait.write, Rejected(wait.write.group.id, Reason.LEVEL_NOT_REACHED, effect, detail))

    def leadership_lost(self, write: PendingWrite, effect: int) -> None:
        """Reject a write as UNAVAILABLE, because this node cannot commit it any more.

        `effect` tells the client whether the write may still take effect.
        """
        self.finish(write, Rejected(write.group.id, Reason.UNAVAILABLE, effect, "leadership was lost"))

    def finish(self, write: PendingWrite, answer: GroupReply) -> None:
        """Queue the reply to a write, subtract its size from `waiting_bytes`, and record it if it was slow."""
        self.waiting_bytes -= write.size
        self.answer(write.route, answer)
        if write.received_s < self.latencies.slow_before_s and write.route is not NO_REPLY:
            self.latencies.add_slow_write(write, answer)

    def read_ended(self, read: PendingRead, refusal: Rejected | None = None) -> None:
        """Record a read among the slow requests if it has waited long for its read-index round."""
        if read.received_s < self.latencies.slow_before_s:
            self.latencies.add_slow_read(read, refusal)

    def answer(self, route: ReplyRoute, answer: GroupReply) -> None:
        """Queue a reply for this turn to send to `route`. A reply for NO_REPLY is dropped."""
        if route is NO_REPLY:
            return
        answers = self.answers.get(route)
        if answers is None:
            self.answers[route] = [answer]
        else:
            answers.append(answer)
