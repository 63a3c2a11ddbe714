"""Locks of the synchronous client. The rules are in `zkv.core.client.lock_rules`."""

import os
import socket
import threading
from types import TracebackType
from typing import TYPE_CHECKING, TypeVar

from zkv.client.runners import run
from zkv.client.steps import RenewalThread
from zkv.core.client import operations as ops
from zkv.core.client.lock_rules import LockState, lock_timeout
from zkv.core.client.operations import Bytes
from zkv.core.client.steps import Steps
from zkv.errors import ZkvError
from zkv.net import machine
from zkv.net.clock import now_ms

if TYPE_CHECKING:
    from zkv.client.client import Client

T = TypeVar("T")


def lock_owner() -> bytes:
    """The value of a lock's entry: the host, the process, and a random text for one call of `acquire`."""
    return os.fsencode(f"{socket.gethostname()}:{os.getpid():07}:{machine.token_bytes(8).hex()}")


class LockAttributes:
    """What the locks of both clients know without a request."""

    def __init__(self, state: LockState, wait_s: float | None) -> None:
        self.name = state.name
        self._state = state
        self._wait_s = wait_s

    @property
    def token(self) -> int | None:
        """The fencing token, which rises with each holder. None: this object does not hold the lock."""
        return self._state.token

    @token.setter
    def token(self, token: int | None) -> None:
        self._state.token = token

    @property
    def remaining_s(self) -> float:
        """The time until the lock can expire. 0: it is not held, was lost, or can have expired."""
        return self._state.left_ms / 1_000


class Lock(LockAttributes):
    """At most one client holds the lock. It expires `ttl_s` after the last renewal.

    `with client.lock(name) as lock:` waits for the lock, renews it while the block runs, and releases it. `token`, the
    fencing token, rises with each holder. A holder that was suspended may have lost the lock without notice. So another
    system that the lock protects should refuse a lower token than it has seen.
    """

    def __init__(self, client: "Client", name: Bytes, *, ttl_s: float, wait_s: float | None, table: str) -> None:
        super().__init__(LockState(ops.key_bytes(name), table, ttl_s, now_ms), wait_s)
        self._client = client
        self._mutex = threading.RLock()
        self._renewal: RenewalThread | None = None

    def acquire(self, *, wait_s: float | None = None) -> bool:
        """Take the lock. Returns False if it is not free within `wait_s` (default: that of `client.lock`)."""
        return self._run(self._state.acquire(lock_owner(), self._wait_s if wait_s is None else wait_s))

    def extend(self, ttl_s: float | None = None) -> None:
        """The lock expires `ttl_s` from now (default: that of `client.lock`). Raises ConditionFailed if it was lost."""
        self._run(self._state.renew() if ttl_s is None else self._state.extend(ops.ttl_ms(ttl_s)))

    def release(self) -> None:
        """Free the lock. Raises ConditionFailed if it was lost before."""
        self._run(self._state.release())

    def owned(self) -> bool:
        """Whether this object holds the lock now."""
        return self._run(self._state.owned())

    def __enter__(self) -> "Lock":
        if not self.acquire():
            raise lock_timeout(self.name, self._wait_s)
        self._renewal = RenewalThread(self._client, self._state, self._mutex)
        return self

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        if self._renewal is not None:
            self._renewal.stop()
        if self.token is None:
            return  # the block has released it
        try:
            self.release()
        except ZkvError:
            if error is None:
                raise

    def _run(self, steps: Steps[T]) -> T:
        return run(self._client.ask, steps, mutex=self._mutex)
