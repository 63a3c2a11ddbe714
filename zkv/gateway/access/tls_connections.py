"""Begins TLS on accepted connections. A service gets a connection only after its handshake."""

import asyncio
import socket
from collections import Counter
from collections.abc import Callable

from zkv.gateway import client_log, limits
from zkv.gateway.access.certificate import Certificate, reason_of
from zkv.gateway.connections.connection_limits import Connections, ConnectionSet

NewProtocol = Callable[[], asyncio.Protocol]
# Gets the name of the protocol, and returns the protocol object of an accepted connection.
Accept = Callable[[str, NewProtocol], asyncio.Protocol]


def accept_plain(protocol: str, make: NewProtocol) -> asyncio.Protocol:
    """Let the service have the connection at once, without TLS."""
    return make()


class TlsConnections:
    """Runs the TLS handshakes of all listeners of a gateway, and limits how many run at the same time."""

    def __init__(self, certificate: Certificate, connections: Connections) -> None:
        self._certificate = certificate
        self._connections = connections
        self._in_progress: Counter[str] = Counter()  # by address of the client
        self._tasks: set[asyncio.Task[None]] = set()

    def accept(self, protocol: str, make: NewProtocol) -> asyncio.Protocol:
        """Return the protocol object for an accepted connection. `make` creates the service's object for it."""
        return _Accepted(lambda transport: self._begin(transport, self._connections.of(protocol), make))

    def _begin(self, transport: asyncio.BaseTransport, connections: ConnectionSet, make: NewProtocol) -> None:
        """Begin a handshake on a copy of the socket, unless there are too many.

        `loop.start_tls` would come too late: uvloop reads from the transport before a task can call it.
        """
        host = (transport.get_extra_info("peername") or ("",))[0]
        is_full = len(self._tasks) >= limits.HANDSHAKES_MAX
        if is_full or self._in_progress[host] >= limits.HANDSHAKES_PER_ADDRESS_MAX:
            _report(host, "too many TLS handshakes at the same time")
            return
        if not connections.has_room_for_handshake:
            _report(host, f"there are {limits.CONNECTIONS_MAX} connections")
            return
        try:
            copy = transport.get_extra_info("socket").dup()
        except OSError as error:
            _report(host, reason_of(error))
            return
        self._in_progress[host] += 1
        connections.handshakes += 1
        task = asyncio.get_running_loop().create_task(self._secure(copy, host, connections, make))
        self._tasks.add(task)
        task.add_done_callback(self._tasks.discard)

    async def _secure(self, copy: socket.socket, host: str, connections: ConnectionSet, make: NewProtocol) -> None:
        try:
            await asyncio.get_running_loop().connect_accepted_socket(
                make, copy, ssl=self._certificate.context(), ssl_handshake_timeout=limits.HANDSHAKE_S_MAX
            )
        except OSError as error:  # also those of TLS and the timeout
            _report(host, f"the TLS handshake failed: {reason_of(error)}")
        finally:
            connections.handshakes -= 1
            self._in_progress[host] -= 1
            if not self._in_progress[host]:
                del self._in_progress[host]


def _report(host: str, what: str) -> None:
    client_log.warn(f"tls {what.partition(':')[0]}", f"refused a connection from {host}: {what}")


class _Accepted(asyncio.Protocol):
    """A connection before its handshake. Its transport is closed before it has read anything."""

    def __init__(self, begin: Callable[[asyncio.BaseTransport], None]) -> None:
        self._begin = begin

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self._begin(transport)
        transport.close()
