"""Reads the work queues of all tables for the metrics, within a budget."""

import asyncio
from contextlib import suppress
from typing import Final, NamedTuple

from zkv.client.aio import AsyncClient
from zkv.client.queues import wall_ms
from zkv.client.runners import run_async
from zkv.core.formats.queues import DELIMITER
from zkv.core.formats.tables import is_of_gateways
from zkv.errors import ZkvError
from zkv.monitoring.queues import QueueStatus, find_queues, read_status

_SEARCH_S: Final = 2.0
_EMPTY_READS_MAX: Final = 20  # in a row without a queue; a table with the delimiter can have any other rows


class TableQueues(NamedTuple):
    """The queues that were found in a table."""

    table: str
    queues: list[QueueStatus]
    is_complete: bool


async def read_queues(client: AsyncClient) -> list[TableQueues]:
    """Search each table that can have queues. A table that does not answer gives an incomplete result."""
    tables = [table.name for table in (await client.shard_map()).tables if table.delimiter == DELIMITER]
    return await asyncio.gather(*[_read_table(client, name) for name in sorted(tables) if not is_of_gateways(name)])


async def _read_table(client: AsyncClient, table: str) -> TableQueues:
    found: list[QueueStatus] = []
    is_complete = False
    with suppress(ZkvError, TimeoutError):
        is_complete = await asyncio.wait_for(_search(client, table, found), _SEARCH_S)
    return TableQueues(table, found, is_complete)


async def _search(client: AsyncClient, table: str, found: list[QueueStatus]) -> bool:
    cursor: str | None = None
    empty_reads = 0
    while empty_reads < _EMPTY_READS_MAX:
        names, cursor = await run_async(client.ask, find_queues(table, cursor))
        found += await asyncio.gather(*[run_async(client.ask, read_status(table, name, wall_ms())) for name in names])
        if cursor is None:
            return True
        empty_reads = 0 if names else empty_reads + 1
    return False
