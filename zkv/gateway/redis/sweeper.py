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
from zkv.gateway.redis.data import rows as r
from zkv.gateway.redis.data.store import PagesOfKey, RowAddress
from zkv.gateway.redis.tables import DATABASES, scan_pages, table_name
from zkv.net import machine

log = logging.getLogger("zkv")

_RESTORE_S: Final = 10.0  # a restore can write a page shortly before its head row

Pages = dict[bytes, dict[bytes, dict[RowAddress, int]]]  # versions by slot and generation


class Sweeper:
    """Finds and deletes abandoned pages, expired keys and old markers of watched keys.

    `rows`: those through which this gateway writes.
    """

    def __init__(self, client: AsyncClient, rows: ClusterRows | None = None) -> None:
        self._client = client
        self._rows = rows or ClusterRows(client)

    async def run(self) -> None:
        """Sweep until the task is cancelled."""
        pass_s = machine.monotonic_s()
        while True:
            await asyncio.sleep(min(limits.SWEEP_KEYS_S, limits.SWEEP_INTERVAL_S))
            await self.sweep_keys()
            if machine.monotonic_s() - pass_s >= limits.SWEEP_INTERVAL_S:
                await self.sweep()
                pass_s = machine.monotonic_s()

    async def sweep_keys(self) -> None:
        """Delete the pages that this gateway expects to be left by now. That needs no scan of a database."""
        now_ms, to_sweep = r.now_ms(), self._rows.to_sweep
        for pages in [one for one, at_ms in to_sweep.items() if at_ms <= now_ms]:
            del to_sweep[pages]
            try:
                await self._sweep_key(pages)
            except ZkvError:  # the next pass finds them
                return

    async def _sweep_key(self, pages: PagesOfKey) -> None:
        (database, key), generation = pages
        head = (await self._rows.load([pages.head])).rows[pages.head]
        if head is not None and r.generation_of(head.value) == generation:
            if not r.has_expired(head.value, r.now_ms()):
                return
            await self._rows.delete({pages.head: head.version})
        slot = key[: r.SLOT_BYTES]
        scan = scan_pages(self._client, table_name(database), prefix=r.pages_prefix(slot, generation))
        versions = {RowAddress(database, one): version async for page in scan for one, version, _ in page.rows}
        await self._delete_abandoned(database, {slot: {generation: versions}})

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
