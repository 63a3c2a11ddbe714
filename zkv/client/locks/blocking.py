"""Locks of the synchronous client. The rules are in `zkv.core.client.lock_rules`."""

import os
import socket
from math import inf
from typing import Self

from zkv.client.renewal import Renewed
from zkv.client.runners import Ask
from zkv.core.client import operations as ops
from zkv.core.client.durations import Duration, seconds
from zkv.core.client.lock_rules import LockState, lock_timeout
from zkv.core.client.operations import Bytes
from zkv.net import machine
from zkv.net.clock import now_ms


def lock_owner() -> bytes:
    """Return a value for a lock's row that identifies one call of `acquire`: host, process id and a random text."""
    return os.fsencode(f"{socket.gethostname()}:{os.getpid():07}:{machine.token_bytes(8).hex()}")


class LockAttributes:
    """The base of Lock and AsyncLock, with the attributes that need no request."""

    def __init__(self, name: Bytes, ttl_s: Duration, wait_s: Duration | None, table: str) -> None:
        self.name = ops.key_bytes(name)
        self._state = LockState(self.name, table, ttl_s, now_ms)
        self._wait_s = inf if wait_s is None else seconds(wait_s, "wait_s")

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

    def _waiting_s(self, wait_s: Duration | None) -> float:
        return self._wait_s if wait_s is None else seconds(wait_s, "wait_s")


class Lock(LockAttributes, Renewed):
    """At most one client holds the lock. It expires `ttl_s` after the last renewal. `client.lock` returns it.

    `with client.lock(name) as lock:` waits for the lock, renews it while the block runs, and releases it. `token`, the
    fencing token, rises with each holder. A holder that was suspended may have lost the lock without notice. So another
    system that the lock protects should refuse a lower token than it has seen.
    """

    def __init__(self, ask: Ask, name: Bytes, *, ttl_s: Duration, wait_s: Duration | None, table: str) -> None:
        LockAttributes.__init__(self, name, ttl_s, wait_s, table)
        Renewed.__init__(self, ask, self._state)

    def acquire(self, *, wait_s: Duration | None = None) -> bool:
        """Take the lock. Returns False if it is not free within `wait_s` (default: that of `client.lock`)."""
        return self._run(self._state.acquire(lock_owner(), self._waiting_s(wait_s)))

    def acquire_as(self, owner: bytes, wait_s: Duration) -> bool:
        """Take the lock as `acquire` does, and store `owner` as the value of its row.

        If an earlier call with the same `owner` has taken the lock, this call succeeds too. So it can be repeated after
        an error.
        """
        return self._run(self._state.acquire(owner, self._waiting_s(wait_s), may_hold=True))

    def extend(self, ttl_s: Duration | None = None) -> None:
        """Let the lock expire `ttl_s` from now; by default, the `ttl_s` of `client.lock`.

        Raises ConditionFailed if the lock was lost.
        """
        self._run(self._state.renew() if ttl_s is None else self._state.extend(ops.ttl_ms(ttl_s)))

    def release(self) -> None:
        """Free the lock. Raises ConditionFailed if it was lost before, and InvalidRequest if it was not acquired."""
        self._run(self._state.release())

    def owned(self) -> bool:
        """Ask the cluster whether this object holds the lock now."""
        return self._run(self._state.owned())

    def __enter__(self) -> Self:
        if not self.acquire():
            raise lock_timeout(self.name, self._wait_s)
        self._begin_renewal()
        return self
