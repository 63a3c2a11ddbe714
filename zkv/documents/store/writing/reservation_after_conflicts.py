"""Keeps a write outside transactions from starving: after two conflicts on a document, it reserves the document.

A reservation makes other writers of the document wait for a short time.
"""

from collections.abc import Sequence
from typing import Any, TypeVar, cast

from zkv.core.client.request import WRITE, CommitRequest, KeyRequest, Request
from zkv.core.client.transactions.reservation import Reservation
from zkv.core.shard.atomic_batch import AtomicOperation, ExtendTtl
from zkv.core.shard.commands import Delete, PutIf
from zkv.documents.store.catalogue.state import StoreState
from zkv.documents.store.layout.collection import Namespace
from zkv.documents.store.layout.keys import TABLE
from zkv.documents.store.layout.requests import LOCKED, Outcome, Steps
from zkv.documents.store.layout.stored_documents import Stored, document_name
from zkv.documents.store.reading.intercepted_requests import with_answers
from zkv.errors import Conflict

T = TypeVar("T")


class Contention:
    """The conflicts that one write has had so far, and the documents that its next attempt reserves.

    A document is reserved only if it was in the last two failed commits. A single conflict says little: it can come
    from an old cache, or concern a document that no longer matches.
    """

    def __init__(self, state: StoreState) -> None:
        self._environment = state.environment
        self._began_ms = state.environment().now_ms
        self._last: dict[bytes, Stored] = {}
        self._reserved: dict[bytes, Stored] = {}

    def add(self, documents: dict[bytes, Stored]) -> None:
        """Record that a commit of these documents has failed. `documents` maps their keys to what was read."""
        self._reserved = {key: stored for key, stored in documents.items() if key in self._last}
        self._last = documents

    def name(self, namespace: Namespace) -> str:
        """Name one of the contended documents for an error message."""
        return document_name(namespace, next(iter((self._reserved or self._last).values())).row.value)

    def within(self, attempt: Steps[T]) -> Steps[T]:
        """Run the next attempt, under a reservation of the contended documents if there are any."""
        if not self._reserved:
            return (yield from attempt)
        reservation = Reservation(max(self._environment().now_ms - self._began_ms, 0) / 1_000)
        try:
            yield from reservation.keys(TABLE, self._reserved, to_write=True)
            result = yield from with_answers(attempt, lambda request: self._answer(request, reservation))
        except Exception:
            yield from reservation.release()
            raise
        finally:
            attempt.close()
        yield from reservation.release()
        return result

    def _answer(self, request: Request[Any], reservation: Reservation) -> Steps[Any]:
        """Send a request of the attempt. A write of reserved documents is sent as the commit of the reservation.

        As an ordinary write, it would have to wait for its own reservation.
        """
        if isinstance(request, CommitRequest):
            operations: Sequence[AtomicOperation] = [operation for _, operation in request.items]
        elif isinstance(request, KeyRequest) and request.kind == WRITE and request.is_atomic and not request.single:
            operations = cast(Sequence[AtomicOperation], request.items)
        else:
            return (yield request)
        if not any(isinstance(one, PutIf | Delete) and one.key in self._reserved for one in operations):
            return (yield request)
        if ExtendTtl in map(type, operations):  # it keeps the pieces of a large document, which needs one batch
            yield from reservation.release()
            return (yield request)
        commit = CommitRequest[Outcome](tuple([(TABLE, one) for one in operations]), request.convert, request.size)
        commit.reservation = reservation
        try:
            return (yield commit)
        except Conflict:  # an older transaction has taken a key
            return Outcome(LOCKED, ())
