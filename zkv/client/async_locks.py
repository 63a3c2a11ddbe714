"""Locks of the asyncio client. See `locks`."""

from types import TracebackType
from typing import TYPE_CHECKING

from zkv.client.async_steps import RenewalTask
from zkv.client.locks import LockAttributes, lock_owner
from zkv.client.runners import run_async
from zkv.core.client import operations as ops
from zkv.core.client.lock_rules import LockState, lock_timeout
from zkv.core.client.operations import Bytes
from zkv.errors import ZkvError
from zkv.net.clock import now_ms

if TYPE_CHECKING:
    from zkv.client.aio import AsyncClient


class AsyncLock(LockAttributes):
    """See `zkv.client.locks.Lock`: `async with client.lock(name) as lock:`."""

    def __init__(self, client: "AsyncClient", name: Bytes, *, ttl_s: float, wait_s: float | None, table: str) -> None:
        super().__init__(LockState(ops.key_bytes(name), table, ttl_s, now_ms), wait_s)
        self._client = client
        self._renewal: RenewalTask | None = None

    async def acquire(self, *, wait_s: float | None = None) -> bool:
        """Take the lock. Returns False if it is not free within `wait_s` (default: that of `client.lock`)."""
        steps = self._state.acquire(lock_owner(), self._wait_s if wait_s is None else wait_s)
        return await run_async(self._client.ask, steps)

    async def acquire_as(self, owner: bytes, wait_s: float) -> bool:
        """As `acquire`, with this value for the entry. A repeated call gets the lock that the first one has taken."""
        return await run_async(self._client.ask, self._state.acquire(owner, wait_s, may_hold=True))

    async def extend(self, ttl_s: float | None = None) -> None:
        """The lock expires `ttl_s` from now (default: that of `client.lock`). Raises ConditionFailed if it was lost."""
        steps = self._state.renew() if ttl_s is None else self._state.extend(ops.ttl_ms(ttl_s))
        await run_async(self._client.ask, steps)

    async def release(self) -> None:
        """Free the lock. Raises ConditionFailed if it was lost before."""
        await run_async(self._client.ask, self._state.release())

    async def owned(self) -> bool:
        """Whether this object holds the lock now."""
        return await run_async(self._client.ask, self._state.owned())

    async def __aenter__(self) -> "AsyncLock":
        if not await self.acquire():
            raise lock_timeout(self.name, self._wait_s)
        self._renewal = RenewalTask(self._client, self._state)
        return self

    async def __aexit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        if self._renewal is not None:
            await self._renewal.stop()
        if self.token is None:
            return  # the block has released it
        try:
            await self.release()
        except ZkvError:
            if error is None:
                raise
