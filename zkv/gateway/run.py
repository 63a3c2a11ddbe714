"""Runs a gateway: one event loop, one client, and a server for each address."""

import asyncio
import errno
import logging
import signal
import socket
import sys
from collections.abc import Awaitable, Callable, Coroutine, Mapping, Sequence
from contextlib import AsyncExitStack
from functools import partial
from importlib.util import find_spec
from types import MappingProxyType
from typing import Any, Final

import zkv
from zkv.client.aio import AsyncClient
from zkv.client.io.introduction import PROGRAM
from zkv.core.cluster_clock import ClusterClock
from zkv.errors import AccessDeniedError, StartError, Timeout, Unavailable, ZkvError
from zkv.gateway import client_log, limits
from zkv.gateway.access.access import Access, AccessOptions
from zkv.gateway.access.tls_connections import Accept, NewProtocol, accept_plain
from zkv.gateway.background import keep_running
from zkv.gateway.clock import GatewayClock
from zkv.gateway.probes import GatewayProbes, Supervision
from zkv.gateway.read_cache import count_in_budget
from zkv.gateway.service import ClosesServers, Listener, Service, load_service
from zkv.gateway.status_reports import Reporter
from zkv.gateway.stopping import drain
from zkv.gateway.workers.links import Workers
from zkv.net import machine
from zkv.net.dns import RESOLVER
from zkv.net.listen_errors import listen_error
from zkv.net.sockets import KEEPALIVE_S
from zkv.server.exposure import exposed
from zkv.server.metrics_endpoint import metrics_endpoint
from zkv.server.process_tuning import raise_open_files_limit, tune_gc, tune_malloc
from zkv.server.watchdog import start_watchdog

log = logging.getLogger("zkv")
_BACKLOG: Final = 2_048  # connections that wait while the gateway is busy; with more, clients wait seconds longer
_KEEPALIVE_OPTIONS: Final = (
    "TCP_KEEPALIVE" if sys.platform == "darwin" else "TCP_KEEPIDLE",
    "TCP_KEEPINTVL",
    "TCP_KEEPCNT",
)


def run(serving: Coroutine[Any, Any, None]) -> None:
    """Run the coroutine of `serve` in a new event loop. It uses uvloop if installed, which needs less CPU time."""
    raise_open_files_limit()  # each connection needs one
    tune_malloc()  # otherwise the memory of large replies stays in the heap, where queries cannot use it
    if find_spec("uvloop") is None:
        asyncio.run(serving)
    else:
        import uvloop

        uvloop.run(serving)


async def serve(
    cluster: str,
    listeners: Mapping[str, Sequence[Listener]],
    *,
    timeout_s: float,
    access_options: AccessOptions,
    supervision: Supervision,
    cache: int | None = None,
    only_free: bool = False,
    options: Mapping[str, Mapping[str, Any]] = MappingProxyType({}),
) -> None:
    """Connect to the cluster, and serve the protocols until SIGTERM or SIGINT.

    `listeners` has the addresses of each protocol, and `options` has further arguments for its service. An address that
    is in use raises StartError, or is skipped with `only_free`. `cache` is the size of the read cache in bytes, or None
    for the default.
    """
    stopping = asyncio.Event()
    loop = asyncio.get_running_loop()
    for number in (signal.SIGTERM, signal.SIGINT):
        loop.add_signal_handler(number, stopping.set)
    async with AsyncExitStack() as stack:
        workers = Workers(supervision.place)
        probes = GatewayProbes(workers)
        start_watchdog(supervision.watchdog_s, probes.liveness)
        hosts = access_options.allowed_hosts
        stack.enter_context(metrics_endpoint(supervision.metrics, probes.metrics, probes.readiness, hosts))
        if access_options.audit is not None:
            stack.callback(access_options.audit.close)
        cache = limits.READ_CACHE_BYTES if cache is None else cache
        connect = partial(zkv.connect_async, cluster, timeout_s=timeout_s, cache=cache)
        connecting = asyncio.create_task(_connect(stack, connect, access_options, workers))
        ended = asyncio.create_task(stopping.wait())
        await asyncio.wait([connecting, ended], return_when=asyncio.FIRST_COMPLETED)
        if not connecting.done():
            connecting.cancel()
            return
        client, access, clock = await connecting
        stack.enter_context(RESOLVER.without_waiting())
        reporter = Reporter(client, (await client.shard_map()).cluster, supervision.name, listeners, access)
        reporter.clock = clock
        services: dict[str, Service | Reporter] = {"reporter": reporter}
        stack.push_async_callback(_stop_all, services)
        loop.set_exception_handler(_log_unhandled)
        opening = []
        for name, addresses in listeners.items():
            own = {**options.get(name, {}), **({"siblings": services} if name == "http" else {})}
            service = load_service(name)(client, addresses, access=access, **own)
            await service.start()
            services[name] = service
            opening.append(partial(listen_on_all, service, name, addresses, accept=access.accept, only_free=only_free))
        await workers.start()  # before the first client, whose state other workers can ask for
        for open_servers in opening:
            for server in await open_servers(is_shared=bool(workers.others)):
                stack.callback(server.close)  # without waiting: the service ends the connections
        reporter.start()
        _warn_without_tls(listeners, access)
        tune_gc()
        probes.begin(client, access)
        log.info("ready")
        await ended
        await drain(access.connections, stopping, supervision.drain_s)
        log.info("stopping")


async def _stop_all(services: Mapping[str, Service | Reporter]) -> None:
    """Stop the services side by side, so that their time limits do not add up."""
    await asyncio.gather(*[service.stop() for service in services.values()])


def _log_unhandled(loop: asyncio.AbstractEventLoop, context: dict[str, Any]) -> None:
    """Log, in one line, an error that no task or callback has handled.

    The ZkvError of a request to the cluster is ignored, because the client that waited for it may have left.
    """
    error = context.get("exception")
    is_of_request = "future" in context and not isinstance(context["future"], asyncio.Task)
    if error is None or isinstance(error, OSError):  # such as too many open files
        client_log.warn("event loop", f"{context['message']}: {error}" if error else context["message"])
    elif not (is_of_request and isinstance(error, ZkvError)):  # the client of a request can be gone
        client_log.unexpected("gateway", error)


def _warn_without_tls(listeners: Mapping[str, Sequence[Listener]], access: Access) -> None:
    reachable = exposed(str(one) for addresses in listeners.values() for one in addresses)
    if reachable and access.options.certificate is None:
        what = "no TLS: the network between %s and its clients sees all data"
        log.warning(f"{what}, and the passwords; give --tls-cert and --tls-key", ", ".join(reachable))


async def _connect(
    stack: AsyncExitStack,
    connect: Callable[[], Awaitable[AsyncClient]],
    access_options: AccessOptions,
    workers: Workers,
) -> tuple[AsyncClient, Access, ClusterClock]:
    """Connect, read the users and adopt the cluster's time as soon as the cluster answers. `stack` ends all that."""
    stack.callback(setattr, PROGRAM, "is_gateway", PROGRAM.is_gateway)
    PROGRAM.is_gateway = True
    client = await stack.enter_async_context(await _answered(connect))
    count_in_budget(client)
    clock = GatewayClock(client, machine.machine_id(), machine.wall_s)
    stack.callback(setattr, machine, "wall_s", machine.wall_s)
    machine.wall_s = clock.wall_s  # before the users are read, because their rules keep this function
    access = Access(client.access_rules, access_options, workers)
    stack.callback(workers.close)
    stack.callback(access.stop)
    await _answered(access.start)
    await clock.start()
    stack.callback(keep_running("clocks", clock.keep_comparing).cancel)
    return client, access, clock.state


async def _answered[T](ask: Callable[[], Awaitable[T]]) -> T:
    """Return the result of `ask`, which is repeated without limit while the cluster is unavailable.

    Raises StartError if the cluster refuses the gateway's keys.
    """
    is_known = False
    while True:
        try:
            return await ask()
        except AccessDeniedError as error:
            advice = "give the file `admin.keys` of the cluster as --keys or ZKV_KEYS"
            raise StartError(f"the cluster refuses this gateway: {error.what}", advice=advice) from error
        except (Unavailable, Timeout) as error:
            if not is_known:
                log.warning("waiting for the cluster: %s", error.what)
            is_known = True


async def listen_on_all(
    service: Service,
    name: str,
    addresses: Sequence[Listener],
    *,
    accept: Accept = accept_plain,
    only_free: bool,
    is_shared: bool = False,
) -> list[asyncio.Server]:
    """Listen on the addresses. An address in use raises StartError; with `only_free`, it is logged and skipped."""
    servers, in_use = [], []
    for address in addresses:
        server = await listen(service, address, partial(accept, name), only_free=only_free, is_shared=is_shared)
        if server is None:
            in_use.append(address)
        else:
            log.info("%s: listening on %s", name, address)
            servers.append(server)
    if in_use:
        warn_in_use(name, in_use)
    return servers


def warn_in_use(name: str, addresses: Sequence[Listener]) -> None:
    """Log that a protocol is not served at these addresses."""
    in_use = ", ".join(map(str, addresses))
    log.warning("%s: not at %s: in use; `zkv gateway --%s HOST:PORT` serves another port", name, in_use, name)


async def listen(
    service: Service,
    address: Listener,
    accept: Callable[[NewProtocol], asyncio.Protocol],
    *,
    only_free: bool,
    is_shared: bool = False,
) -> asyncio.Server | None:
    """Open a server for the service at this address, and return it. `accept` wraps each new connection.

    An address in use raises StartError, or gives None with `only_free`. A service that is a `ClosesServers` also gets
    the server. With `is_shared`, other workers listen there too.
    """
    server = await _new_server(service, address, accept, only_free=only_free, is_shared=is_shared)
    if server is not None and isinstance(service, ClosesServers):
        service.adopt_server(address, server)
    return server


async def _new_server(
    service: Service,
    address: Listener,
    accept: Callable[[NewProtocol], asyncio.Protocol],
    *,
    only_free: bool,
    is_shared: bool,
) -> asyncio.Server | None:
    host = None if address.host == "*" else address.host.strip("[]")

    def connection() -> asyncio.Protocol:
        return accept(lambda: service.connection(address))

    try:
        return await _with_keepalives(connection, host, address.port, is_shared=is_shared)
    except OSError as error:
        if error.errno == errno.EADDRNOTAVAIL and host == "localhost":  # it also means ::1, which the host lacks
            return await _with_keepalives(connection, "127.0.0.1", address.port, is_shared=is_shared)
        if only_free and error.errno == errno.EADDRINUSE:
            return None
        raise listen_error(str(address), error) from error


async def _with_keepalives(connection: NewProtocol, host: str | None, port: int, *, is_shared: bool) -> asyncio.Server:
    """Open a server whose connections inherit TCP keepalives, so that no NAT forgets a client that waits."""
    loop = asyncio.get_running_loop()
    server = await loop.create_server(
        connection, host, port, backlog=_BACKLOG, reuse_port=is_shared, start_serving=False
    )
    for listening in server.sockets:
        listening.setsockopt(socket.SOL_SOCKET, socket.SO_KEEPALIVE, 1)
        for option, value in zip(_KEEPALIVE_OPTIONS, KEEPALIVE_S, strict=True):
            listening.setsockopt(socket.IPPROTO_TCP, getattr(socket, option), value)
    await server.start_serving()
    return server
