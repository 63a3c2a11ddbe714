"""The interface that each protocol of the gateway implements, and the loader of the protocols' classes."""

import asyncio
from collections.abc import Callable, Sequence
from importlib import import_module
from typing import Final, NamedTuple, Protocol, cast, runtime_checkable

from zkv.client.aio import AsyncClient
from zkv.gateway.access.access import Access
from zkv.monitoring import gateways

# This table has the gateway addresses to which clients are sent, and the settings that only administrators change.
# A grant on `redis-*` does not cover it.
SETTINGS_TABLE: Final = gateways.TABLE


class Listener(NamedTuple):
    """An address that a service listens on."""

    host: str
    port: int

    def __str__(self) -> str:
        return f"{self.host}:{self.port}"


class Service(Protocol):
    """One protocol, on all its addresses. It uses the cluster through a client like any other program.

    `access` decides which clients may do what; None: each may do everything. The constructor can have further keyword
    arguments for options of `zkv gateway`.
    """

    def __init__(self, client: AsyncClient, listeners: Sequence[Listener], *, access: Access | None = None) -> None: ...

    async def start(self) -> None:
        """Prepare the service, before the first connection."""

    def connection(self, listener: Listener) -> asyncio.Protocol:
        """Return the protocol object of a new connection to this address."""

    async def stop(self) -> None:
        """Finish or close the service's connections, and end its tasks. Its addresses are already closed."""


@runtime_checkable
class ClosesServers(Protocol):
    """A service that stops listening on an address for a while."""

    def adopt_server(self, listener: Listener, server: asyncio.Server) -> None:
        """Take over the server that now listens on this address, so that the service can close it."""


_CLASSES: Final = {
    "http": "zkv.gateway.http.service.HttpService",
    "course": "zkv.gateway.course.service.CourseService",
    "redis": "zkv.gateway.redis.server.service.RedisService",
    "mongo": "zkv.gateway.mongo.service.MongoService",
}
PROTOCOLS: Final = tuple(_CLASSES)


def load_service(name: str) -> Callable[..., Service]:
    """Import the class of one protocol. Others are not imported, because each has libraries of its own."""
    return cast(Callable[..., Service], getattr(import_module(module_of(name)), _CLASSES[name].rpartition(".")[2]))


def module_of(name: str) -> str:
    """Return the dotted name of the module with the service class of this protocol, without importing it."""
    return _CLASSES[name].rpartition(".")[0]
