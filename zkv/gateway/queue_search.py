"""Reads the work queues of all tables and apps for the metrics and the console, within a budget."""

import asyncio
from collections.abc import Awaitable
from contextlib import suppress
from typing import Final, NamedTuple

from zkv.client.aio import AsyncClient
from zkv.client.queues.blocking import wall_ms
from zkv.client.runners import run_async, start
from zkv.core.apps.queues.rows import Span
from zkv.core.client.durations import Duration
from zkv.core.client.request import Request
from zkv.core.formats import apps
from zkv.core.formats.queues import DELIMITER
from zkv.core.formats.tables import is_of_gateways
from zkv.errors import Unavailable, ZkvError
from zkv.monitoring.apps import SECTIONS, search_apps
from zkv.monitoring.queues import QueueStatus, find_queues, read_status
from zkv.net import machine

_SEARCH_S: Final = 2.0
_APPS_S: Final = 1.0
_SHARED_S: Final = 1.0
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
    """Searches the apps in passes over their table. A call begins a pass unless one runs, and a pass can outlast it."""

    def __init__(self, client: AsyncClient) -> None:
        self._client = client
        self._pass: asyncio.Task[bool] | None = None
        self._found: set[str] = set()  # by the latest pass
        self._earlier: set[str] = set()  # before it; this is empty once that pass is whole
        self._requests = 0
        self._ended_s = float("-inf")  # of the last whole pass

    async def names(self) -> AppNames:
        """Wait a limited time for the pass. The names are complete only if it ends meanwhile, without an error."""
        if all(table.name != apps.TABLE for table in (await self._client.shard_map()).tables):
            return AppNames([], is_complete=True)
        running, before = self._running(), self._requests
        await asyncio.wait([running], timeout=_APPS_S)
        names = sorted(self._found | self._earlier)
        if running.done():
            return AppNames(names, running.result(), not running.result())
        return AppNames(names, is_complete=False, is_stuck=self._requests == before)

    async def all_names(self) -> list[str]:
        """Wait for a whole pass, unless one has just ended. The table must exist. Raises Unavailable."""
        if machine.monotonic_s() > self._ended_s + _SHARED_S and not await asyncio.shield(self._running()):
            raise Unavailable("apps can be missing, because a shard does not answer")
        return sorted(self._found | self._earlier)

    def _running(self) -> asyncio.Task[bool]:
        if self._pass is None or self._pass.done():
            self._pass = start(self._search())
        return self._pass

    async def _search(self) -> bool:
        """Run one pass, and return whether it was whole. A silent shard holds up only its own section."""
        self._found, self._earlier = set(), self._found | self._earlier
        if is_whole := all(await asyncio.gather(*map(self._search_in, SECTIONS))):
            self._earlier, self._ended_s = set(), machine.monotonic_s()
        return is_whole

    async def _search_in(self, section: Span) -> bool:
        with suppress(ZkvError):
            await run_async(self._ask, search_apps(section, self._found))
            return True
        return False

    def _ask[T](self, request: Request[T], *, timeout_s: Duration | None = None) -> Awaitable[T]:
        self._requests += 1
        return self._client.ask(request, timeout_s=timeout_s)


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
