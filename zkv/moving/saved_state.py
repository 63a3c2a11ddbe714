"""The progress of imports, in the table `imports`. So any machine can continue one."""

from collections.abc import Iterator
from contextlib import contextmanager
from hashlib import blake2b
from typing import Final, Protocol

from zkv.client.client import Client
from zkv.client.locks import Lock
from zkv.errors import NoSuchTable, NotPossible, Timeout

TABLE: Final = "imports"
_LOCK_TTL_S: Final = 10


class SavedState(Protocol):
    """The rows of the import from one source. `name` is a hash of the source."""

    name: str

    def load(self) -> dict[bytes, bytes]:
        """All rows."""

    def save(self, name: bytes, value: bytes | None) -> None:
        """Store a row. None: delete it."""


class StateRows:
    """The rows of one source. `identity` names the source without a password; only its hash is stored."""

    def __init__(self, client: Client, identity: str) -> None:
        self._client = client
        self.name = blake2b(identity.encode(), digest_size=16).hexdigest()
        self._prefix = f"{self.name}/".encode()
        self._lock: Lock | None = None

    @contextmanager
    def locked(self) -> Iterator[None]:
        """Exclude other imports from this source. The lock of a killed process expires. Raises NotPossible."""
        self._client.create_table(TABLE, "range", if_not_exists=True)
        lock = self._client.lock(self.name, ttl_s=_LOCK_TTL_S, wait_s=2 * _LOCK_TTL_S, table=TABLE)
        try:
            with lock:
                self._lock = lock
                yield
        except Timeout:
            if self._lock is not None:
                raise
            raise NotPossible("another import from this source is running", advice="stop it first") from None

    def load(self) -> dict[bytes, bytes]:
        """See SavedState."""
        prefix = self._prefix
        try:
            return {key.removeprefix(prefix): value for key, value in self._client.scan(prefix=prefix, table=TABLE)}
        except NoSuchTable:
            return {}

    def save(self, name: bytes, value: bytes | None) -> None:
        """See SavedState. Raises NotPossible if another import can have taken over."""
        if self._lock is None or not (self._lock.remaining_s or self._lock.owned()):
            raise NotPossible("the import has lost its lock", advice="run the command again to continue")
        if value is None:
            self._client.delete(self._prefix + name, table=TABLE)
        else:
            self._client.put(self._prefix + name, value, table=TABLE)
