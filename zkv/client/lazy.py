"""Clients that connect at their first request, so that a module can make them and their handles when it is imported."""

import asyncio
from collections.abc import Sequence
from functools import partial
from weakref import WeakSet

from zkv.client import guards
from zkv.client.aio import AsyncClient
from zkv.client.arguments import Given, KeyFile, deadline_after
from zkv.client.client import Client
from zkv.client.documents.declared_models import models_of
from zkv.client.io import allowed_addresses, default_address
from zkv.client.io.async_io import AsyncIo
from zkv.client.io.io_thread import IoThread
from zkv.client.io.read_cache import ClientCache
from zkv.client.io.socket_loop import SocketLoop, open_sockets, target_of
from zkv.core.client.durations import Duration
from zkv.errors import InvalidRequest

_clients: "WeakSet[LazyClient | AsyncLazyClient]" = WeakSet()


class LazyClient(Client):
    """A `Client` for a module's global variable. It takes the arguments of `connect`.

    It reads ZKV_ADDRESS and connects at its first request in each process, and again after `close`.
    """

    def __init__(
        self, *addresses: Given, timeout_s: Duration = 5.0, direct: bool = True, keys: KeyFile = None, cache: int = 0
    ) -> None:
        self._timeout_ms, self._documents = deadline_after(timeout_s, 0), None
        self._addresses = partial(_given_addresses, addresses)
        self._open_sockets = partial(open_sockets, addresses, direct=direct, keys=keys, cache=cache)
        self._ios: dict[guards.Process, IoThread] = {}  # a forked child keeps that of its parent, and never uses it
        _clients.add(self)

    @property
    def _io(self) -> IoThread:  # type: ignore[override]  # it is never assigned here
        process = guards.current_process()
        with process.connecting:
            if process not in self._ios:
                self._ios[process] = io = IoThread(_allowed_sockets(self))
                self._collected = guards.Collected(partial(io.stop, wait=False))
            return self._ios[process]

    @property
    def _cache(self) -> ClientCache:  # type: ignore[override]  # it is never assigned here
        return self._io.cache

    @property
    def _connections(self) -> list[IoThread]:
        return [io for process, io in self._ios.copy().items() if not process.is_forked_child]

    def close(self) -> None:
        """Close the connections of this process. Calls in progress raise Unavailable; a later call connects again."""
        self._disconnect()

    def _disconnect(self) -> None:
        process = guards.current_process()
        with process.connecting:
            io = self._ios.pop(process, None)
        if io is not None:
            io.stop()
        forget_cluster(self)


class AsyncLazyClient(AsyncClient):
    """`LazyClient` for asyncio. It can be made without an event loop, and connects in each one that uses it."""

    def __init__(
        self, *addresses: Given, timeout_s: Duration = 5.0, direct: bool = True, keys: KeyFile = None, cache: int = 0
    ) -> None:
        self._timeout_ms, self._documents = deadline_after(timeout_s, 0), None
        self._addresses = partial(_given_addresses, addresses)
        self._open_sockets = partial(open_sockets, addresses, direct=direct, keys=keys, cache=cache)
        self._ios: dict[tuple[guards.Process, asyncio.AbstractEventLoop], tuple[AsyncIo, guards.Collected]] = {}
        _clients.add(self)

    @property
    def _io(self) -> AsyncIo:  # type: ignore[override]  # it is never assigned here
        place = _place()
        if (opened := self._ios.get(place)) is not None:
            return opened[0]
        with place[0].connecting:
            for process, loop in self._ios.copy():
                if loop.is_closed() and not process.is_forked_child:
                    self._close((process, loop))
            io = AsyncIo(_allowed_sockets(self))
            self._ios[place] = io, guards.Collected(io.release_function())
        return io

    @property
    def _cache(self) -> ClientCache:  # type: ignore[override]  # it is never assigned here
        return self._io.cache

    @property
    def _connections(self) -> list[AsyncIo]:
        return [io for (process, _), (io, _) in self._ios.copy().items() if not process.is_forked_child]

    async def close(self) -> None:
        """Close the connections of this event loop. Calls in progress raise Unavailable; a later one connects again."""
        self._close(_place())

    def _disconnect(self) -> None:
        """Give up the connections of all event loops. A running loop closes its own, once their calls have ended."""
        process = guards.current_process()
        with process.connecting:
            for place in self._ios.copy():
                if place[0] is process and not place[1].is_running():
                    self._close(place)
                elif place[0] is process and (opened := self._ios.pop(place, None)) is not None:
                    opened[1].cancel()
                    opened[0].release()
        forget_cluster(self)

    def _close(self, place: tuple[guards.Process, asyncio.AbstractEventLoop]) -> None:
        if (opened := self._ios.pop(place, None)) is not None:
            opened[0].close()
            forget_cluster(self)


def connecting_like[L: ("LazyClient", "AsyncLazyClient")](client: Client | AsyncClient, lazy: L) -> L:
    """Give a new lazy client the cluster, login, timeout and declared models of `client`, and return it."""
    lazy._timeout_ms = client._timeout_ms
    vars(lazy)["_models"] = models_of(client)
    if isinstance(client, LazyClient | AsyncLazyClient):
        lazy._addresses, lazy._open_sockets = client._addresses, client._open_sockets
    else:
        lazy._addresses, lazy._open_sockets = partial(addresses_of, client), partial(_reopened, client)
    return lazy


def _given_addresses(given: tuple[Given, ...]) -> Sequence[str]:
    return target_of(given, None)[0]


def _reopened(client: Client | AsyncClient) -> SocketLoop:
    return client._io._sockets.reopened()


def addresses_of(client: Client | AsyncClient) -> Sequence[str]:
    """Return the addresses at which the client looks for its cluster. This does not connect."""
    if isinstance(client, LazyClient | AsyncLazyClient):
        return client._addresses()
    return client._io._sockets.router.endpoints.seed_addresses


def disconnect_all() -> None:
    """Make all lazy clients connect again at their next request."""
    for client in list(_clients):
        client._disconnect()


def follow_started(address: str | None) -> None:
    """Record the node of `start_local`, and disconnect the lazy clients whose default address changes by that."""
    defaults = default_address.set_started(address)
    for client in list(_clients):
        used = {seed for io in client._connections for seed in io._sockets.router.endpoints.seed_addresses}
        try:
            is_outdated = bool(used) and used != set(client._addresses()) and used <= defaults
        except InvalidRequest:  # its next call raises this too
            is_outdated = True
        if is_outdated:
            client._disconnect()


def require_allowed(client: Client | AsyncClient) -> None:
    """Raise InvalidRequest if a test runs that may not use the client's addresses."""
    if allowed_addresses.are_restricted():
        allowed_addresses.require(addresses_of(client))


def _allowed_sockets(client: LazyClient | AsyncLazyClient) -> SocketLoop:
    require_allowed(client)
    return client._open_sockets()


def _place() -> tuple[guards.Process, asyncio.AbstractEventLoop]:
    try:
        return guards.current_process(), asyncio.get_running_loop()
    except RuntimeError:
        what = "an asyncio client sends requests only in an event loop"
        raise InvalidRequest(what, advice="call it in a coroutine, or use `zkv.LazyClient`") from None


def forget_cluster(client: Client | AsyncClient) -> None:
    """Drop what the client knows about collections and queues: its next connection can lead to another cluster."""
    client._connection += 1
    if client._documents is not None:
        client._documents().free_copies()
        client._documents.reset()
