"""Finds the outcome of a transaction, aborts an undecided one, and says whether a write must wait for a lock.

These functions use only the applied state of a shard, so every replica gets the same answer.
"""

from zkv.core.shard.atomic_batch import AtomicGroup
from zkv.core.shard.commands import ConditionError, Failed
from zkv.core.shard.request_groups import WritingGroup, sequences_of
from zkv.core.shard.sessions import Sessions
from zkv.core.shard.transactions.locks import TransactionTable
from zkv.core.shard.transactions.records import Outcome, TransactionId
from zkv.ids import ClientId


def outcome_of(transactions: TransactionTable, sessions: Sessions, transaction: TransactionId) -> Outcome:
    """What has become of a transaction, by the state of its commit shard.

    ABORTED also means that its commit can no longer be accepted. That is certain only if the transaction still has
    locks elsewhere: the commit record is deleted when no locks are left (rule 30).
    """
    if transaction in transactions.commits:
        return Outcome.COMMITTED
    client = ClientId(transaction.client)
    if not sessions.known(client):
        return Outcome.ABORTED
    result = sessions.result(client, transaction.sequence)
    if result is not None:
        return Outcome.ABORTED if type(result) is Failed else Outcome.COMMITTED
    return Outcome.ABORTED if transaction.sequence < sessions.lowest(client) else Outcome.UNDECIDED


def abort_undecided(transactions: TransactionTable, sessions: Sessions, transaction: TransactionId) -> bool:
    """If the transaction is undecided, store an abort as its result, so that a late commit fails.

    Return whether it was undecided, and so a session has changed.
    """
    if outcome_of(transactions, sessions, transaction) is not Outcome.UNDECIDED:
        return False
    session = sessions.find(ClientId(transaction.client))
    assert session is not None, "the client of an undecided transaction has not been evicted"
    session.store(transaction.sequence, (Failed(ConditionError.ABORTED, 0),))
    return True


def must_wait(transactions: TransactionTable, sessions: Sessions, group: WritingGroup) -> bool:
    """Whether a write must wait for a lock. A part of a transaction fails instead, so that there are no deadlocks.

    Operations with a stored result are not applied again, and so they need not wait.
    """
    if (isinstance(group, AtomicGroup) and group.is_part) or not transactions.holders(group.operations):
        return False
    client = ClientId(group.client)
    return any(sessions.result(client, sequence) is None for sequence in sequences_of(group))
