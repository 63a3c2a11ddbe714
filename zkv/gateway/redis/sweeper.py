"""Deletes pages that belong to no key any more.

A key that ends, or that a plain SET replaces, leaves the pages of its old value. One gateway at a time looks for them.
A page is deleted when two passes in a row have found no head row that names it. The pages of a new value are written
together with their head row, so a page without one stays without one.
"""

import asyncio
import logging
from contextlib import suppress
from typing import Final

from zkv.client.aio import AsyncClient
from zkv.errors import NoSuchTable, ZkvError
from zkv.gateway.redis import limits
from zkv.gateway.redis.cluster_rows import table_name
from zkv.gateway.redis.commands.names import SYSTEM_DATABASE
from zkv.gateway.redis.data.rows import generation_of, generation_of_page

log = logging.getLogger("zkv")

_LOCK: Final = b"sweeper"


class Sweeper:
    """Finds and deletes abandoned pages. `found`: those of the last pass, by database."""

    def __init__(self, client: AsyncClient) -> None:
        self._client = client
        self._found: dict[int, set[bytes]] = {}

    async def run(self) -> None:
        """Sweep until the task is cancelled. Other gateways wait for the lock."""
        while True:
            await asyncio.sleep(limits.SWEEP_INTERVAL_S)
            with suppress(ZkvError):  # without its table or its leader, a later pass will do
                async with self._client.lock(_LOCK, wait_s=0, table=table_name(SYSTEM_DATABASE)):
                    await self.sweep()

    async def sweep(self) -> int:
        """Make one pass over all databases. Returns how many pages were deleted."""
        deleted = 0
        for database in range(SYSTEM_DATABASE):
            with suppress(NoSuchTable):
                before, now = self._found.get(database, set()), await self._abandoned(database)
                self._found[database] = now
                pages = sorted(before & now)
                for start in range(0, len(pages), limits.SWEEP_ROWS_MAX):
                    await self._client.mdelete(pages[start : start + limits.SWEEP_ROWS_MAX], table=table_name(database))
                deleted += len(pages)
        if deleted:
            log.info("redis: deleted %d pages of keys that have ended", deleted)
        return deleted

    async def _abandoned(self, database: int) -> set[bytes]:
        """The pages whose generation no head row of their slot has. Head rows come first in a slot."""
        found: set[bytes] = set()
        slot, generations = b"", set[bytes]()
        async for key, row in self._client.scan(table=table_name(database)):
            if key[:4] != slot:
                slot, generations = key[:4], set()
            generation = generation_of_page(key)
            if generation is None:
                generations.add(generation_of(row))
            elif generation not in generations:
                found.add(key)
        return found
