"""Leases of the asyncio client. See `lease`."""

from types import TracebackType
from typing import TYPE_CHECKING

from zkv.client.async_steps import RenewalTask
from zkv.client.runners import run_async
from zkv.core.client.operations import Bytes
from zkv.core.client.transactions.leases import LeaseKeys
from zkv.errors import ZkvError
from zkv.net.clock import now_ms

if TYPE_CHECKING:
    from zkv.client.aio import AsyncClient


class AsyncLease:
    """See `zkv.client.leases.lease.Lease`: `async with client.lease() as lease:`."""

    def __init__(self, client: "AsyncClient", *, ttl_s: float) -> None:
        self._client = client
        self._keys = LeaseKeys(ttl_s, now_ms)
        self._renewal: RenewalTask | None = None

    @property
    def remaining_s(self) -> float:
        """The remaining time; 0: the lease has ended. No key of the lease expires earlier."""
        return self._keys.left_ms / 1_000

    async def put(
        self,
        key: Bytes,
        value: Bytes,
        *,
        table: str = "default",
        if_version: int | None = None,
        if_absent: bool = False,
        timeout_s: float | None = None,
    ) -> int:
        """Store `value` under `key` until the lease ends. See Lease.put."""
        steps = self._keys.put(key, value, table, if_version, if_absent=if_absent)
        return await run_async(self._client.ask, steps, timeout_s)

    async def renew(self, *, timeout_s: float | None = None) -> None:
        """The lease and all of its keys expire `ttl_s` from now."""
        await run_async(self._client.ask, self._keys.renew(), timeout_s)

    async def revoke(self, *, timeout_s: float | None = None) -> None:
        """End the lease now, and delete its keys together."""
        await run_async(self._client.ask, self._keys.revoke(), timeout_s)

    async def __aenter__(self) -> "AsyncLease":
        self._renewal = RenewalTask(self._client, self._keys)
        return self

    async def __aexit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        if self._renewal is not None:
            await self._renewal.stop()
        if self._keys.is_revoked:
            return
        try:
            await self.revoke()
        except ZkvError:
            if error is None:
                raise
