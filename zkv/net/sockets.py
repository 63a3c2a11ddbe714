"""Creates all sockets of zkv, and sets their options. Each option has a tested reason (docs/internals/architecture.md).

Frames have one body. Messages on a ROUTER are [routing id | body]; on DEALER, PUB and SUB they are [body].
ZMQ_HEARTBEAT stays off, because libzmq aborts the process if the receive queue is full. zkv's own messages detect dead
peers.

libzmq frees a queue in steps of half its size, so a queue of 512 messages may refuse from the 257th on. Broadcasts are
stored once for all subscribers, 512 at most.
"""

import errno
import time
from typing import Final, cast
from weakref import WeakKeyDictionary

import zmq

from zkv import limits
from zkv.core.link_waits import ROUND_TRIP_MS_MAX, connect_ms
from zkv.core.protocol.addresses import invalid_listen_address
from zkv.core.protocol.key_migration import KeyStep, secured_address
from zkv.errors import StartError
from zkv.net.dns import RESOLVER, is_numeric_address, look_up
from zkv.net.keys import PROCESS_KEYS, Keys
from zkv.net.listen_errors import TEMPORARY_ERRORS
from zkv.net.own_descriptors import keep_connection_from_forks

NOW = int(zmq.NOBLOCK)
MORE_NOW = int(zmq.SNDMORE | zmq.NOBLOCK)
ZAP_DOMAIN: Final = b"zkv"
DRAIN_MAX = 512  # messages received from one socket in one turn, so that no peer starves the others

_BACKLOG = 1024
_SOCKETS_MAX = 8_192  # a client takes three for each of up to 1,000 nodes; libzmq allows 1,023 by default
_CLOSE_MS = 500  # time to send queued messages at a clean stop
# Idle time, interval and number of probes. Frees the descriptor of a vanished peer after two minutes.
KEEPALIVE_S = (60, 10, 6)
_UNACKNOWLEDGED_MS_MAX = 120_000
_BROADCAST_KEEPALIVE_S = (5, 2, 3)  # there is a beacon every second, so probes are rare
_REBIND_S, _REBIND_PAUSE_S = 1.0, 0.001
_RECONNECT_MS, _RECONNECT_MS_MAX = 50, 500
# No round trip is known before a connection exists. TCP repeats its first packet after a second and then ever more
# rarely, so a longer wait for it would delay the reconnection after an outage.
_CONNECT_MS, _HANDSHAKE_MS = ROUND_TRIP_MS_MAX * 3 // 2, connect_ms(0)

# Intervals at which a socket that is connected by host name is checked: while the name is unresolved, for a socket type
# that can report its connection, and for one that cannot (SUB).
_UNKNOWN_S, _FOLLOW_S, _SUBSCRIBER_S = 0.02, 1.0, 30.0


class _Route:
    """The connection of a socket to a named host. `address` is the connected one, or "" if there is none yet."""

    __slots__ = ("address", "due_s", "host", "port", "tries", "waits")

    def __init__(self, host: str, port: str) -> None:
        self.host = host
        self.port = port
        self.address = ""
        self.due_s = 0.0
        self.tries = 0  # addresses that were tried since the last connection
        self.waits = 0  # further checks for which the present address is kept


_routes: WeakKeyDictionary[zmq.Socket[bytes], _Route] = WeakKeyDictionary()
_keys: WeakKeyDictionary[zmq.Context[zmq.Socket[bytes]], Keys] = WeakKeyDictionary()
_steps: WeakKeyDictionary[zmq.Context[zmq.Socket[bytes]], KeyStep] = WeakKeyDictionary()  # missing: ENFORCED
_plain_endpoints: WeakKeyDictionary[zmq.Socket[bytes], str] = WeakKeyDictionary()


def context(keys: Keys | None = None) -> zmq.Context[zmq.Socket[bytes]]:
    """Creates a context, so that closing it closes only its own sockets.

    `keys`: encrypt all its connections, and accept only these keys. None: the keys of the process, if it has any.
    """
    created: zmq.Context[zmq.Socket[bytes]] = zmq.Context()
    created.set(zmq.MAX_SOCKETS, _SOCKETS_MAX)
    keys = keys or PROCESS_KEYS.current
    if keys is not None:
        _keys[created] = keys
    return created


def set_key_step(where: zmq.Context[zmq.Socket[bytes]], step: KeyStep) -> None:
    """Set how the sockets of a context with keys listen and connect from here on."""
    _steps[where] = step


def key_step(where: zmq.Context[zmq.Socket[bytes]]) -> KeyStep:
    """Return the context's step in the move to keys, which decides how its sockets listen and connect."""
    return _steps.get(where, KeyStep.ENFORCED)


def keys_of(where: zmq.Context[zmq.Socket[bytes]]) -> Keys | None:
    """The keys of a context, or None if its connections are not encrypted."""
    return _keys.get(where)


def router(where: zmq.Context[zmq.Socket[bytes]], address: str) -> zmq.Socket[bytes]:
    """Create a ROUTER socket that listens for requests at HOST:PORT. Raises StartError if it cannot listen."""
    socket = _socket(where, zmq.ROUTER, limits.CLIENT_QUEUE_MESSAGES)
    # A reply to a disconnected peer raises EHOSTUNREACH instead of being dropped silently.
    socket.setsockopt(zmq.ROUTER_MANDATORY, 1)
    _bind(socket, address)
    return socket


def publisher(where: zmq.Context[zmq.Socket[bytes]], address: str) -> zmq.Socket[bytes]:
    """Create an XPUB socket that broadcasts at HOST:PORT, and reports each subscription, also a repeated one.

    A late subscriber therefore gets a beacon at once.
    """
    socket = _socket(where, zmq.XPUB, limits.CLIENT_QUEUE_MESSAGES)
    socket.setsockopt(zmq.XPUB_VERBOSE, 1)
    _bind(socket, address)
    return socket


def dealer(where: zmq.Context[zmq.Socket[bytes]], address: str) -> zmq.Socket[bytes]:
    """Create a DEALER socket that connects to HOST:PORT, and queues nothing while it has no connection.

    Otherwise a restarted endpoint would receive outdated messages.
    """
    socket = _socket(where, zmq.DEALER, limits.PEER_QUEUE_MESSAGES)
    socket.setsockopt(zmq.IMMEDIATE, 1)
    _connect(socket, address)
    return socket


def monitored_dealer(
    where: zmq.Context[zmq.Socket[bytes]], address: str, events: int
) -> tuple[zmq.Socket[bytes], zmq.Socket[bytes]]:
    """A dealer, and a socket that reports the given events from its first connection on. Raises StartError."""
    socket = _socket(where, zmq.DEALER, limits.PEER_QUEUE_MESSAGES)
    socket.setsockopt(zmq.IMMEDIATE, 1)
    socket.setsockopt(zmq.RCVHWM, limits.UNREAD_REPLY_FRAMES)  # it counts messages of any size
    try:
        # The monitor must exist before the socket connects, or the first event is missed.
        monitor: zmq.Socket[bytes] = socket.get_monitor_socket(events)
    except zmq.ZMQError as error:
        socket.close(linger=0)  # `disable_monitor` may block forever if only one end of the monitor exists
        raise _start_error(f"cannot connect to {address}", error) from error
    try:
        _connect(socket, address)
    except StartError:
        monitor.close(linger=0)
        raise
    return socket, monitor


def subscriber(where: zmq.Context[zmq.Socket[bytes]], address: str) -> zmq.Socket[bytes]:
    """Create a SUB socket that connects to HOST:PORT, and receives all its broadcasts."""
    socket = _socket(where, zmq.SUB, limits.CLIENT_QUEUE_MESSAGES)
    socket.setsockopt(zmq.SUBSCRIBE, b"")
    # A subscriber sends nothing, so without keepalive it never detects that the publisher's host has restarted.
    _set_keepalive(socket, *_BROADCAST_KEEPALIVE_S)
    _connect(socket, address)
    return socket


def is_connected(socket: zmq.Socket[bytes]) -> bool:
    """Whether a dealer has a connection, and room in its queue."""
    return bool(cast(int, socket.getsockopt(zmq.EVENTS)) & zmq.POLLOUT)


def close(socket: zmq.Socket[bytes], *, clean: bool) -> None:
    """Close the socket. `clean`: send queued messages first, for a bounded time."""
    socket.close(linger=_CLOSE_MS if clean else 0)


def is_connected_by_name(socket: zmq.Socket[bytes]) -> bool:
    """Whether the socket is connected by host name, so that its owner must call `update_address`."""
    return socket in _routes


def update_address(socket: zmq.Socket[bytes]) -> None:
    """Reconnect a socket that is connected by host name to the host's next address, if a check is due.

    A dealer changes only while it has no connection. A subscriber changes only if the host no longer has its address.
    After each round of a host's addresses, each gets more time, because a distant host needs seconds for a handshake.
    """
    route = _routes.get(socket)
    if route is None or time.monotonic() < route.due_s:
        return
    is_subscriber = socket.getsockopt(zmq.TYPE) == zmq.SUB
    if is_subscriber or not is_connected(socket):
        addresses = RESOLVER.addresses(route.host)
        address = _next_address(addresses, route.address, stays=is_subscriber or route.waits > 0)
        route.waits -= 1
        if address != route.address:
            if route.address:
                _disconnect_from(socket, f"{route.address}:{route.port}")
            _connect_to(socket, f"{address}:{route.port}")
            rounds = 0 if route.host == "localhost" else route.tries // len(addresses)
            route.address, route.tries, route.waits = address, route.tries + 1, min(2 * rounds, _HANDSHAKE_MS // 1_000)
    else:
        route.tries = route.waits = 0
    route.due_s = time.monotonic() + (
        _UNKNOWN_S if not route.address else _SUBSCRIBER_S if is_subscriber else _FOLLOW_S
    )


def _next_address(addresses: tuple[str, ...], current: str, *, stays: bool) -> str:
    """Return the address of the host that follows `current`, in rotation.

    With `stays`, keep `current` while it is still an address of the host.
    """
    if not addresses or (stays and current in addresses):
        return current
    return addresses[(addresses.index(current) + 1) % len(addresses)] if current in addresses else addresses[0]


def _socket(where: zmq.Context[zmq.Socket[bytes]], kind: int, messages: int) -> zmq.Socket[bytes]:
    """A socket with a queue of `messages` in each direction for each peer. Raises StartError if descriptors run out."""
    try:
        socket = where.socket(kind)
    except zmq.ZMQError as error:
        raise _start_error("cannot create a socket", error) from error
    socket.set_hwm(messages)
    socket.setsockopt(zmq.LINGER, 0)
    socket.setsockopt(zmq.MAXMSGSIZE, limits.FRAME_BYTES_MAX)
    socket.setsockopt(zmq.HANDSHAKE_IVL, _HANDSHAKE_MS)
    return socket


def _bind(socket: zmq.Socket[bytes], address: str) -> None:
    socket.setsockopt(zmq.BACKLOG, _BACKLOG)
    _set_keepalive(socket, *KEEPALIVE_S)
    # TCP sends no keepalive probe while data is unacknowledged, as a broadcast to a vanished subscriber always is.
    socket.setsockopt(zmq.TCP_MAXRT, _UNACKNOWLEDGED_MS_MAX)
    # Without a domain, libzmq reads any other bytes than a greeting as ZMTP 1.0, even the HTTP POST of a web page.
    socket.setsockopt(zmq.ZAP_DOMAIN, ZAP_DOMAIN)
    keys = _keys.get(socket.context)
    listening = address
    try:
        if keys is not None:
            _require_keys(socket, keys)
            step = key_step(socket.context)
            if step is not KeyStep.ENFORCED:
                listening = secured_address(address)
                _bind_to(socket, listening)  # first: a client that finds the plain port looks for this one
            if step.accepts_plain:
                socket.setsockopt(zmq.CURVE_SERVER, 0)  # for the port that is bound next
        listening = address
        _bind_to(socket, address)
    except zmq.ZMQError as error:
        socket.close(linger=0)
        raise _start_error(f"cannot listen at {listening}", error) from error
    if keys is not None and step.accepts_plain:
        _plain_endpoints[socket] = socket.getsockopt_string(zmq.LAST_ENDPOINT)


def plain_endpoint(socket: zmq.Socket[bytes]) -> str:
    """Return the endpoint at which a socket with keys still accepts connections without keys, or ""."""
    return _plain_endpoints.get(socket, "")


def close_plain_port(socket: zmq.Socket[bytes], address: str) -> None:
    """Disconnect all peers without keys, and accept keys at their port from now on. Raises StartError."""
    keys, endpoint = _keys[socket.context], _plain_endpoints.pop(socket, None)
    if endpoint is None:
        return
    socket.unbind(endpoint)
    _require_keys(socket, keys)
    end_s = time.monotonic() + _REBIND_S
    while True:
        socket.getsockopt(zmq.EVENTS)  # lets libzmq end the connections
        try:
            _bind_to(socket, address)
        except zmq.ZMQError as error:
            if error.errno != errno.EADDRINUSE or time.monotonic() > end_s:
                raise _start_error(f"cannot listen at {address}", error) from error
            time.sleep(_REBIND_PAUSE_S)  # the I/O thread closes the port
        else:
            return


def _require_keys(socket: zmq.Socket[bytes], keys: Keys) -> None:
    """Make the socket refuse every connection that AccessControl has not accepted, even if none is running."""
    socket.setsockopt(zmq.CURVE_SERVER, 1)
    socket.setsockopt(zmq.CURVE_SECRETKEY, keys.secret.encode())
    socket.setsockopt(zmq.ZAP_ENFORCE_DOMAIN, 1)


def _bind_to(socket: zmq.Socket[bytes], address: str) -> None:
    """Bind to the address. For a host name, libzmq finds only IPv4 addresses, so IPv6 is tried here."""
    _set_ip_version(socket, address)
    try:
        socket.bind(f"tcp://{address}")
    except zmq.ZMQError as error:
        host, _, port = address.rpartition(":")
        numeric = _ipv6_address(host) if error.errno == errno.ENODEV else ""
        if not numeric:
            raise
        _set_ip_version(socket, numeric)
        socket.bind(f"tcp://{numeric}:{port}")


def _ipv6_address(host: str) -> str:
    """The first IPv6 address of a host name in brackets, or "" if it has none."""
    try:
        addresses = () if is_numeric_address(host) else look_up(host)
    except OSError, UnicodeError:
        return ""
    return next((address for address in addresses if address.startswith("[")), "")


def _set_keepalive(socket: zmq.Socket[bytes], idle_s: int, interval_s: int, probes: int) -> None:
    """Close the connection to a vanished host after idle_s + interval_s * probes seconds."""
    socket.setsockopt(zmq.TCP_KEEPALIVE, 1)
    socket.setsockopt(zmq.TCP_KEEPALIVE_IDLE, idle_s)
    socket.setsockopt(zmq.TCP_KEEPALIVE_INTVL, interval_s)
    socket.setsockopt(zmq.TCP_KEEPALIVE_CNT, probes)


def _connect(socket: zmq.Socket[bytes], address: str) -> None:
    socket.setsockopt(zmq.RECONNECT_IVL, _RECONNECT_MS)
    socket.setsockopt(zmq.RECONNECT_IVL_MAX, _RECONNECT_MS_MAX)
    socket.setsockopt(zmq.CONNECT_TIMEOUT, _CONNECT_MS)
    try:
        if (reason := invalid_listen_address(address)) is not None:
            raise StartError(f"cannot connect to {address!r}: it {reason}")
        if key_step(socket.context) in (KeyStep.CONNECT, KeyStep.CLOSE):
            address = secured_address(address)
        host, _, port = address.rpartition(":")
        if is_numeric_address(host):
            _connect_to(socket, address)
        else:
            _routes[socket] = _Route(host, port)
            update_address(socket)
    except StartError:
        socket.close(linger=0)
        raise


def _connect_to(socket: zmq.Socket[bytes], address: str) -> None:
    _set_ip_version(socket, address)
    keep_connection_from_forks(socket, address)
    keys = _connecting_keys(socket)
    try:
        if keys is None:
            socket.connect(f"tcp://{address}")
            return
        socket.setsockopt(zmq.CURVE_PUBLICKEY, keys.public.encode())
        socket.setsockopt(zmq.CURVE_SECRETKEY, keys.secret.encode())
        if len(keys.servers) > 1:  # one of the two attempts always fails
            socket.setsockopt(zmq.RECONNECT_IVL, _RECONNECT_MS_MAX)
        for endpoint, server in zip(_endpoints(address), keys.servers, strict=False):
            socket.setsockopt(zmq.CURVE_SERVERKEY, server.encode())
            socket.connect(endpoint)
    except zmq.ZMQError as error:
        raise _start_error(f"cannot connect to {address}", error) from error


def _connecting_keys(socket: zmq.Socket[bytes]) -> Keys | None:
    return _keys.get(socket.context) if key_step(socket.context) is not KeyStep.PLAIN else None


def _disconnect_from(socket: zmq.Socket[bytes], address: str) -> None:
    keys = _connecting_keys(socket)
    for endpoint in _endpoints(address)[: len(keys.servers) if keys is not None else 1]:
        socket.disconnect(endpoint)


def _endpoints(address: str) -> tuple[str, str]:
    """Two names of one endpoint, for the two keys that a server may have while the keys of its cluster change.

    One connection for each key is attempted, and the server accepts one. libzmq ignores a second connection to the same
    name. The second name also states the local address, as a wildcard.
    """
    local = "[::]" if address.startswith("[") else "0.0.0.0"
    return f"tcp://{address}", f"tcp://{local}:0;{address}"


def _set_ip_version(socket: zmq.Socket[bytes], address: str) -> None:
    """Enable IPv6 only for an explicit IPv6 address. With it, libzmq resolves names to IPv6 addresses only."""
    socket.setsockopt(zmq.IPV6, int(address.startswith("[")))


def _start_error(what: str, error: zmq.ZMQError) -> StartError:
    assert error.errno is not None
    return StartError(f"{what}: {zmq.strerror(error.errno)}", passes=error.errno in TEMPORARY_ERRORS)
