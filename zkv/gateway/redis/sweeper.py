"""Deletes rows that belong to no key.

A key that expires, or that a plain SET replaces, leaves the pages of its old value. New pages are written together with
their head row, and no later value has their generation. So a page without a head row stays without one.
Each row is deleted only in the version that was read, so any number of gateways can sweep at the same time.
"""

import asyncio
import logging
from contextlib import suppress
from typing import Final

from zkv.client.aio import AsyncClient
from zkv.errors import ZkvError
from zkv.gateway.redis import limits
from zkv.gateway.redis.cluster_rows import ClusterRows
from zkv.gateway.redis.commands.keys import DATABASES
from zkv.gateway.redis.data import rows as r
from zkv.gateway.redis.data.store import RowAddress
from zkv.gateway.redis.tables import scan_pages, table_name

log = logging.getLogger("zkv")

_RESTORE_S: Final = 10.0  # a restore can write a page shortly before its head row

Pages = dict[bytes, dict[bytes, dict[RowAddress, int]]]  # versions by slot and generation


class Sweeper:
    """Finds and deletes abandoned pages, expired keys and old markers of watched keys."""

    def __init__(self, client: AsyncClient) -> None:
        self._client = client
        self._rows = ClusterRows(client)

    async def run(self) -> None:
        """Sweep until the task is cancelled."""
        while True:
            await asyncio.sleep(limits.SWEEP_INTERVAL_S)
            await self.sweep()

    async def sweep(self) -> int:
        """Make one pass over all databases that are available. Returns how many pages were deleted."""
        found: dict[int, Pages] = {}
        for database in range(DATABASES):
            with suppress(ZkvError):
                found[database] = await self._scan(database)
        if any(found.values()):
            await asyncio.sleep(min(_RESTORE_S, limits.SWEEP_INTERVAL_S))
        deleted = 0
        for database, pages in found.items():
            with suppress(ZkvError):
                deleted += await self._delete_abandoned(database, pages)
        if deleted:
            log.info("redis: deleted %d pages of keys that do not exist", deleted)
        return deleted

    async def _scan(self, database: int) -> Pages:
        """Delete the head rows that have expired. Returns the pages whose head row the scan has not met."""
        found: Pages = {}
        slot, generations = b"", set[bytes]()
        async for page in scan_pages(self._client, table_name(database)):
            expired, now_ms = {}, r.now_ms()
            for key, version, row in page.rows:
                if key[: r.SLOT_BYTES] != slot:
                    slot, generations = key[: r.SLOT_BYTES], set()
                generation = r.generation_of_page(key)
                if r.is_head(key) and r.has_expired(row, now_ms):
                    expired[RowAddress(database, key)] = version
                elif r.is_head(key):  # head rows come first in a slot
                    generations.add(r.generation_of(row))
                elif generation is not None and generation not in generations:
                    found.setdefault(slot, {}).setdefault(generation, {})[RowAddress(database, key)] = version
            await self._rows.delete(expired)
        return found

    async def _delete_abandoned(self, database: int, found: Pages) -> int:
        """Read the head rows again, because a key can have been created or changed during the scan."""
        abandoned: dict[RowAddress, int] = {}
        for slot, by_generation in found.items():
            pages = scan_pages(self._client, table_name(database), prefix=r.heads_prefix(slot))
            used = {r.generation_of(row) async for page in pages for _, _, row in page.rows}
            for generation, versions in by_generation.items():
                abandoned |= {} if generation in used else versions
        await self._rows.delete(abandoned)
        return len(abandoned)
