"""Keeps the open transactions of a gateway. Their writes stay in its memory until the commit."""

import asyncio
from collections.abc import Callable, Hashable
from dataclasses import dataclass, field
from functools import partial

from zkv.budget import Charge
from zkv.core.shares import Shares
from zkv.documents.errors import Code, DocumentError
from zkv.documents.store.document_store import DocumentStore
from zkv.documents.store.layout.requests import Steps
from zkv.documents.store.layout.retryable_writes import RetryId
from zkv.documents.store.transactions.transaction import DocumentTransaction
from zkv.gateway.mongo import limits
from zkv.gateway.mongo.owners_and_user_shares import Owner, Selection, keep, take
from zkv.gateway.mongo.repeated_transactions import Failure, Repetitions
from zkv.gateway.mongo.rights import Opened
from zkv.net import machine


@dataclass(slots=True)
class OpenTransaction:
    """A transaction of the document store, with what the gateway must remember between its commands.

    Fields:

    - `retry`: its session and its number.
    - `used`: the monotonic time at which its last command ended. `began`: when its first attempt began.
    - `kind`: what it shares with the transactions that have the same hot reads.
    - `running`: a lock that the command in progress holds. A driver that got no answer can already send the next.
    - `opened`: the rights that its commands have used.
    - `cursors`: the ids of its cursors, which are closed with it.
    - `size`, `charge`: its memory, as charged to its owner and to the process.
    """

    retry: RetryId
    owner: Owner
    documents: DocumentTransaction
    used: float
    began: float
    kind: Hashable
    running: asyncio.Lock = field(default_factory=asyncio.Lock)
    opened: Opened = field(default_factory=dict)
    cursors: list[int] = field(default_factory=list)
    size: int = 0
    charge: Charge = field(default_factory=Charge)


class Transactions:
    """The open transactions of all connections.

    Invariants:

    - A session has at most one open transaction. One with a higher number aborts the earlier one.
    - The commands of a transaction run one at a time: from `enter` until `leave`, `end` or `fail`.
    - Removing a transaction frees its memory and closes its cursors.

    A transaction that is idle for 60 seconds is aborted. `start` runs steps in the background, to release the
    reservations of a removed transaction.
    """

    def __init__(
        self,
        memory: Shares,
        close_cursor: Callable[[int], None],
        clock: Callable[[], float] = lambda: machine.monotonic_s(),
        start: Callable[[Steps[None]], object] = id,
    ) -> None:
        self._start = start
        self._repetitions = Repetitions(clock)
        self._memory = memory
        self._close_cursor = close_cursor
        self.slots = Shares(lambda: limits.TRANSACTIONS_MAX, "open transactions", "end transactions")
        self._clock = clock
        self._open: dict[bytes, OpenTransaction] = {}  # by owner and session, the least recently used first
        self._aborted: dict[RetryId, None] = {}  # the latest that an error has ended, the oldest first

    def begin(self, retry: RetryId, owner: Owner, store: DocumentStore, kind: Hashable = None) -> None:
        """Register a new transaction for the session in `retry`, and abort the session's earlier one.

        Raises DocumentError if the earlier one does not have a lower number, or the owner has too many transactions.
        """
        self.abort_idle()
        earlier = self._open.get(retry.owned_session)
        if earlier is not None and earlier.retry.number >= retry.number:
            what = f"Transaction {retry.number} is not newer than {earlier.retry.number}, which is in progress"
            raise DocumentError(what, Code.TransactionTooOld)
        repeats, began = self._repetitions.take(retry.owned_session, kind)
        transaction = OpenTransaction(retry, owner, store.begin_transaction(retry, repeats), self._clock(), began, kind)
        if earlier is not None:
            self._remove(earlier)
        self._aborted.pop(retry, None)
        take(self.slots, owner.account, 1)
        transaction.documents.count_memory = partial(self._count_memory, retry)
        self._open[retry.owned_session] = transaction

    async def enter(self, retry: RetryId) -> OpenTransaction:
        """Wait until no other command uses the transaction, lock it, and return it.

        Raises DocumentError if it is not open at this gateway, or ends during the wait. Idle transactions are aborted
        first.
        """
        self.abort_idle()
        found = self._find(retry)
        await found.running.acquire()
        if self._open.get(retry.owned_session) is not found:
            found.running.release()
            raise _no_such_transaction(retry)
        return found

    def leave(self, retry: RetryId, transaction: OpenTransaction) -> None:
        """Unlock the transaction after a successful command, and restart its idle time.

        If the transaction was aborted during the command, close the cursors that the command has left.
        """
        transaction.running.release()
        transaction.used = self._clock()
        if self._open.get(retry.owned_session) is transaction:
            self._open[retry.owned_session] = self._open.pop(retry.owned_session)
        else:
            self._close_cursors(transaction)

    def end(self, retry: RetryId, transaction: OpenTransaction) -> None:
        """Remove and unlock the transaction. Writes that were not committed are discarded."""
        if self._open.get(retry.owned_session) is transaction:
            self._remove(transaction)
        transaction.running.release()

    def fail(self, retry: RetryId, transaction: OpenTransaction) -> None:
        """Remove and unlock the transaction after a command's error, and remember it for `has_failed`."""
        self.end(retry, transaction)
        self._aborted[retry] = None
        if len(self._aborted) > limits.TRANSACTIONS_MAX:
            del self._aborted[next(iter(self._aborted))]

    def abort_of(self, is_chosen: Selection) -> None:
        """Abort the transactions that `is_chosen` selects. A commit that has already begun can still succeed."""
        for transaction in [found for found in self._open.values() if is_chosen(found.owner, found.retry.session)]:
            self._remove(transaction)

    def idle(self) -> list[OpenTransaction]:
        """The transactions without a command in progress."""
        return [transaction for transaction in self._open.values() if not transaction.running.locked()]

    def has_failed(self, retry: RetryId) -> bool:
        """Return whether this gateway remembers that an error aborted the transaction before any commit."""
        return retry in self._aborted

    def abort_idle(self) -> None:
        """Abort the transactions that run no command and have been unused for TRANSACTION_IDLE_S."""
        oldest, idle = self._clock() - limits.TRANSACTION_IDLE_S, []
        for transaction in self._open.values():
            if transaction.used > oldest:
                break
            if not transaction.running.locked():
                idle.append(transaction)
        for transaction in idle:
            self._remove(transaction)

    def _find(self, retry: RetryId) -> OpenTransaction:
        found = self._open.get(retry.owned_session)
        if found is None or found.retry != retry:
            raise _no_such_transaction(retry)
        return found

    def _count_memory(self, retry: RetryId, size: int) -> None:
        transaction = self._find(retry)
        take(self._memory, transaction.owner.account, size - transaction.size)
        transaction.size = size
        keep(transaction.charge, size)

    def _remove(self, transaction: OpenTransaction) -> None:
        del self._open[transaction.retry.owned_session]
        self.slots.add(transaction.owner.account, -1)
        self._memory.add(transaction.owner.account, -transaction.size)
        transaction.charge.set(0)
        self._close_cursors(transaction)
        documents = transaction.documents
        if documents.conflict:
            failure = Failure(documents.history(), transaction.began, self._clock())
            self._repetitions.add(transaction.retry.owned_session, failure)
        if documents.repeated is not None:
            self._start(documents.repeated.release())
            hot_rows = self._repetitions.hot_rows
            if (reservation := documents.repeated.hot_reservation) is not None:
                was_useful = not documents.conflict and documents.writes_all(reservation.exclusive_rows())
                hot_rows.count(transaction.kind, reservation.held_s, self._clock(), was_useful=was_useful)
            elif documents.has_writes:
                hot_rows.note(transaction.kind, documents.contested(), self._clock())

    def _close_cursors(self, transaction: OpenTransaction) -> None:
        """Close the cursors of a transaction, which would otherwise keep its caches in memory."""
        while transaction.cursors:
            self._close_cursor(transaction.cursors.pop())


def _no_such_transaction(retry: RetryId) -> DocumentError:
    what = f"Given transaction number {retry.number} does not match any in-progress transactions."
    return DocumentError(what, Code.NoSuchTransaction)
