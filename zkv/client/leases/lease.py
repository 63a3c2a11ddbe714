"""Leases of the synchronous client: keys that exist while their client renews them."""

import threading
from types import TracebackType
from typing import TYPE_CHECKING

from zkv.client.runners import run
from zkv.client.steps import RenewalThread
from zkv.core.client.operations import Bytes
from zkv.core.client.transactions.leases import LeaseKeys
from zkv.errors import ZkvError
from zkv.net.clock import now_ms

if TYPE_CHECKING:
    from zkv.client.client import Client


class Lease:
    """Keys that expire together, `ttl_s` after the last renewal.

    `with client.lease() as lease:` renews the lease while the block runs, and then revokes it. Without a block, the
    caller renews and revokes it. Where a call needs the lease and it has ended, the call raises ConditionFailed.
    """

    def __init__(self, client: "Client", *, ttl_s: float) -> None:
        self._client = client
        self._keys = LeaseKeys(ttl_s, now_ms)
        self._mutex = threading.RLock()
        self._renewal: RenewalThread | None = None

    @property
    def remaining_s(self) -> float:
        """The remaining time; 0: the lease has ended. No key of the lease expires earlier."""
        return self._keys.left_ms / 1_000

    def put(
        self,
        key: Bytes,
        value: Bytes,
        *,
        table: str = "default",
        if_version: int | None = None,
        if_absent: bool = False,
        timeout_s: float | None = None,
    ) -> int:
        """Store `value` under `key` until the lease ends. See Client.put.

        If another client then writes or deletes the key, it does not belong to the lease any more.
        """
        steps = self._keys.put(key, value, table, if_version, if_absent=if_absent)
        return run(self._client.ask, steps, timeout_s, self._mutex)

    def renew(self, *, timeout_s: float | None = None) -> None:
        """The lease and all of its keys expire `ttl_s` from now."""
        run(self._client.ask, self._keys.renew(), timeout_s, self._mutex)

    def revoke(self, *, timeout_s: float | None = None) -> None:
        """End the lease now, and delete its keys together."""
        run(self._client.ask, self._keys.revoke(), timeout_s, self._mutex)

    def __enter__(self) -> "Lease":
        self._renewal = RenewalThread(self._client, self._keys, self._mutex)
        return self

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        if self._renewal is not None:
            self._renewal.stop()
        if self._keys.is_revoked:
            return
        try:
            self.revoke()
        except ZkvError:
            if error is None:
                raise
