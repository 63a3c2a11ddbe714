"""Asks for the first split within a hash slot that has outgrown its shard. The coordinator plans further splits."""

import asyncio
import logging

from zkv.client.aio import AsyncClient
from zkv.client.runners import run_async
from zkv.core.client import admin
from zkv.core.client.group_cuts import keys_to_cut_at
from zkv.errors import ZkvError
from zkv.gateway.redis.model import rows as r
from zkv.gateway.redis.model.tables import TABLES
from zkv.gateway.redis.protocol import limits

log = logging.getLogger("zkv")


async def keep_cutting(client: AsyncClient) -> None:
    """At intervals, ask for a cut within each hash slot that has outgrown its shard, until the task is cancelled.

    Any number of gateways can do it at once.
    """
    while True:
        await asyncio.sleep(limits.CUT_INTERVAL_S)
        try:
            await _cut_oversized(client)
        except ZkvError as error:
            log.debug("redis: cannot look for large keys: %s", error)


async def _cut_oversized(client: AsyncClient) -> None:
    """Cut each slot that is too large between its metadata rows and its pages."""
    for table in [table.name for table in (await client.shard_map()).tables if table.name in TABLES]:
        for key in await run_async(client.ask, keys_to_cut_at(table, b"/")):
            await client.ask(admin.cut_group(table, r.pages_prefix(key, b"")))
