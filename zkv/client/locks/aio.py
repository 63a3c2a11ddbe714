"""Locks of the asyncio client. See `blocking`."""

import asyncio
from typing import Self

from zkv.client.locks.blocking import Lock, LockAttributes, lock_owner
from zkv.client.renewal import AsyncRenewed
from zkv.client.runners import AsyncAsk, run_async, run_to_end
from zkv.client.shared_methods import twin_of
from zkv.core.client import operations as ops
from zkv.core.client.durations import Duration
from zkv.core.client.lock_rules import Acquisition, lock_timeout
from zkv.core.client.operations import Bytes


@twin_of(Lock)
class AsyncLock(LockAttributes, AsyncRenewed):
    """A Lock for asyncio: `async with client.lock(name) as lock:`. A cancelled `acquire` frees a lock that it took."""

    def __init__(self, ask: AsyncAsk, name: Bytes, *, ttl_s: Duration, wait_s: Duration | None, table: str) -> None:
        LockAttributes.__init__(self, name, ttl_s, wait_s, table)
        AsyncRenewed.__init__(self, ask, self._state)

    async def acquire(self, *, wait_s: Duration | None = None) -> bool:
        call = Acquisition()

        async def undo(acquiring: "asyncio.Task[bool]") -> None:
            call.is_abandoned = True
            if call.is_waiting:
                acquiring.cancel()
            if await acquiring:
                await self.release()

        return await run_to_end(
            self._ask, self._state.acquire(lock_owner(), self._waiting_s(wait_s), call=call), undo=undo
        )

    async def acquire_as(self, owner: bytes, wait_s: Duration) -> bool:
        # A cancellation does not free this lock: a repeated call may hold it by then.
        return await run_async(self._ask, self._state.acquire(owner, self._waiting_s(wait_s), may_hold=True))

    async def extend(self, ttl_s: Duration | None = None) -> None:
        await run_async(self._ask, self._state.renew() if ttl_s is None else self._state.extend(ops.ttl_ms(ttl_s)))

    async def release(self) -> None:
        await run_async(self._ask, self._state.release())

    async def owned(self) -> bool:
        return await run_async(self._ask, self._state.owned())

    async def __aenter__(self) -> Self:
        if not await self.acquire():
            raise lock_timeout(self.name, self._wait_s)
        self._begin_renewal()
        return self
