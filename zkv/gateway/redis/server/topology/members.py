"""The gateways that serve in one mode. Each has a row with a TTL, and follows those of the others."""

import asyncio
from collections.abc import Callable, Mapping
from contextlib import suppress
from typing import Final

from zkv.client.aio import AsyncClient
from zkv.core.client.transactions.change_waits import wait_for_range
from zkv.core.client.transactions.transaction import scan_range
from zkv.errors import Timeout, ZkvError
from zkv.gateway.background import keep_running
from zkv.gateway.presence import Presence, Renewal
from zkv.gateway.redis.server.topology.modes import Address, Membership
from zkv.gateway.service import SETTINGS_TABLE

_WATCH_S: Final = 30.0
_RETRY_S: Final = 0.2


class Members:
    """Keeps this gateway's membership rows alive, and follows the rows of the other gateways in the same mode.

    `own` maps each address of this gateway in the mode to the address at which it serves data. `on_membership` gets the
    list of all members after each read.
    """

    def __init__(
        self,
        client: AsyncClient,
        mode: str,
        own: Mapping[Address, Address],
        ttl_s: float,
        on_membership: Callable[[Membership], None],
    ) -> None:
        self._client = client
        self._prefix = f"{mode}/".encode()
        self._rows = {self._prefix + str(address).encode(): str(data) for address, data in own.items()}
        self._presence = Presence(client, lambda: self._rows, Renewal(ttl_s, ttl_s / 4, ttl_s))
        self._on_membership = on_membership
        self._is_listed = False
        self._tasks: list[asyncio.Task[None]] = []

    def is_current(self) -> bool:
        """Whether this gateway reaches the cluster, and found its own rows in the last list of members."""
        return self._is_listed and self._presence.is_current()

    async def start(self) -> None:
        """Write this gateway's rows, read the members, and start the tasks that renew the rows and follow changes.

        If the cluster does not answer, those tasks join later.
        """
        with suppress(ZkvError):
            await self._presence.announce()
            await self._read()
        self._tasks = [keep_running("redis", lambda: self._presence.keep("redis")), keep_running("redis", self._follow)]

    async def stop(self) -> None:
        """End the tasks, and delete this gateway's rows, so that the others need not wait for their TTL."""
        for task in self._tasks:
            task.cancel()
        await asyncio.gather(*self._tasks, return_exceptions=True)
        await self._presence.leave()

    async def _follow(self) -> None:
        while True:
            try:
                await self._read(waits=True)
            except Timeout:
                continue
            except ZkvError:  # the renewal logs it
                await asyncio.sleep(_RETRY_S)

    async def _read(self, *, waits: bool = False) -> None:
        rows = [row async for row in self._client.scan(prefix=self._prefix, table=SETTINGS_TABLE).with_versions()]
        found = {row.key: row.value.decode() for row in rows}
        self._is_listed = self._rows.keys() <= found.keys()
        named = {key.removeprefix(self._prefix).decode(): data for key, data in (found | self._rows).items()}
        self._on_membership({Address.parse(name): Address.parse(named[name]) for name in sorted(named)})
        if waits:
            change = wait_for_range(SETTINGS_TABLE, *scan_range(None, None, self._prefix), rows)
            await self._client.ask(change, timeout_s=_WATCH_S)
