"""Linearizable reads that have met locks of transactions (rule 32).

The rows are read first. Then the commit shard of each lock is asked. If no transaction is committed, the rows are
returned: the read took place before those transactions. This is certain only if the locks are still there while the
leader holds its lease. Otherwise the rows are read again.

The start of a changefeed waits in the same way, but only for the locks that it has met on arrival.
"""

from collections.abc import Callable
from dataclasses import dataclass
from typing import Final

from msgspec import structs

from zkv.core.multiraft.multiraft import LocalReplica, MultiRaft
from zkv.core.node import refusals
from zkv.core.node.pending_requests import ReplyRoute
from zkv.core.raft.replica import ReadState, ReadTicket, Role
from zkv.core.shard.changefeed.messages import ReadChanges
from zkv.core.shard.commands import EFFECT_NONE, ReadGroup, Reason, Rejected, ScanGroup
from zkv.core.shard.key_counts import CountKeys
from zkv.core.shard.request_groups import GroupReply
from zkv.core.shard.state_machine import ShardStateMachine
from zkv.core.shard.transactions.records import TransactionId
from zkv.ids import ShardId

REPEAT_MS: Final = 20  # until a question without a reply is repeated
ReadAgain = Callable[[LocalReplica[ShardStateMachine], ReadGroup | ScanGroup, ReplyRoute], None]
Count = Callable[[LocalReplica[ShardStateMachine], ScanGroup], GroupReply]
BeginFeed = Callable[[LocalReplica[ShardStateMachine], ShardStateMachine, ReadChanges, ReplyRoute], None]


@dataclass(slots=True)
class LockedRead:
    """A read that has its rows, and waits for the outcome of the transactions that lock them (`holders`).

    `number` is the last round of questions before the rows were read. Only answers to later rounds count.
    The start of a changefeed has no `reply` yet.
    """

    shard: ShardId
    group: ReadGroup | ScanGroup | ReadChanges
    route: ReplyRoute
    reply: GroupReply | None
    holders: set[TransactionId]
    deadline_ms: int
    number: int
    ticket: ReadTicket | None = None


class LockedReads:
    """The waiting reads of one node. `number` counts the rounds of questions to commit shards."""

    def __init__(
        self,
        host: MultiRaft[ShardStateMachine],
        reply: Callable[[ReplyRoute, GroupReply], None],
        read_again: ReadAgain,
        count: Count,
        begin_feed: BeginFeed,
    ) -> None:
        self.number = 0
        self.waiting: list[LockedRead] = []
        self._host = host
        self._reply = reply
        self._read_again = read_again
        self._count = count
        self._begin_feed = begin_feed
        self._not_committed: dict[TransactionId, int] = {}  # number of the last question with that answer
        self._asked: dict[TransactionId, tuple[int, int]] = {}  # number and time of the last question

    def add(
        self,
        hosted: LocalReplica[ShardStateMachine],
        group: ReadGroup | ScanGroup | ReadChanges,
        route: ReplyRoute,
        reply: GroupReply | None,
        holders: set[TransactionId],
    ) -> None:
        """Let a read wait whose rows are locked by `holders`."""
        deadline_ms = self._host.now_ms + group.budget_ms
        self.waiting.append(LockedRead(hosted.shard, group, route, reply, holders, deadline_ms, self.number))

    def awaits(self, shard: ShardId) -> bool:
        """Whether a read waits for locks of this shard."""
        return any(read.shard == shard for read in self.waiting)

    def not_committed(self, transaction: TransactionId, number: int) -> None:
        """The commit shard has replied to the question of that number: undecided or aborted."""
        if self.waiting:
            self._not_committed[transaction] = max(number, self._not_committed.get(transaction, 0))

    def questions(self) -> list[tuple[ShardId, TransactionId]]:
        """Begin a round of questions. Returns the transactions to ask about, each with a shard that has its locks."""
        self.number += 1
        now_ms = self._host.now_ms
        asked: list[tuple[ShardId, TransactionId]] = []
        for read in self.waiting:
            for transaction in sorted(read.holders):
                number, at_ms = self._asked.get(transaction, (0, 0))
                is_asked = number > read.number and now_ms < at_ms + REPEAT_MS
                if not is_asked and not self._is_answered(read, transaction):
                    self._asked[transaction] = (self.number, now_ms)
                    asked.append((read.shard, transaction))
        return asked

    def advance(self) -> None:
        """End every read that can end."""
        waiting, self.waiting = self.waiting, []
        for read in waiting:
            if not self._try_end(read):
                self.waiting.append(read)
        if not self.waiting:
            self._not_committed.clear()
            self._asked.clear()

    def _is_answered(self, read: LockedRead, transaction: TransactionId) -> bool:
        return self._not_committed.get(transaction, 0) > read.number

    def _try_end(self, read: LockedRead) -> bool:
        hosted = self._host.hosted.get(read.shard)
        rejection = self._reject(read, hosted)
        if rejection is not None or hosted is None or hosted.machine is None:
            self._reply(read.route, rejection or _rejected(read, "the leader has lost the shard"))
            return True
        prepared = hosted.machine.transactions.prepared.keys()
        if type(read.group) is CountKeys and not read.holders <= prepared:  # it does not wait for later transactions
            read.holders, read.reply = read.holders & prepared, self._count(hosted, read.group)
        left_ms = read.deadline_ms - self._host.now_ms
        if isinstance(read.group, ReadChanges):
            read.holders = read.holders & prepared
        elif not read.holders <= prepared:
            self._read_again(hosted, structs.replace(read.group, budget_ms=left_ms), read.route)
            return True
        if not all(self._is_answered(read, transaction) for transaction in read.holders) or not self._is_leader(
            read, hosted
        ):
            return False
        if isinstance(read.group, ReadChanges):
            self._begin_feed(hosted, hosted.machine, structs.replace(read.group, budget_ms=left_ms), read.route)
        else:
            assert read.reply is not None
            self._reply(read.route, read.reply)
        return True

    def _reject(self, read: LockedRead, hosted: LocalReplica[ShardStateMachine] | None) -> Rejected | None:
        if hosted is None or hosted.machine is None or hosted.replica.role is not Role.LEADER:
            return _rejected(read, "leadership was lost before the read was confirmed")
        if read.deadline_ms <= self._host.now_ms:
            detail = "a transaction has locked a key, and its outcome is not known yet"
            return Rejected(read.group.id, Reason.TIMEOUT, EFFECT_NONE, detail)
        return refusals.reject_reason(read.group, hosted, hosted.machine)

    def _is_leader(self, read: LockedRead, hosted: LocalReplica[ShardStateMachine]) -> bool:
        """Whether the replica certainly leads now, after the replies: by its lease, or by a read-index round."""
        replica = self._host.activate(hosted)
        replica.wake()
        if replica.holds_lease():
            return True
        if read.ticket is None or replica.read_state(read.ticket) is ReadState.LOST:
            read.ticket = replica.request_read_index()
            return False
        return replica.read_state(read.ticket) is not ReadState.WAIT


def _rejected(read: LockedRead, detail: str) -> Rejected:
    return Rejected(read.group.id, Reason.UNAVAILABLE, EFFECT_NONE, detail)
