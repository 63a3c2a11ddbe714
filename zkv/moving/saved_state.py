"""Stores the progress of imports in the table `imports`, so that any machine can continue an import.

An import holds a lock, which expires if its process is paused. Another import can then take over, so the first one must
write nothing more (rule 62).
"""

from collections.abc import Iterator
from contextlib import contextmanager
from hashlib import blake2b
from typing import Final, Protocol

from zkv.client.client import Client
from zkv.client.future import ResultFuture
from zkv.client.locks.blocking import Lock
from zkv.core.client.durations import Duration
from zkv.core.client.request import Request
from zkv.core.client.transactions.transaction import commit_request
from zkv.core.shard.atomic_batch import AtomicOperation, CheckVersion
from zkv.core.shard.commands import Delete, Put
from zkv.errors import Conflict, NoSuchTable, NotPossible, Timeout

TABLE: Final = "imports"
# After this time without a renewal, another import can take over. The writes of the first one then fail (rule 62).
_LOCK_TTL_S: Final = 10


class SavedState(Protocol):
    """The stored progress of the import from one source, as named rows. `name` is a hash of the source."""

    name: str

    def load(self) -> dict[bytes, bytes]:
        """Return all stored rows of this import, by their names."""

    def save(self, name: bytes, value: bytes | None) -> None:
        """Store `value` as this import's row `name`, or delete that row if `value` is None."""


class StateRows:
    """The `SavedState` in the cluster, with the lock that excludes other imports from the same source.

    `identity` names the source without a password; only its hash is stored.
    """

    def __init__(self, client: Client, identity: str) -> None:
        self._client = client
        self.name = blake2b(identity.encode(), digest_size=16).hexdigest()
        self._prefix = f"{self.name}/".encode()
        self._lock: Lock | None = None
        self._token = 0

    @contextmanager
    def locked(self) -> Iterator[None]:
        """Hold the lock that excludes other imports from this source while the block runs.

        This creates the table `imports` if needed, and waits long enough for the lock of a killed process to expire.
        Raises NotPossible if another import keeps the lock.
        """
        self._client.create_table(TABLE, "range", if_not_exists=True)
        lock = self._client.lock(self.name, ttl_s=_LOCK_TTL_S, wait_s=2 * _LOCK_TTL_S, table=TABLE)
        try:
            with lock:
                assert lock.token is not None
                self._lock, self._token = lock, lock.token
                yield
        except Timeout:
            if self._lock is not None:
                raise
            raise NotPossible("another import from this source is running", advice="stop it first") from None

    def load(self) -> dict[bytes, bytes]:
        """Return all stored rows of this import, by their names."""
        prefix = self._prefix
        try:
            return {key.removeprefix(prefix): value for key, value in self._client.scan(prefix=prefix, table=TABLE)}
        except NoSuchTable:
            return {}

    def save(self, name: bytes, value: bytes | None) -> None:
        """Store a row, or delete it if `value` is None. Raises NotPossible if this import has lost its lock."""
        if self._lock is None:
            raise _lost_lock()
        key = self._prefix + name
        write = Delete(key) if value is None else Put(key, value)
        try:
            self._client.ask(commit_request(self.lock_checks(), [(TABLE, write)])).result()
        except Conflict:
            raise _lost_lock() from None

    def lock_checks(self) -> list[tuple[str, AtomicOperation]]:
        """Return the conditions that make a commit fail if this import has lost its lock.

        Without a lock, there are none.
        """
        return [] if self._lock is None else [(TABLE, CheckVersion(self._lock.name, self._token))]

    def require_lock(self) -> None:
        """Raise NotPossible if this import has lost its lock. It sends a request only if the lock can have expired."""
        if self._lock is not None and not (self._lock.remaining_s or self._lock.owned()):
            raise _lost_lock()

    def ask[T](self, request: Request[T], *, timeout_s: Duration | None = None) -> ResultFuture[T]:
        """Send a request as `Client.ask` does, but raise NotPossible if this import has lost its lock."""
        self.require_lock()
        return self._client.ask(request, timeout_s=timeout_s)


def _lost_lock() -> NotPossible:
    return NotPossible("the import has lost its lock", advice="run the command again to continue")
