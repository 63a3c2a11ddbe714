"""Leases: keys that exist while their client renews them. The rules are in `zkv.core.client.transactions.leases`."""

from typing import Self

from zkv.client.renewal import AsyncRenewed, Renewed
from zkv.client.runners import Ask, AsyncAsk, run_async, run_to_end
from zkv.client.shared_methods import twin_of
from zkv.core.client.durations import Duration
from zkv.core.client.operations import Bytes, Value, value_bytes
from zkv.core.client.transactions.leases import LeaseKeys
from zkv.net.clock import now_ms


class _LeaseAttributes:
    _keys: LeaseKeys

    @property
    def remaining_s(self) -> float:
        """The remaining time; 0: the lease has expired or was revoked. No key of the lease expires earlier."""
        return self._keys.left_ms / 1_000


class Lease(_LeaseAttributes, Renewed):
    """Keys that expire together, `ttl_s` after the last renewal. `client.lease` returns it.

    `with client.lease() as lease:` renews the lease while the block runs, and then revokes it. Without a block, the
    caller renews and revokes it. After the lease has expired or was revoked, its methods raise ConditionFailed.
    """

    def __init__(self, ask: Ask, *, ttl_s: Duration) -> None:
        self._keys = LeaseKeys(ttl_s, now_ms)
        super().__init__(ask, self._keys)

    def put(
        self,
        key: Bytes,
        value: Value,
        *,
        table: str = "default",
        if_version: int | None = None,
        if_absent: bool = False,
        timeout_s: Duration | None = None,
    ) -> int:
        """Store `value` under `key` until the lease ends, and return the version.

        `if_version` and `if_absent` work as in `Client.put`. If another client then writes or deletes the key, the key
        leaves the lease. Raises TooLarge above 1,000 keys.
        """
        return self._run(self._keys.put(key, value, table, if_version, if_absent=if_absent), timeout_s)

    def renew(self, *, timeout_s: Duration | None = None) -> None:
        """Extend the lease, so that it and all of its keys expire `ttl_s` from now."""
        self._run(self._keys.renew(), timeout_s)

    def revoke(self, *, timeout_s: Duration | None = None) -> None:
        """End the lease now, and delete its keys: in one transaction, or one by one if that fails."""
        self._run(self._keys.release(), timeout_s)

    def __enter__(self) -> Self:
        self._begin_renewal()
        return self


@twin_of(Lease)
class AsyncLease(_LeaseAttributes, AsyncRenewed):
    """A Lease for asyncio: `async with client.lease() as lease:`. A cancelled `put` or `revoke` still finishes."""

    def __init__(self, ask: AsyncAsk, *, ttl_s: Duration) -> None:
        self._keys = LeaseKeys(ttl_s, now_ms)
        super().__init__(ask, self._keys)

    async def put(
        self,
        key: Bytes,
        value: Value,
        *,
        table: str = "default",
        if_version: int | None = None,
        if_absent: bool = False,
        timeout_s: Duration | None = None,
    ) -> int:
        data = value_bytes(value)  # the steps begin in a new task, and a buffer can change until then
        return await run_to_end(self._ask, self._keys.put(key, data, table, if_version, if_absent=if_absent), timeout_s)

    async def renew(self, *, timeout_s: Duration | None = None) -> None:
        await run_async(self._ask, self._keys.renew(), timeout_s)

    async def revoke(self, *, timeout_s: Duration | None = None) -> None:
        await run_to_end(self._ask, self._keys.release(), timeout_s)

    async def __aenter__(self) -> Self:
        self._begin_renewal()
        return self
