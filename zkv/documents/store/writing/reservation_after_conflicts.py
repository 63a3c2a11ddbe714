"""Lets competing writes outside transactions take turns: after a conflict, the next attempt has a reservation.

A reservation makes other writers wait for a short time. It only decides when an attempt runs.
"""

from collections.abc import Sequence
from typing import Any, cast

from zkv.core.client.request import WRITE, CommitRequest, KeyRequest, Request
from zkv.core.client.transactions.reservation import Reservation
from zkv.core.shard.atomic_batch import AtomicOperation, PutLarge
from zkv.core.shard.commands import Delete, PutIf
from zkv.documents.meter import CURRENT
from zkv.documents.store.catalogue.state import StoreState
from zkv.documents.store.layout.collection import Collection, Namespace
from zkv.documents.store.layout.keys import DESCRIPTION, DOCUMENT, TABLE, TURN, kind_of
from zkv.documents.store.layout.requests import LOCKED, Outcome, Steps
from zkv.documents.store.layout.stored_documents import Stored, document_name
from zkv.documents.store.reading.intercepted_requests import with_answers
from zkv.errors import Conflict


class Contention:
    """The conflicts that one write has had so far, and the keys that its next attempt reserves.

    It reserves the documents of the failed commit. A `search`, given by the name of its shape, can find other documents
    each time. So it also reserves a key for that name, as all such searches of this process then do for TURNS_MS.
    If it fails again, its competitor does not take turns. It then also reserves the rows that all updates write.
    """

    def __init__(self, state: StoreState, search: bytes | None = None) -> None:
        self._state = state
        self._search = search
        self._began_ms = 0  # of the first reservation
        self._conflicts = 0
        self._documents: dict[bytes, Stored] = {}

    def add(self, documents: dict[bytes, Stored]) -> None:
        """Record that a commit of these documents has failed. `documents` maps their keys to what was read."""
        self._conflicts += 1
        self._documents = documents

    def name(self, namespace: Namespace) -> str:
        """Name one of the contended documents for an error message. Without a conflict, the name is empty."""
        return document_name(namespace, next(iter(self._documents.values())).row.value) if self._documents else ""

    def within[T](self, collection: Collection, attempt: Steps[T]) -> Steps[T]:
        """Return the steps of the next attempt, under a reservation if it needs one."""
        keys, now_ms = list(self._documents), self._state.environment().now_ms
        if self._search:
            turn = collection.roots[0] + TURN + self._search
            if self._conflicts:
                self._state.rows.conflicts.add(turn, now_ms)
            if self._state.rows.conflicts.has(turn, now_ms):
                keys.append(turn)
        if self._search is not None and self._conflicts > 1:
            keys += [root + DESCRIPTION for root in collection.roots]
        return self._reserving(keys, attempt, now_ms) if keys else attempt

    def _reserving[T](self, keys: list[bytes], attempt: Steps[T], now_ms: int) -> Steps[T]:
        self._began_ms = self._began_ms or now_ms
        reservation = Reservation(max(now_ms - self._began_ms, 0) / 1_000)
        meter = CURRENT.get()
        meter.has_reservation = True
        try:
            yield from reservation.keys(TABLE, keys, to_write=True)
            result = yield from with_answers(attempt, lambda request: self._answer(request, reservation))
        except Exception:
            yield from reservation.release()
            raise
        finally:
            meter.has_reservation = False
            attempt.close()
        yield from reservation.release()
        return result

    def _answer(self, request: Request[Any], reservation: Reservation) -> Steps[Any]:
        """Send a request of the attempt. A write of documents is sent as the commit of the reservation.

        As an ordinary write, it would have to wait for its own reservation.
        """
        if isinstance(request, CommitRequest):
            operations: Sequence[AtomicOperation] = [operation for _, operation in request.items]
        elif isinstance(request, KeyRequest) and request.kind == WRITE and request.is_atomic and not request.single:
            operations = cast(Sequence[AtomicOperation], request.items)
        else:
            return (yield request)
        if not any(isinstance(one, PutIf | PutLarge | Delete) and kind_of(one.key) == DOCUMENT for one in operations):
            return (yield request)
        commit = CommitRequest[Outcome](tuple([(TABLE, one) for one in operations]), request.convert, request.size)
        commit.reservation = reservation
        try:
            return (yield commit)
        except Conflict:  # an older transaction has taken a key
            return Outcome(LOCKED, ())
