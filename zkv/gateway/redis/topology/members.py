"""The gateways that serve in one mode. Each has a row with a TTL, and follows those of the others."""

import asyncio
import logging
from collections.abc import Callable, Mapping
from contextlib import suppress
from typing import Final

from zkv.client.aio import AsyncClient
from zkv.core.client.transactions.transaction import scan_range
from zkv.core.client.transactions.waiting import wait_for_range
from zkv.errors import Timeout, ZkvError
from zkv.gateway.background import keep_running
from zkv.gateway.redis.tables import create_table
from zkv.gateway.redis.topology.modes import Address, View
from zkv.gateway.service import SETTINGS_TABLE
from zkv.net import machine

log = logging.getLogger("zkv")

_WATCH_S: Final = 30.0
_RETRY_S: Final = 0.2


class Members:
    """`own`: for each address of this gateway in the mode, the address at which it serves data.

    `on_view` gets each new view.
    """

    def __init__(
        self,
        client: AsyncClient,
        mode: str,
        own: Mapping[Address, Address],
        ttl_s: float,
        on_view: Callable[[View], None],
    ) -> None:
        self._client = client
        self._prefix = f"{mode}/".encode()
        self._rows = {self._prefix + str(address).encode(): str(data) for address, data in own.items()}
        self._ttl_s = ttl_s
        self._on_view = on_view
        self._renewed_s = float("-inf")
        self._is_listed = False
        self._tasks: list[asyncio.Task[None]] = []

    def is_current(self) -> bool:
        """Whether this gateway reaches the cluster, and is in its own last view."""
        return self._is_listed and machine.monotonic_s() - self._renewed_s < self._ttl_s

    async def start(self) -> None:
        """Join the others. If the cluster does not answer, this gateway joins later."""
        with suppress(ZkvError):
            await self._announce()
            await self._read()
        self._tasks = [keep_running("redis", self._renew), keep_running("redis", self._follow)]

    async def stop(self) -> None:
        """Leave at once."""
        for task in self._tasks:
            task.cancel()
        await asyncio.gather(*self._tasks, return_exceptions=True)
        with suppress(ZkvError):  # the rows expire by themselves
            for key in self._rows:
                await self._client.delete(key, table=SETTINGS_TABLE, timeout_s=1)

    async def _announce(self) -> None:
        await create_table(self._client, SETTINGS_TABLE)
        began_s = machine.monotonic_s()
        for key, value in self._rows.items():
            await self._client.put(key, value, table=SETTINGS_TABLE, ttl_s=self._ttl_s, timeout_s=self._ttl_s)
        self._renewed_s = began_s

    async def _extend(self) -> bool:
        """Whether all rows were still there."""
        began_s, ttl_s = machine.monotonic_s(), self._ttl_s
        for key in self._rows:
            if not await self._client.expire(key, ttl_s, table=SETTINGS_TABLE, timeout_s=ttl_s):
                return False
        self._renewed_s = began_s
        return True

    async def _renew(self) -> None:
        is_failing = False  # an outage is logged once
        while True:
            await asyncio.sleep(self._ttl_s / 4)
            try:
                if is_failing or not await self._extend():
                    await self._announce()
                is_failing = False
            except ZkvError as error:
                if not is_failing:
                    log.warning("redis: cannot renew the entry of this gateway: %s", error)
                is_failing = True

    async def _follow(self) -> None:
        while True:
            try:
                await self._read(waits=True)
            except Timeout:
                continue
            except ZkvError:  # `_renew` logs it
                await asyncio.sleep(_RETRY_S)

    async def _read(self, *, waits: bool = False) -> None:
        rows = [row async for row in self._client.scan(prefix=self._prefix, table=SETTINGS_TABLE).with_versions()]
        found = {row.key: row.value.decode() for row in rows}
        self._is_listed = self._rows.keys() <= found.keys()
        named = {key.removeprefix(self._prefix).decode(): data for key, data in (found | self._rows).items()}
        self._on_view({Address.parse(name): Address.parse(named[name]) for name in sorted(named)})
        if waits:
            change = wait_for_range(SETTINGS_TABLE, *scan_range(None, None, self._prefix), rows)
            await self._client.ask(change, timeout_s=_WATCH_S)
