"""Transactions in progress, by session. Their writes are in memory until the commit."""

import asyncio
from collections.abc import Callable, Iterable
from dataclasses import dataclass, field

from zkv.documents.errors import Code, DocumentError
from zkv.documents.store.document_store import DocumentStore
from zkv.documents.store.sessions import RetryId
from zkv.documents.store.transactions.transaction import DocumentTransaction
from zkv.gateway.mongo import limits
from zkv.net import machine


@dataclass(slots=True)
class OpenTransaction:
    """A transaction with its number in the session. `used`: when the client last sent a command of it.

    `running` is held by a command. A driver that got no answer can send the next one meanwhile.
    """

    number: int
    documents: DocumentTransaction
    used: float
    running: asyncio.Lock = field(default_factory=asyncio.Lock)


class Transactions:
    """The transactions of all connections. One that is idle for 60 seconds is aborted."""

    def __init__(self, clock: Callable[[], float] = lambda: machine.monotonic_s()) -> None:
        self._clock = clock
        self._open: dict[bytes, OpenTransaction] = {}  # the least recently used first
        self._aborted: dict[RetryId, None] = {}  # the latest that an error has ended, the oldest first

    def begin(self, retry: RetryId, store: DocumentStore) -> None:
        """Begin a transaction. An earlier one of the session is aborted. Raises DocumentError."""
        self._abort_idle()
        earlier = self._open.get(retry.session)
        if earlier is not None and earlier.number >= retry.number:
            what = f"Transaction {retry.number} is not newer than {earlier.number}, which is in progress"
            raise DocumentError(what, Code.TransactionTooOld)
        documents = store.begin_transaction(retry)
        self._open.pop(retry.session, None)
        self._aborted.pop(retry, None)
        if len(self._open) >= limits.TRANSACTIONS_MAX:
            raise DocumentError(f"the gateway has {limits.TRANSACTIONS_MAX} transactions", Code.ExceededMemoryLimit)
        self._open[retry.session] = OpenTransaction(retry.number, documents, self._clock())

    async def enter(self, retry: RetryId) -> OpenTransaction:
        """Begin a command of the transaction, after the one in progress. Raises DocumentError if it has ended."""
        self._abort_idle()
        found = self._open.get(retry.session)
        if found is not None and found.number == retry.number:
            await found.running.acquire()
            if self._open.get(retry.session) is found:
                return found
            found.running.release()
        what = f"Given transaction number {retry.number} does not match any in-progress transactions."
        raise DocumentError(what, Code.NoSuchTransaction)

    def leave(self, retry: RetryId, transaction: OpenTransaction) -> None:
        """The command has ended, and the transaction continues."""
        transaction.running.release()
        transaction.used = self._clock()
        if self._open.get(retry.session) is transaction:
            self._open[retry.session] = self._open.pop(retry.session)

    def end(self, retry: RetryId, transaction: OpenTransaction) -> None:
        """Forget the transaction. Writes that are not committed have no effect."""
        if self._open.get(retry.session) is transaction:
            del self._open[retry.session]
        transaction.running.release()

    def fail(self, retry: RetryId, transaction: OpenTransaction) -> None:
        """End the transaction after an error of one of its commands."""
        self.end(retry, transaction)
        self._aborted[retry] = None
        if len(self._aborted) > limits.TRANSACTIONS_MAX:
            del self._aborted[next(iter(self._aborted))]

    def abort_of(self, sessions: Iterable[bytes]) -> None:
        """Abort the transactions of these sessions. A commit that has begun still decides its outcome."""
        for session in sessions:
            self._open.pop(session, None)

    def has_failed(self, retry: RetryId) -> bool:
        """Whether an error is known to have ended the transaction before any commit."""
        return retry in self._aborted

    def _abort_idle(self) -> None:
        oldest = self._clock() - limits.TRANSACTION_IDLE_S
        for session, transaction in list(self._open.items()):
            if transaction.used > oldest:
                return
            if not transaction.running.locked():
                del self._open[session]
