"""Messages between the leaders of shards that take part in a transaction (rules 26, 27 and 30).

They decide nothing: each follows from the applied entries of the shard that sends it. All of them may be lost, delayed
or duplicated.
"""

from zkv.core.commit_times import Time
from zkv.core.message import Message
from zkv.core.shard.transactions.records import Outcome, Participant, TransactionId
from zkv.ids import TableId


class OutcomeQuestion(Message, frozen=True, gc=False):
    """To the commit shard, the owner of `key`: what has become of the transaction?

    `number` is returned in the reply. `is_final`: abort the transaction if it is undecided.
    """

    transaction: TransactionId
    table: TableId
    key: bytes
    number: int
    is_final: bool


class OutcomeReply(Message, frozen=True, gc=False):
    """The commit shard's reply to an OutcomeQuestion: whether the transaction is committed, aborted or undecided.

    ABORTED and UNDECIDED count only while the transaction still has its locks.
    """

    transaction: TransactionId
    number: int
    outcome: Outcome


class ParticipantNotice(Message, frozen=True, gc=False):
    """A participant of a committed transaction, whose commit shard owns `key`."""

    transaction: TransactionId
    table: TableId
    key: bytes
    participant: Participant


class TransactionStatus(Message, tag=90, frozen=True, gc=False):
    """All that one node tells another about transactions in one turn.

    - `commits`: from commit shards. The transaction is committed: apply its prepared writes.
    - `releases`: to commit shards. The participant has applied them, and has no locks for the transaction.
    """

    questions: tuple[OutcomeQuestion, ...] = ()
    replies: tuple[OutcomeReply, ...] = ()
    commits: tuple[ParticipantNotice, ...] = ()
    releases: tuple[ParticipantNotice, ...] = ()


class TimedStatus(TransactionStatus, tag=91, frozen=True, gc=False):
    """A TransactionStatus about transactions on documents.

    - `commit_times`: of the committed transactions in `replies` and `commits`.
    - `read_times`: for `questions`. The reply UNDECIDED promises that the commit gets a later time (rule 96).
    - `unpromised`: that promise does not hold for read times up to this one.
    """

    commit_times: tuple[tuple[TransactionId, Time], ...] = ()
    read_times: tuple[tuple[TransactionId, Time], ...] = ()
    unpromised: Time = 0
