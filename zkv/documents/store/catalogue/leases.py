"""Shows other clients that a client still works on an index build, the results of `$out`, a restore, or upkeep.

The lease is a row with a TTL. Once it has expired, any client may continue the work or roll it back. Correctness never
depends on a lease, because each step of the work has conditions of its own.
"""

from contextlib import suppress
from typing import Final, cast

from zkv.core.client.steps import Pause
from zkv.core.shard.atomic_batch import PutWithTtl
from zkv.core.shard.commands import Delete
from zkv.documents.store.catalogue.catalogue import read_rows
from zkv.documents.store.catalogue.state import StoreState
from zkv.documents.store.layout import limits, requests
from zkv.documents.store.layout.keys import CATALOGUE_LEASES
from zkv.documents.store.layout.requests import Steps
from zkv.errors import NoSuchTable, ZkvError

_FIRST_PAUSE_S: Final = 0.01  # between two reads of a waiting client; it doubles each time
_PAUSE_S_MAX: Final = 0.5
_RENEWALS: Final = 5  # within the time of one lease


class Lease:
    """One client's access to the lease on the work with this name. It lasts `ttl_ms`, by default LEASE_MS."""

    def __init__(self, state: StoreState, name: bytes, ttl_ms: int = 0, *, prefix: bytes = CATALOGUE_LEASES) -> None:
        self._state = state
        self._key = prefix + name
        self._ttl_ms = ttl_ms or limits.LEASE_MS
        self._version = 0  # of the row that this client has written; 0 without the lease
        self._renewed_ms = 0

    @property
    def is_due(self) -> bool:
        """Whether the lease must be taken or renewed now. A transaction needs none: it leaves nothing unfinished."""
        age_ms = abs(self._state.environment().now_ms - self._renewed_ms)
        return self._state.transaction is None and (not self._version or age_ms >= self._ttl_ms // _RENEWALS)

    def is_held(self) -> Steps[bool]:
        """Whether any client has the lease."""
        return (yield from read_rows([self._key]))[self._key] is not None

    def take(self, value: bytes) -> Steps[bool]:
        """Write the lease with this value and a new TTL. Returns False if another client has it."""
        for version in dict.fromkeys((self._version, 0)):  # this client's row may have expired
            if (yield from self._write(PutWithTtl(self._key, value, self._ttl_ms, version))):
                return True
        return False

    def keep(self) -> Steps[bool]:
        """Take or renew the lease, and return whether this client has it. Only a read is sent while another one has."""
        return (bool(self._version) or not (yield from self.is_held())) and (yield from self.take(b""))

    def renew(self) -> Steps[None]:
        """Write the lease without a condition, if that is due. This is for work that no other client can continue."""
        if self.is_due:
            with suppress(NoSuchTable):
                yield from self._write(PutWithTtl(self._key, b"", self._ttl_ms))

    def wait(self) -> Steps[None]:
        """Wait until the lease is released or has expired."""
        assert not self._version, "a client would wait for itself"
        pause_s = _FIRST_PAUSE_S
        while (yield from self.is_held()):
            yield Pause(pause_s)
            pause_s = min(2 * pause_s, _PAUSE_S_MAX)

    def release(self) -> Steps[None]:
        """Delete the lease if this client still has it. An error is ignored, because the row expires anyway."""
        version, self._version = self._version, 0
        if version:
            with suppress(ZkvError):
                yield requests.write([Delete(self._key, version)])

    def _write(self, put: PutWithTtl) -> Steps[bool]:
        now_ms = self._state.environment().now_ms
        outcome: requests.Outcome = yield requests.write([put])
        self._version = cast(int, outcome.results[0]) if outcome.failed is None else 0
        self._renewed_ms = now_ms
        return outcome.failed is None
