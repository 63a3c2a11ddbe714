"""Reads the work queues of all tables and apps for the metrics and the console, within a budget."""

import asyncio
from contextlib import suppress
from typing import Final, NamedTuple

from zkv.client.aio import AsyncClient
from zkv.client.queues.blocking import wall_ms
from zkv.client.runners import run_async
from zkv.core.formats import apps
from zkv.core.formats.queues import DELIMITER
from zkv.core.formats.tables import is_of_gateways
from zkv.errors import ZkvError
from zkv.monitoring.apps import find_app
from zkv.monitoring.queues import QueueStatus, find_queues, read_status

_SEARCH_S: Final = 2.0
_APPS_S: Final = 1.0
_APP_READS_MAX: Final = 500  # of one call
_EMPTY_READS_MAX: Final = 20  # in a row without a queue; a table with the delimiter can have any other rows


class TableQueues(NamedTuple):
    """The queues that were found in a table."""

    table: str
    queues: list[QueueStatus]
    is_complete: bool


class AppNames(NamedTuple):
    """The known apps. Unless `is_complete`, there can be further ones. `is_stuck`: a shard does not answer."""

    names: list[str]
    is_complete: bool
    is_stuck: bool = False


class AppSearch:
    """Searches the apps in passes over their table. A pass can take several calls."""

    def __init__(self, client: AsyncClient) -> None:
        self._client = client
        self._start = b""
        self._found: set[str] = set()  # before `_start`
        self._earlier: set[str] | None = None  # of the last whole pass
        self._reads = 0
        self._turn = asyncio.Lock()

    async def names(self) -> AppNames:
        """Continue the search for a limited time, and return what this pass and the last one have found."""
        if all(table.name != apps.TABLE for table in (await self._client.shard_map()).tables):
            return AppNames([], is_complete=True)
        before = self._reads
        with suppress(ZkvError, TimeoutError):
            async with asyncio.timeout(_APPS_S), self._turn:
                await self._continue()
        is_stuck = self._reads == before
        names = sorted(self._found.union(self._earlier or ()))
        return AppNames(names, self._earlier is not None and not is_stuck, is_stuck)

    async def _continue(self) -> None:
        for _ in range(_APP_READS_MAX):
            app, start = await run_async(self._client.ask, find_app(self._start))
            self._reads += 1
            if app:
                self._found.add(app)
            if start is None:
                self._start, self._found, self._earlier = b"", set(), self._found
                return
            self._start = start


async def read_all_queues(client: AsyncClient, search: AppSearch) -> list[TableQueues]:
    """Search the queues of all tables and apps."""
    of_tables, of_apps = await asyncio.gather(read_queues(client), read_app_queues(client, search))
    return [*of_tables, of_apps]


async def read_app_queues(client: AsyncClient, search: AppSearch) -> TableQueues:
    """Search the queues of all apps."""
    known = await search.names()
    found = await asyncio.gather(*[_read_table(client, apps.TABLE, app) for app in known.names])
    is_complete = known.is_complete and all(one.is_complete for one in found)
    return TableQueues(apps.TABLE, [queue for one in found for queue in one.queues], is_complete)


async def read_queues(client: AsyncClient) -> list[TableQueues]:
    """Search each table that can have queues. A table that does not answer gives an incomplete result."""
    tables = [table.name for table in (await client.shard_map()).tables if table.delimiter == DELIMITER]
    return await asyncio.gather(*[_read_table(client, name) for name in sorted(tables) if not is_of_gateways(name)])


async def _read_table(client: AsyncClient, table: str, app: str = "") -> TableQueues:
    found: list[QueueStatus] = []
    is_complete = False
    with suppress(ZkvError, TimeoutError):
        is_complete = await asyncio.wait_for(_search(client, table, app, found), _SEARCH_S)
    return TableQueues(table, found, is_complete)


async def _search(client: AsyncClient, table: str, app: str, found: list[QueueStatus]) -> bool:
    cursor: str | None = None
    empty_reads = 0
    while empty_reads < _EMPTY_READS_MAX:
        names, cursor = await run_async(client.ask, find_queues(table, cursor, app))
        found += await asyncio.gather(
            *[run_async(client.ask, read_status(table, name, wall_ms(), app)) for name in names]
        )
        if cursor is None:
            return True
        empty_reads = 0 if names else empty_reads + 1
    return False
