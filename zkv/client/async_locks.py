"""Locks of the asyncio client. See `locks`."""

import asyncio
from contextlib import suppress
from types import TracebackType
from typing import TYPE_CHECKING

from zkv.client.locks import lock_owner
from zkv.core.client import operations as ops
from zkv.core.client.lock_rules import (
    WAIT_S_MAX,
    lock_timeout,
    lost_lock,
    not_held,
    renewal_interval_s,
)
from zkv.core.client.operations import Bytes
from zkv.errors import ConditionFailed, Timeout, ZkvError
from zkv.net import machine

if TYPE_CHECKING:
    from zkv.client.aio import AsyncClient


class AsyncLock:
    """See `zkv.client.locks.Lock`: `async with client.lock(name) as lock:`."""

    def __init__(self, client: "AsyncClient", name: Bytes, *, ttl_s: float, wait_s: float | None, table: str) -> None:
        self.name = ops.key_bytes(name)
        self.token: int | None = None
        self._client = client
        self._ttl_s = ops.ttl_ms(ttl_s) / 1_000
        self._wait_s = wait_s
        self._table = table
        self._renewal: asyncio.Task[None] | None = None

    async def acquire(self, *, wait_s: float | None = None) -> bool:
        """Take the lock. Returns False if it is not free within `wait_s` (default: that of `client.lock`)."""
        wait_s = self._wait_s if wait_s is None else wait_s
        deadline = None if wait_s is None else machine.monotonic_s() + wait_s
        while True:
            try:
                self.token = await self._client.put(
                    self.name, lock_owner(), table=self._table, if_absent=True, ttl_s=self._ttl_s
                )
            except ConditionFailed as taken:
                left_s = WAIT_S_MAX if deadline is None else min(deadline - machine.monotonic_s(), WAIT_S_MAX)
                if left_s <= 0:
                    return False
                with suppress(Timeout):  # too little time is left for a reply
                    await self._client.wait(self.name, version=taken.version or 0, table=self._table, timeout_s=left_s)
            else:
                return True

    async def extend(self, ttl_s: float | None = None) -> None:
        """The lock ends `ttl_s` from now (default: that of `client.lock`). Raises ConditionFailed if it was lost."""
        duration_s = self._ttl_s if ttl_s is None else ttl_s
        try:
            await self._client.expire(self.name, duration_s, table=self._table, if_version=self._held())
        except ConditionFailed as error:
            raise lost_lock(self.name, error) from error

    async def release(self) -> None:
        """Free the lock. Raises ConditionFailed if it was lost before."""
        token, self.token = self._held(), None
        try:
            await self._client.delete(self.name, table=self._table, if_version=token)
        except ConditionFailed as error:
            raise lost_lock(self.name, error) from error

    async def owned(self) -> bool:
        """Whether this object holds the lock now."""
        if self.token is None:
            return False
        entry = await self._client.get_entry(self.name, table=self._table)
        return entry is not None and entry.version == self.token

    async def __aenter__(self) -> "AsyncLock":
        if not await self.acquire():
            raise lock_timeout(self.name, self._wait_s)
        self._renewal = asyncio.create_task(self._renew())
        return self

    async def __aexit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        if self._renewal is not None:
            self._renewal.cancel()
            await asyncio.wait({self._renewal})
        if self.token is None:
            return  # the block has released it
        try:
            await self.release()
        except ZkvError:
            if error is None:
                raise

    def _held(self) -> int:
        if self.token is None:
            raise not_held(self.name)
        return self.token

    async def _renew(self) -> None:
        """Extend the lock until the block ends or the lock is lost. Other errors are followed by another attempt."""
        token = self.token
        interval_s = renewal_interval_s(self._ttl_s)
        while self.token == token and token is not None:
            await asyncio.sleep(interval_s)
            try:
                await self._client.expire(
                    self.name, self._ttl_s, table=self._table, if_version=token, timeout_s=interval_s
                )
            except ConditionFailed:
                return  # lost: `owned` and `release` say so
            except ZkvError:
                continue
