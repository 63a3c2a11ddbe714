"""Ends the transactions of the shards that a node leads (rules 26 and 30).

The leader of a commit shard notifies the participants of each commit record until all have applied their prepared
writes. The leader of a participant asks the commit shard about a transaction that holds its locks for too long. An
undecided transaction is then aborted, so that no client can block a key. All steps follow from the applied entries, so
any later leader continues them.
"""

from collections.abc import Iterator
from typing import Final, NamedTuple

from zkv.core.multiraft.multiraft import LocalReplica, MultiRaft
from zkv.core.node.request_service import RequestService
from zkv.core.node.transactions.resolutions import Resolutions
from zkv.core.node.transactions.status_sender import StatusSender
from zkv.core.protocol.transaction_status import (
    OutcomeQuestion,
    OutcomeReply,
    ParticipantNotice,
    TimedStatus,
    TransactionStatus,
)
from zkv.core.raft.replica import ReadState, ReadTicket, Role
from zkv.core.shard.state_machine import ShardStateMachine
from zkv.core.shard.transactions.records import Outcome, TransactionId, parts_ms
from zkv.core.shard.transactions.resolution import outcome_of
from zkv.ids import NodeId, ShardId

# Locks older than this are ended by a question to the commit shard. The commit shard stores its abort, so a late commit
# fails (rule 26). Without its reply, the locks stay.
ABANDONED_MS: Final = 1_000
REPEAT_MS: Final = 100  # until a message without an effect is sent again
_SCAN_MS: Final = 100  # how often all replicas are checked for transactions
_TURN_MS: Final = 5
_NOTICES_MAX: Final = 128  # of one transaction at a time; the other participants follow when these are released


class _RecordKey(NamedTuple):
    """A record of a transaction in a shard. After a merge, a shard can have both kinds for one transaction."""

    shard: ShardId
    transaction: TransactionId
    is_commit: bool


class _Confirmation(NamedTuple):
    """A question that waits for a read-index round, because the leader has no lease."""

    question: OutcomeQuestion
    sender: NodeId
    shard: ShardId
    ticket: ReadTicket


class TransactionResolver:
    """Drives the transactions of all shards that one node leads to their end.

    It keeps no state that matters: the prepared writes and commit records of the shards say what is left to do. Its own
    fields only schedule repeated messages. The node calls `run` in each turn with timers, before it proposes the
    writes. `run` also empties the service's `transaction_shards`.
    """

    def __init__(self, host: MultiRaft[ShardStateMachine], sender: StatusSender, service: RequestService) -> None:
        self._host = host
        self._sender = sender
        self._reads = service.reads.locked
        self._times, self._timed_reads = service.times, service.timed_reads
        self._resolutions = Resolutions(host, sender, service.clocks, service.awaits_entry)
        self._new = service.transaction_shards  # those with new parts of transactions
        self._active: set[ShardId] = set()
        self._due: dict[_RecordKey, int] = {}  # when the next message about it is due
        self._sent: set[_RecordKey] = set()  # at least one message about it was sent
        self._parts: dict[_RecordKey, int] = {}  # how many the shard had at the last look
        self._confirmations: list[_Confirmation] = []
        self._scan_at_ms = 0

    def next_ms(self) -> int:
        """When `run` must be called at the latest."""
        now_ms = self._host.now_ms
        if any(machine.transactions.new_commits for _, machine in self._led()):
            return now_ms  # their participants must be notified
        if self.is_waiting:
            return now_ms + _TURN_MS
        return now_ms + _SCAN_MS * 10

    @property
    def is_waiting(self) -> bool:
        """Whether any transaction or read waits for a message or an entry."""
        return bool(self._active or self._reads.waiting or self._confirmations or self._resolutions.is_busy)

    def run(self) -> None:
        """Advance every transaction that can advance."""
        now_ms = self._host.now_ms
        self._active |= self._new
        if now_ms >= self._scan_at_ms:
            self._scan_at_ms = now_ms + _SCAN_MS
            self._scan(now_ms)
        if not (self.is_waiting or self._sender.has_messages):
            return
        self._notify_of_new_commits(now_ms)
        self._reply_confirmed()
        self._ask_for_reads()
        self._resolutions.confirm_releases()
        while (own := self._sender.take_own()) is not None:
            self.receive(own, self._sender.me)
        self._reads.advance()
        for shard, machine in self._led():
            for transaction, is_committed in machine.transactions.decided.items():
                self._resolutions.decided(shard, transaction, is_committed)
        self._resolutions.propose()
        self._sender.send()

    def receive(self, message: TransactionStatus, sender: NodeId) -> None:
        """Handle a message of another node, or of this one."""
        times, read_times = {}, {}
        if isinstance(message, TimedStatus):
            times, read_times = dict(message.commit_times), dict(message.read_times)
            self._times.clock.note_unpromised(message.unpromised)
        for question in message.questions:
            self._on_question(question, sender, read_times.get(question.transaction, 0))
        for reply in message.replies:
            self._on_reply(reply, times.get(reply.transaction, 0))
        for notice in message.commits:
            hosted = self._sender.led_shard(notice.participant.table, notice.participant.start)
            if hosted is not None:
                self._resolutions.committed(hosted.shard, notice, sender, times.get(notice.transaction, 0))
        for notice in message.releases:
            hosted = self._sender.led_shard(notice.table, notice.key)
            if hosted is not None:
                self._resolutions.released(hosted.shard, notice)
                key = _RecordKey(hosted.shard, notice.transaction, True)
                if key in self._due:  # the entry that deletes the record is under way
                    self._due[key] = self._host.now_ms + REPEAT_MS

    def _led(self) -> Iterator[tuple[ShardId, ShardStateMachine]]:
        """The active shards that this node leads. A frozen one changes nothing until its merge has ended."""
        for shard in sorted(self._active):
            hosted = self._host.hosted.get(shard)
            machine = hosted.machine if hosted is not None and hosted.replica.role is Role.LEADER else None
            if machine is not None and machine.merging.state.frozen is None:
                yield shard, machine

    def _scan(self, now_ms: int) -> None:
        """Check the records of all shards, and repeat the messages that had no effect.

        Between two scans, only new commit records cause notices.
        """
        self._active = {shard for shard, hosted in self._host.hosted.items() if _has_transactions(hosted)}
        self._active |= self._new
        self._new.clear()
        self._sender.note_tables()
        led = [(shard, machine.transactions) for shard, machine in self._led()]
        known = {_RecordKey(shard, transaction, True) for shard, table in led for transaction in table.commits}
        known |= {_RecordKey(shard, transaction, False) for shard, table in led for transaction in table.prepared}
        self._due = {key: due_ms for key, due_ms in self._due.items() if key in known}
        self._parts = {key: count for key, count in self._parts.items() if key in known}
        self._sent &= known
        for shard, machine in self._led():
            self._notify_participants(shard, machine, list(machine.transactions.commits), now_ms)
        self._ask_about_abandoned(now_ms)

    def _notify_of_new_commits(self, now_ms: int) -> None:
        for shard in sorted(self._active):
            hosted = self._host.hosted.get(shard)
            if hosted is None or hosted.machine is None or not hosted.machine.transactions.new_commits:
                continue
            table = hosted.machine.transactions
            new, table.new_commits = table.new_commits, []
            if hosted.replica.role is Role.LEADER and hosted.machine.merging.state.frozen is None:
                self._notify_participants(shard, hosted.machine, new, now_ms)

    def _notify_participants(
        self, shard: ShardId, machine: ShardStateMachine, commits: list[TransactionId], now_ms: int
    ) -> None:
        for transaction in commits:
            record, key = machine.transactions.commits.get(transaction), _RecordKey(shard, transaction, True)
            if record is None or self._due.get(key, 0) > now_ms:
                continue
            time = machine.transactions.times.get(transaction, 0)
            for participant in record.participants[:_NOTICES_MAX]:
                notice = ParticipantNotice(transaction, machine.descriptor.table, record.key, participant)
                if self._sender.is_gone(participant.table):  # with its locks
                    self._resolutions.released(shard, notice)
                else:
                    self._sender.committed(notice, time, again=key in self._sent)
            self._due[key] = now_ms + REPEAT_MS
            self._sent.add(key)

    def _ask_about_abandoned(self, now_ms: int) -> None:
        for shard, machine in self._led():
            for transaction, held in machine.transactions.prepared.items():
                key = _RecordKey(shard, transaction, False)
                parts = len(machine.transactions.parts_of(transaction))
                if parts > self._parts.get(key, 0):  # the client is at work
                    self._due[key] = now_ms + ABANDONED_MS + parts_ms(machine.transactions.part_count(transaction))
                self._parts[key] = parts
                if self._due[key] > now_ms:
                    continue
                if self._sender.is_dropped(held.table, held.map_version):  # it had no commit record left (rule 38)
                    self._resolutions.decided(shard, transaction, is_committed=False)
                self._ask(machine, transaction, is_final=True, again=key in self._sent)
                self._due[key] = now_ms + REPEAT_MS
                self._sent.add(key)

    def _ask_for_reads(self) -> None:
        """Ask the commit shards of all locks that reads have met. The questions of one round have the same number."""
        if not self._reads.waiting:
            return
        for shard, transaction in self._reads.questions():
            hosted = self._host.hosted.get(shard)
            if hosted is not None and hosted.machine is not None:
                key = _RecordKey(shard, transaction, False)
                self._ask(hosted.machine, transaction, is_final=False, again=key in self._sent)
                self._sent.add(key)

    def _ask(self, machine: ShardStateMachine, transaction: TransactionId, *, is_final: bool, again: bool) -> None:
        held = machine.transactions.prepared.get(transaction)
        if held is not None:
            question = OutcomeQuestion(transaction, held.table, held.key, self._reads.number, is_final)
            needs_promise = machine.times.marks and not is_final
            self._sender.ask(question, self._timed_reads.latest if needs_promise else 0, again=again)

    def _on_question(self, question: OutcomeQuestion, sender: NodeId, read_time: int) -> None:
        hosted = self._sender.led_shard(question.table, question.key)
        if hosted is None or hosted.machine is None:
            return
        if read_time and question.transaction not in hosted.machine.transactions.commits:
            self._times.clock.follow(read_time)
            if self._times.delays_read(hosted, hosted.machine, read_time, question.transaction):
                return  # the question will be repeated
        replica = self._host.activate(hosted)
        replica.wake()
        if replica.holds_lease():
            self._reply(question, sender, hosted)
            return
        ticket = replica.request_read_index()
        if ticket is not None:
            self._confirmations.append(_Confirmation(question, sender, hosted.shard, ticket))

    def _reply_confirmed(self) -> None:
        confirmations, self._confirmations = self._confirmations, []
        for confirmation in confirmations:
            hosted = self._sender.led_shard(confirmation.question.table, confirmation.question.key)
            if hosted is None or hosted.shard != confirmation.shard:
                continue
            state = self._host.activate(hosted).read_state(confirmation.ticket)
            if state is ReadState.READY:
                self._reply(confirmation.question, confirmation.sender, hosted)
            elif state is ReadState.WAIT:
                self._confirmations.append(confirmation)

    def _reply(self, question: OutcomeQuestion, sender: NodeId, hosted: LocalReplica[ShardStateMachine]) -> None:
        assert hosted.machine is not None
        outcome = outcome_of(hosted.machine.transactions, hosted.machine.sessions, question.transaction)
        if outcome is Outcome.UNDECIDED and question.is_final:
            self._resolutions.abort(hosted.shard, question.transaction)  # the question will be repeated
            return
        time = hosted.machine.transactions.times.get(question.transaction, 0) if outcome is Outcome.COMMITTED else 0
        self._sender.reply(sender, OutcomeReply(question.transaction, question.number, outcome), time)

    def _on_reply(self, reply: OutcomeReply, time: int) -> None:
        if reply.outcome is not Outcome.COMMITTED:
            self._reads.not_committed(reply.transaction, reply.number)
        if reply.outcome is Outcome.UNDECIDED:
            return
        for shard, machine in self._led():
            if reply.transaction in machine.transactions.prepared:
                self._resolutions.decided(shard, reply.transaction, reply.outcome is Outcome.COMMITTED, time)


def _has_transactions(hosted: LocalReplica[ShardStateMachine]) -> bool:
    if hosted.machine is None:
        return False
    table = hosted.machine.transactions
    return not table.is_empty or bool(table.new_commits)
