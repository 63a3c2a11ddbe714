"""Shows other clients that a client still works on the results of `$out`, or on a restore.

The lease is a row with a TTL. Once it has expired, any client may roll the work back. Correctness never
depends on a lease, because each step of the work has conditions of its own.
"""

from contextlib import suppress

from zkv.core.shard.atomic_batch import PutWithTtl
from zkv.core.shard.commands import Delete
from zkv.documents.store.catalogue.catalogue import read_rows
from zkv.documents.store.catalogue.state import StoreState
from zkv.documents.store.layout import limits, requests
from zkv.documents.store.layout.keys import CATALOGUE_LEASES
from zkv.documents.store.layout.requests import Steps
from zkv.errors import NoSuchTable, ZkvError


class Lease:
    """The lease on the work with this name. A transaction needs none: it leaves nothing unfinished."""

    def __init__(self, state: StoreState, name: bytes) -> None:
        self._state = state
        self._key = CATALOGUE_LEASES + name
        self._renewed_ms: int | None = None

    @property
    def is_due(self) -> bool:
        """Whether the lease was never taken, or a third of its time has passed, so that `renew` should write it."""
        now_ms = self._state.environment().now_ms
        return self._renewed_ms is None or abs(now_ms - self._renewed_ms) >= limits.LEASE_MS // 3

    def is_held(self) -> Steps[bool]:
        """Whether any client has the lease."""
        return (yield from read_rows([self._key]))[self._key] is not None

    def renew(self) -> Steps[None]:
        """Write the lease with a new TTL, even if another client holds it.

        This does nothing in a transaction, or if this object has renewed the lease a short time ago.
        """
        if self.is_due and not self._state.is_in_transaction:
            with suppress(NoSuchTable):
                yield requests.write([PutWithTtl(self._key, b"", limits.LEASE_MS)])
                self._renewed_ms = self._state.environment().now_ms

    def release(self) -> Steps[None]:
        """Delete the lease, if this object has taken it. An error is ignored, because the row expires anyway."""
        if self._renewed_ms is not None:
            with suppress(ZkvError):
                yield requests.write([Delete(self._key)])
