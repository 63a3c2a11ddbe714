"""The client as the handles of an app use it: requests wait for the app's start.

The app starts at the first request on each connection, and again after its table was dropped.
"""

from collections.abc import Awaitable
from typing import TYPE_CHECKING, Any
from weakref import WeakSet

from zkv.client import runners
from zkv.client.future import ResultFuture
from zkv.client.lazy import require_allowed
from zkv.core.apps.start import AppStart
from zkv.core.apps.tenants.tenant import KnownTenants
from zkv.core.client.durations import Duration
from zkv.core.client.request import KeyRequest, Request
from zkv.core.formats import apps

if TYPE_CHECKING:
    from zkv.client.aio import AsyncClient
    from zkv.client.client import Client

_connections: "WeakSet[_Connection[Any]]" = WeakSet()


def restart_all() -> None:
    """Make all apps start again at their next request, and so check their addresses."""
    for connection in list(_connections):
        connection._started = None


class _Connection[C: "Client | AsyncClient"]:
    """Knows whether an app must start, with either client."""

    def __init__(self, client: C, start: AppStart) -> None:
        self.client = client
        self._start = start
        self._started: int | None = None  # the client's connection on which the start has succeeded
        self._tenants: tuple[int | None, KnownTenants] = None, KnownTenants()
        _connections.add(self)

    @property
    def known_tenants(self) -> KnownTenants:
        """The tenant rows that were read on the client's present connection. Another one can reach another cluster."""
        connection, (read_on, known) = self.client._connection, self._tenants
        if read_on != connection:
            self._tenants = connection, (known := KnownTenants())
        return known

    def knows_table(self) -> bool:
        """Whether the client has a shard map with the table of apps. This sends no request."""
        for io in self.client._connections:
            shard_map = io.map_cache.map
            if shard_map is not None and apps.TABLE in shard_map.tables_by_name:
                return True
        return False


class AppConnection(_Connection["Client"]):
    """The blocking client of an app."""

    def started(self) -> "Client":
        """Return the client, once the app has started."""
        client = self.client
        if self._started != (connection := client._connection) or not self.knows_table():
            require_allowed(client)
            runners.run(client.ask, self._start.steps())
            self._started = connection
        return client

    def ask[T](self, request: Request[T], *, timeout_s: Duration | None = None) -> ResultFuture[T]:
        """Submit a request. Its timeout begins after the start."""
        return self.started().ask(request, timeout_s=timeout_s)

    def get(self, key: bytes, *, table: str) -> bytes | None:
        """Read a row, through the client's read cache if it has one."""
        return self.started().get(key, table=table)

    def delete(self, key: bytes, *, table: str) -> None:
        """Delete a row."""
        self.started().delete(key, table=table)

    def _prepared_read(self, request: KeyRequest[Any]) -> Any:
        return self.started()._prepared_read(request)


class AsyncAppConnection(_Connection["AsyncClient"]):
    """The asyncio client of an app."""

    async def started(self) -> "AsyncClient":
        """Return the client, once the app has started."""
        client = self.client
        if self._started != (connection := client._connection) or not self.knows_table():
            require_allowed(client)
            await runners.run_async(client.ask, self._start.steps())
            self._started = connection
        return client

    def ask[T](self, request: Request[T], *, timeout_s: Duration | None = None) -> Awaitable[T]:
        """Submit a request. Its timeout begins after the start."""
        if self._started == self.client._connection and self.knows_table():
            return self.client.ask(request, timeout_s=timeout_s)
        return runners.start(self._ask_after_start(request, timeout_s))

    async def get(self, key: bytes, *, table: str) -> bytes | None:
        """Read a row, through the client's read cache if it has one."""
        client = await self.started()
        return await client.get(key, table=table)

    async def delete(self, key: bytes, *, table: str) -> None:
        """Delete a row."""
        client = await self.started()
        await client.delete(key, table=table)

    async def _prepared_read(self, request: KeyRequest[Any]) -> Any:
        client = await self.started()
        return await client._prepared_read(request)

    async def _ask_after_start[T](self, request: Request[T], timeout_s: Duration | None) -> T:
        client = await self.started()
        return await client.ask(request, timeout_s=timeout_s)
